//! The definition of a kind: everything in which it differs from other kinds.
//!
//! Generic code reads a [`Definition`] and never asks which kind it has. The built-in definitions are in
//! `fairlead_rules::kinds`.

mod column;
mod errors;
mod kind;
mod lazy;
mod storage;
mod subresource;

use std::{borrow::Cow, collections::HashSet, fmt, ops::Deref, sync::Arc};

use serde_json::Value;

pub use column::{Cell, Column};
pub use kind::{Kind, Scope};
pub use lazy::Lazy;
pub use storage::{Converter, CustomKind, Storage, Version};
pub use subresource::{Proxied, ScalePaths, Section, Subresource};

use crate::ranges::FamilyRanges;
use crate::schema::Type;
use crate::state::{Record, State};
use crate::status::{FieldError, Status};

/// A shared handle to a [`Definition`]. Two handles are equal if one is a clone of the other.
#[derive(Clone)]
pub struct Resource(Arc<Definition>);

/// One kind of the API. The hooks are closures, so they can own state such as a compiled schema. They are
/// listed in the order in which they run.
#[expect(
    clippy::type_complexity,
    reason = "a hook's signature reads best beside its description"
)]
pub struct Definition {
    /// Its names and its scope. A definition dereferences to them.
    pub identity: Kind,
    /// `deployment`.
    pub singular: String,
    /// `DeploymentList`.
    pub list_kind: String,
    /// `["deploy"]`.
    pub short_names: Vec<String>,
    /// `["all"]`.
    pub categories: Vec<String>,
    /// The fields and their types.
    pub schema: Schema,
    /// Whether clients can use this version. A storage version is in the catalog even if they cannot.
    pub is_served: bool,
    /// The warning for every request in this version.
    pub deprecation: Option<String>,
    /// Set if stored objects may need a conversion to this version.
    pub storage: Option<Storage>,
    /// Set if the server answers objects of this kind instead of storing them.
    pub review: Option<Review>,
    /// Whether clients can only get and list its objects.
    pub read_only: bool,
    /// The paths below an object, in the order of discovery.
    pub subresources: Vec<Subresource>,
    /// The members of `metadata` that a write to `/status` cannot change.
    pub status_keeps: &'static [&'static str],
    /// Whether a client may create an object with a status although `/status` is a subresource.
    pub status_on_create: bool,
    /// Whether a `PUT` must name the `resourceVersion` that it replaces.
    pub update_needs_revision: bool,
    /// Whether a `PUT` creates an object that is missing.
    pub update_creates: bool,
    /// Whether the response to a removal is the object's last state. Otherwise it is a `Status`.
    pub responds_to_delete_with_object: bool,
    /// Whether a change increments `metadata.generation`; `None` if the kind has no generation.
    pub generation: Option<fn(before: &Value, after: &Value) -> bool>,
    /// Whether a client's deletion without a `propagationPolicy` keeps the object's dependents.
    pub orphans_by_default: bool,
    /// The columns of `kubectl get`.
    pub columns: Vec<Column>,
    /// Fields that a field selector may name besides `metadata.name` and `metadata.namespace`.
    pub selectable_fields: Vec<SelectableField>,

    /// Returns a request's object without unknown fields, or the first field of a wrong type.
    pub normalize: Box<dyn Fn(&Value) -> Result<Value, FieldError> + Send + Sync>,
    /// Returns warnings about an object as the client sent it, before any default.
    pub decoding_warnings: fn(&Value) -> Vec<String>,
    /// Copies the fields that survive a client's update from the old object into the new one.
    pub inherit: Box<dyn Fn(&Value, &mut Value) + Send + Sync>,
    /// Fills in defaults, on create and on update.
    pub default: Box<dyn Fn(&mut Value) + Send + Sync>,
    /// Completes a new object. It needs to set a first status only if that differs from the empty one.
    pub prepare: Box<dyn Fn(&mut Value) + Send + Sync>,
    /// Checks an object, including its metadata. On update, the second argument is the old object.
    pub validate: Box<dyn Fn(&Value, Option<&Value>) -> Vec<FieldError> + Send + Sync>,
    /// Returns the `Warning: 299` headers for a client that writes the object.
    pub warnings: Box<dyn Fn(&Value) -> Vec<String> + Send + Sync>,
    /// Checks a valid object against other objects and allocates addresses or numbers for it. The returned
    /// records are committed with the object.
    pub admit: Box<dyn Fn(&Admission<'_>, &mut Value) -> Result<Vec<Record>, Status> + Send + Sync>,
    /// Whether `validate` and `admit` can take long even for a small object, because they run CEL or read many
    /// other objects.
    pub checks_take_long: fn(&Value) -> bool,
    /// Derives parts of the status from the rest of the object, at the given time. It runs for every author, so those
    /// parts change in the same write as their sources.
    pub conclude: fn(&mut Value, jiff::Timestamp),
    /// Returns the keys of the records that an object holds. A record is deleted when the object no longer
    /// lists it, or is removed.
    pub claims: Box<dyn Fn(&Value) -> Vec<String> + Send + Sync>,

    /// Runs when the deletion of an object begins. `Err` refuses the deletion and says why.
    pub begin_deletion:
        Box<dyn Fn(&dyn State, &mut Value) -> Result<Vec<Record>, String> + Send + Sync>,
    /// Returns the seconds that an object asks for to shut down; `None` if nothing is running.
    pub grace_seconds: Box<dyn Fn(&Value) -> Option<i64> + Send + Sync>,
    /// Returns a warning that explains why this deleted object stays, or returns.
    pub deletion_warning: Box<dyn Fn(&dyn State, &Value) -> Option<String> + Send + Sync>,
}

/// What a review asks for. The API server has one handler for each variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Review {
    /// The sender's name and groups.
    OwnIdentity,
    /// Whether the sender may perform an action.
    OwnAccess,
    /// The sender's permissions in a namespace.
    OwnRules,
    /// Whether a given user may perform an action.
    Access,
    /// The user of a token.
    Token,
}

/// The description of a kind's fields.
#[derive(Debug)]
pub enum Schema {
    /// A type of the built-in table, which also has protobuf tags and patch strategies.
    Builtin(&'static Type),
    /// An OpenAPI v3 schema. It is published as it is; the kind's hooks enforce it.
    OpenApi(Lazy<Value>),
}

/// A field that a field selector may name. If a kind lists a name twice, the first value that is not empty counts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SelectableField {
    /// `spec.nodeName`.
    pub name: Cow<'static, str>,
    /// `/spec/nodeName`.
    pub pointer: Cow<'static, str>,
    /// The value for an object without the field: `""`, `0` for counts, or `false` for booleans.
    pub absent: &'static str,
}

/// The context of [`Definition::admit`].
pub struct Admission<'a> {
    /// The revision of the store that the write is based on.
    pub state: &'a dyn State,
    /// The ranges of ClusterIPs.
    pub service_cidr: FamilyRanges,
    /// The object's kind.
    pub resource: &'a Resource,
    /// The object's namespace; `None` for a cluster-scoped kind.
    pub namespace: Option<&'a str>,
    /// The object's name.
    pub name: &'a str,
    /// The stored object; `None` on create.
    pub old: Option<&'a Value>,
}

impl Definition {
    /// A namespaced kind without columns, whose hooks do nothing.
    pub fn bare(group: &str, version: &str, kind: &str, plural: &str, schema: Schema) -> Self {
        Self::of(
            Kind::new(group, version, kind, plural, Scope::Namespaced),
            schema,
        )
    }

    /// [`bare`](Self::bare) for a kind of either scope.
    pub fn of(identity: Kind, schema: Schema) -> Self {
        Self {
            singular: identity.kind.to_lowercase(),
            list_kind: format!("{}List", identity.kind),
            identity,
            short_names: Vec::new(),
            categories: Vec::new(),
            schema,
            is_served: true,
            deprecation: None,
            storage: None,
            review: None,
            read_only: false,
            subresources: Vec::new(),
            status_keeps: &[],
            status_on_create: false,
            update_needs_revision: false,
            update_creates: false,
            responds_to_delete_with_object: false,
            generation: None,
            orphans_by_default: false,
            columns: Vec::new(),
            selectable_fields: Vec::new(),
            normalize: Box::new(|value| Ok(value.clone())),
            decoding_warnings: |_| Vec::new(),
            inherit: Box::new(|_, _| ()),
            default: Box::new(|_| ()),
            prepare: Box::new(|_| ()),
            validate: Box::new(|_, _| Vec::new()),
            warnings: Box::new(|_| Vec::new()),
            admit: Box::new(|_, _| Ok(Vec::new())),
            checks_take_long: |_| false,
            conclude: |_, _| (),
            claims: Box::new(|_| Vec::new()),
            begin_deletion: Box::new(|_, _| Ok(Vec::new())),
            grace_seconds: Box::new(|_| None),
            deletion_warning: Box::new(|_, _| None),
        }
    }
}

impl Admission<'_> {
    /// 422 for the object.
    pub fn invalid(&self, errors: Vec<FieldError>) -> Status {
        self.resource.invalid(self.name, errors)
    }
}

impl Resource {
    /// The first handle to a definition.
    pub fn new(mut definition: Definition) -> Self {
        if let Some(stored) = definition
            .storage
            .as_ref()
            .and_then(|it| it.version.as_ref())
        {
            definition.identity.stored_group.clone_from(&stored.group);
        }
        Self(Arc::new(definition))
    }

    /// Those of a write's `errors` that the stored object `old` does not have, so a new check never blocks an
    /// older object. A custom kind keeps all of them: its own hook spares unchanged values.
    pub fn new_errors(&self, mut errors: Vec<FieldError>, old: Option<&Value>) -> Vec<FieldError> {
        if let Some(old) = old.filter(|_| !errors.is_empty() && self.custom().is_none()) {
            let stored: HashSet<_> = (self.validate)(old, None).into_iter().collect();
            errors.retain(|error| !stored.contains(error));
        }
        errors
    }

    /// The type by which objects get [Go's spelling](crate::schema::spell_as_go). `None` if no Go type defines the
    /// kind, and for CustomResourceDefinitions, which have that spelling once they are decoded.
    pub fn go_type(&self) -> Option<&'static Type> {
        match self.schema {
            Schema::Builtin(kind) => {
                let package = kind.name.split('.').next();
                (!matches!(package, Some("fairlead" | "apiextensions"))).then_some(kind)
            }
            Schema::OpenApi(_) => None,
        }
    }

    /// The type by which objects are [served in Go's form](crate::schema::Served). `None` if no Go type defines the kind.
    pub fn served_type(&self) -> Option<&'static Type> {
        match self.schema {
            Schema::Builtin(kind) => (!kind.name.starts_with("fairlead.")).then_some(kind),
            Schema::OpenApi(_) => None,
        }
    }

    /// Whether `/status` is a subresource. If so, a write to the object ignores `status`.
    pub fn has_status(&self) -> bool {
        self.subresources.contains(&Subresource::Status)
    }

    /// The subresource of this name.
    pub fn subresource(&self, name: &str) -> Option<&Subresource> {
        self.subresources
            .iter()
            .find(|subresource| subresource.name() == name)
    }

    /// `PodList`.
    pub fn list_kind(&self) -> String {
        self.list_kind.clone()
    }
}

impl fmt::Debug for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.qualified_plural())
    }
}

impl Deref for Resource {
    type Target = Definition;

    fn deref(&self) -> &Definition {
        &self.0
    }
}

impl Deref for Definition {
    type Target = Kind;

    fn deref(&self) -> &Kind {
        &self.identity
    }
}

impl PartialEq<Kind> for Resource {
    fn eq(&self, kind: &Kind) -> bool {
        self.identity == *kind
    }
}

impl PartialEq<Resource> for Kind {
    fn eq(&self, resource: &Resource) -> bool {
        resource == self
    }
}

impl PartialEq for Resource {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Resource {}
