//! The built-in kinds, one module each.
//!
//! To add a kind, write `kinds/my_kind.rs` with a `pub static MY_KIND` and add `pub mod my_kind;` below.
//! [`priority_class`] is a small example, and [`resource_quota`] has a status. The build script lists every
//! public module, and routes, discovery, OpenAPI, garbage collection and namespace deletion follow that list.
//! A kind of `net.fairlead.io` also describes its fields in `schema/fairlead.txt`, and a Kubernetes kind has its
//! name in `descriptions/build.rs`.

pub mod api_service;
pub mod certificate_signing_request;
pub mod cluster_role;
pub mod cluster_role_binding;
pub mod component_status;
pub mod config_map;
pub mod controller_revision;
pub mod cron_job;
pub mod csi_driver;
pub mod csi_node;
pub mod csi_storage_capacity;
pub mod custom_resource_definition;
pub mod daemon_set;
pub mod deployment;
pub mod device_class;
pub mod endpoint_slice;
pub mod endpoints;
pub mod event;
pub mod events_api;
pub mod floating_ip;
pub mod flow_schema;
pub mod horizontal_pod_autoscaler;
pub mod horizontal_pod_autoscaler_v1;
pub mod ingress;
pub mod ingress_class;
pub mod ip_address;
pub mod job;
pub mod lease;
pub mod limit_range;
pub mod mutating_admission_policy;
pub mod mutating_admission_policy_binding;
pub mod mutating_webhook_configuration;
pub mod namespace;
pub mod nat_gateway;
pub mod network_policy;
pub mod node;
pub mod node_policy;
pub mod persistent_volume;
pub mod persistent_volume_claim;
pub mod pod;
pub mod pod_disruption_budget;
pub mod pod_template;
pub mod priority_class;
pub mod priority_level_configuration;
pub mod replica_set;
pub mod replication_controller;
pub mod resource_claim;
pub mod resource_claim_template;
pub mod resource_quota;
pub mod resource_slice;
pub mod role;
pub mod role_binding;
pub mod runtime_class;
pub mod secret;
pub mod service;
pub mod service_account;
pub mod service_cidr;
pub mod stateful_set;
pub mod storage_class;
pub mod subnet;
pub mod validating_admission_policy;
pub mod validating_admission_policy_binding;
pub mod validating_webhook_configuration;
pub mod volume_attachment;
pub mod volume_attributes_class;
pub mod vpc;
pub mod vpc_peering;
pub mod vpc_route;

// Parts that several kinds share.
mod admission_policy;
mod admission_rules;
mod client_config;
mod columns;
mod data;
mod defaults;
mod device;
#[cfg(test)]
mod fixture;
mod located;
mod network;
mod policy_binding;
mod rbac;
mod resource_names;
mod review;
mod status_rules;
pub(crate) mod validation;
mod volume;
mod webhooks;
mod workload;

use std::{any::TypeId, borrow::Cow, sync::LazyLock};

use k8s_openapi::ClusterResourceScope;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub use admission_rules::match_declarations;
pub use resource_names::{amounts, is_extended};
pub use review::TOKEN_REQUEST;

use crate::resource::{Definition, Resource, Schema, Scope, SelectableField};
use crate::status::FieldError;
use crate::{names, schema};

/// A built-in kind, defined on first use.
pub type Builtin = LazyLock<Resource>;

// Exports each kind's static, and lists them all in `BUILTIN`.
include!(concat!(env!("OUT_DIR"), "/kinds.rs"));

/// The built-in kind of a Rust type.
///
/// # Panics
/// If no built-in kind has the type.
pub fn of<K: k8s_openapi::Resource>() -> &'static Resource {
    all()
        .find(|resource| resource.is::<K>())
        .unwrap_or_else(|| panic!("{} {} is not a built-in kind", K::API_VERSION, K::KIND))
}

pub(crate) fn all() -> impl Iterator<Item = &'static Resource> {
    BUILTIN
        .iter()
        .map(|kind| LazyLock::force(kind))
        .chain(review::REVIEWS.iter())
}

/// A namespaced kind that validates its metadata and has no other rule. A definition names the fields that
/// differ: `Definition { scope: Scope::Cluster, ..plain(…) }`.
pub fn plain(group: &str, version: &str, kind: &str, plural: &str, schema: Schema) -> Definition {
    Definition {
        group: group.to_owned(),
        version: version.to_owned(),
        kind: kind.to_owned(),
        plural: plural.to_owned(),
        singular: kind.to_lowercase(),
        list_kind: format!("{kind}List"),
        short_names: Vec::new(),
        categories: Vec::new(),
        scope: Scope::Namespaced,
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
        answers_delete_with_object: false,
        generation: None,
        orphans_by_default: false,
        columns: vec![columns::NAME, columns::AGE],
        selectable_fields: Vec::new(),
        normalize: Box::new(|value| Ok(value.clone())),
        inherit: Box::new(|_, _| ()),
        default: Box::new(|_| ()),
        prepare: Box::new(|_| ()),
        validate: Box::new(|new, old| validation::metadata(new, old, names::dns_1123_subdomain)),
        warnings: Box::new(|_| Vec::new()),
        admit: Box::new(|_, _| Ok(Vec::new())),
        claims: Box::new(|_| Vec::new()),
        begin_deletion: Box::new(|_, _| Ok(Vec::new())),
        grace_seconds: Box::new(|_| None),
        deletion_warning: Box::new(|_, _| None),
    }
}

/// [`plain`] with the names, scope and schema of the type `K`.
fn builtin<K: k8s_openapi::Resource + 'static>() -> Definition {
    let fields = schema::type_of(K::API_VERSION, K::KIND).unwrap_or_else(|| {
        panic!(
            "{} is in neither schema/types.txt nor schema/fairlead.txt",
            K::KIND
        )
    });
    let schema = Schema::Builtin(fields);
    let is_cluster_scoped = TypeId::of::<K::Scope>() == TypeId::of::<ClusterResourceScope>();
    Definition {
        scope: if is_cluster_scoped {
            Scope::Cluster
        } else {
            Scope::Namespaced
        },
        normalize: Box::new(move |object| schema::normalize(fields, object)),
        ..plain(K::GROUP, K::VERSION, K::KIND, K::URL_PATH_SEGMENT, schema)
    }
}

/// [`plain`] for a kind that is in the table of types and needs no Rust type.
fn untyped(group: &str, version: &str, kind: &str, plural: &str) -> Definition {
    let fields = schema::type_of(&format!("{group}/{version}"), kind)
        .unwrap_or_else(|| panic!("{kind} is not in the table of types"));
    Definition {
        normalize: Box::new(move |value| Ok(schema::reduce(fields, value))),
        ..plain(group, version, kind, plural, Schema::Builtin(fields))
    }
}

/// For [`Definition::status_keeps`]: a write to `/status` changes no metadata.
const ALL_METADATA: &[&str] = &["labels", "annotations", "finalizers", "ownerReferences"];

const fn field(name: &'static str, pointer: &'static str) -> SelectableField {
    SelectableField {
        name: Cow::Borrowed(name),
        pointer: Cow::Borrowed(pointer),
        absent: "",
    }
}

const fn counter(name: &'static str, pointer: &'static str) -> SelectableField {
    SelectableField {
        name: Cow::Borrowed(name),
        pointer: Cow::Borrowed(pointer),
        absent: "0",
    }
}

const fn flag(name: &'static str, pointer: &'static str) -> SelectableField {
    SelectableField {
        name: Cow::Borrowed(name),
        pointer: Cow::Borrowed(pointer),
        absent: "false",
    }
}

/// [`Definition::normalize`] through the typed form `K`, for the kinds of `net.fairlead.io`.
fn through<K: DeserializeOwned + Serialize>(value: &Value) -> Result<Value, FieldError> {
    let typed: K = serde_path_to_error::deserialize(value).map_err(|error| {
        let path = error.path().to_string();
        FieldError::invalid(path, Value::Null, &error.into_inner().to_string())
    })?;
    Ok(serde_json::to_value(typed).expect("API types serialise to JSON"))
}
