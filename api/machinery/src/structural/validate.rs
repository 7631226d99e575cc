//! Checks an object against its schema.

use std::collections::HashMap;

use serde_json::{Map, Value};

use super::constraints::wrong_type;
use super::{Kind, Path, Structural};
use crate::status::FieldError;
use crate::validation::{generic_metadata, kind_name};
use fairlead_syntax::names;

/// The walk stops at this many errors, so that a large invalid object gets a short response.
pub(super) const ERRORS_MAX: usize = 100;

impl Structural {
    /// Checks a pruned and defaulted object. On update, values that equal those in `old` pass unchecked, so a
    /// stricter schema does not block changes to other fields (*ratcheting*, KEP-4008).
    pub fn validate(&self, new: &Value, old: Option<&Value>) -> Vec<FieldError> {
        self.validate_at(new, old, &Path::Root(""))
    }

    /// As [`validate`](Self::validate), for the part of an object at `path`.
    pub fn validate_at(
        &self,
        new: &Value,
        old: Option<&Value>,
        path: &Path<'_>,
    ) -> Vec<FieldError> {
        let mut errors = Vec::new();
        self.walk(new, old, path, &mut errors);
        errors
    }

    fn walk(
        &self,
        new: &Value,
        old: Option<&Value>,
        path: &Path<'_>,
        errors: &mut Vec<FieldError>,
    ) {
        if old == Some(new) || errors.len() >= ERRORS_MAX {
            return;
        }
        if let Some(error) = self.check_type(new, path) {
            return errors.push(error);
        }
        if !new.is_null() {
            self.check_branches(new, path, errors);
        }
        self.constraints.check(new, path, errors);
        match new {
            Value::Object(members) => {
                if self.is_resource && !path.is_empty() {
                    check_embedded_resource(new, path, errors);
                }
                self.walk_members(members, old, path, errors);
            }
            Value::Array(items) => self.walk_items(items, old, path, errors),
            _ => {}
        }
    }

    fn walk_members(
        &self,
        members: &Map<String, Value>,
        old: Option<&Value>,
        path: &Path<'_>,
        errors: &mut Vec<FieldError>,
    ) {
        for (name, member) in members {
            let below = Path::Field(path, name);
            if self.constraints.is_closed && !self.properties.contains_key(name) {
                let rule = format!("{below} in body is a forbidden property");
                errors.push(FieldError::invalid(path.to_string(), name.as_str(), &rule));
            } else if let Some(schema) = self.member(name) {
                schema.walk(member, old.and_then(|old| old.get(name)), &below, errors);
            }
        }
    }

    fn walk_items(
        &self,
        items: &[Value],
        old: Option<&Value>,
        path: &Path<'_>,
        errors: &mut Vec<FieldError>,
    ) {
        let Some(schema) = &self.items else { return };
        let mut counts: HashMap<String, usize> = HashMap::new();
        let earlier = self.earlier_items(items, old);
        for (index, (item, earlier)) in items.iter().zip(earlier).enumerate() {
            let below = Path::Index(path, index);
            schema.walk(item, earlier, &below, errors);
            if let Some(identity) = self.identity(item) {
                let count = counts.entry(identity.to_string()).or_default();
                *count += 1;
                if *count == 2 && errors.len() < ERRORS_MAX {
                    errors.push(FieldError::duplicate(below.to_string(), identity));
                }
            }
        }
    }

    fn check_type(&self, value: &Value, path: &Path<'_>) -> Option<FieldError> {
        let found = Kind::of(value);
        let (expected, fits) = if self.is_int_or_string {
            let fits = matches!(found, Some(Kind::Integer | Kind::String));
            ("integer,string", fits)
        } else {
            let kind = self.kind?;
            let is_widened = kind == Kind::Number && found == Some(Kind::Integer);
            (kind.name(), found == Some(kind) || is_widened)
        };
        let is_valid = fits || (found.is_none() && self.nullable);
        (!is_valid).then(|| wrong_type(path, expected, found.map_or("null", Kind::name)))
    }

    /// `allOf`, `anyOf`, `oneOf` and `not`.
    fn check_branches(&self, value: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
        let constraints = &*self.constraints;
        // The number of branches that pass, and the errors of the others.
        let run = |branches: &[Self]| {
            let results = branches
                .iter()
                .map(|one| one.validate_at(value, None, path));
            let failures: Vec<_> = results.filter(|errors| !errors.is_empty()).collect();
            (branches.len() - failures.len(), failures)
        };
        let nearest = |failures: Vec<Vec<FieldError>>| failures.into_iter().min_by_key(Vec::len);
        let mut fail = |rule: &str, causes: Option<Vec<FieldError>>| {
            errors.push(FieldError::invalid(
                "<nil>",
                "",
                &format!("\"{path}\" {rule}"),
            ));
            errors.extend(causes.into_iter().flatten());
        };
        if let (0, failures) = run(&constraints.any_of)
            && !failures.is_empty()
        {
            fail(
                "must validate at least one schema (anyOf)",
                nearest(failures),
            );
        }
        const ONE_OF: &str = "must validate one and only one schema (oneOf)";
        match run(&constraints.one_of) {
            (0, failures) if !failures.is_empty() => {
                fail(&format!("{ONE_OF}. Found none valid"), nearest(failures));
            }
            (0 | 1, _) => {}
            (count, _) => fail(&format!("{ONE_OF}. Found {count} valid alternatives"), None),
        }
        let (passed, failures) = run(&constraints.all_of);
        if !failures.is_empty() {
            let none = if passed == 0 { ". None validated" } else { "" };
            let rule = format!("must validate all the schemas (allOf){none}");
            fail(&rule, Some(failures.concat()));
        }
        if let Some(branch) = &constraints.not
            && branch.validate_at(value, None, path).is_empty()
        {
            fail("must not validate the schema (not)", None);
        }
    }
}

fn check_embedded_resource(resource: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    for name in ["apiVersion", "kind"] {
        let rule = match resource.get(name).map(Value::as_str) {
            None => {
                errors.push(FieldError::required(path.child(name), ""));
                continue;
            }
            Some(None) => Some("must be a string".to_owned()),
            Some(Some("")) => Some("must not be empty".to_owned()),
            Some(Some(kind)) if name == "kind" => kind_name(kind),
            Some(Some(version)) => (version.matches('/').count() > 1)
                .then(|| format!("unexpected GroupVersion string: {version}")),
        };
        let invalid =
            |rule: String| FieldError::invalid(path.child(name), resource[name].clone(), &rule);
        errors.extend(rule.map(invalid));
    }
    for mut error in generic_metadata(resource, None, names::path_segment) {
        // A template needs no name.
        if error.reason != "FieldValueRequired" {
            error.field = path.child(&error.field);
            errors.push(error);
        }
    }
}
