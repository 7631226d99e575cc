//! The `default`s of a schema.

use serde_json::Value;

use super::prune::prune;
use super::{Path, RESOURCE_MEMBERS, Structural};
use crate::status::FieldError;

impl Structural {
    /// Fills in the defaults of absent fields, from the top down. The members of an absent object get none.
    pub fn fill_defaults(&self, value: &mut Value) {
        if let (Some(default), true) = (&self.default, value.is_null() && !self.nullable) {
            *value = default.clone();
        }
        match value {
            Value::Object(members) => {
                for (name, property) in &self.properties {
                    if let Some(default) = &property.default
                        && !members.contains_key(name)
                    {
                        members.insert(name.clone(), default.clone());
                    }
                }
                for (name, member) in members {
                    if let Some(schema) = self.member(name) {
                        schema.fill_defaults(member);
                    }
                }
            }
            Value::Array(items) => {
                if let Some(schema) = &self.items {
                    items.iter_mut().for_each(|item| schema.fill_defaults(item));
                }
            }
            _ => {}
        }
    }

    /// Checks that every default is a valid value. `path` is the position of this schema. Inside `metadata`,
    /// fields are known without a schema.
    pub(super) fn check_defaults(
        &self,
        path: &Path<'_>,
        is_metadata: bool,
        errors: &mut Vec<FieldError>,
    ) {
        if let Some(default) = &self.default {
            let at = Path::Field(path, "default");
            let mut pruned = default.clone();
            prune(Some(self), &mut pruned, false, &at, errors);
            if pruned != *default && !is_metadata {
                let rule = "must not have unknown fields";
                errors.push(FieldError::invalid(at.to_string(), default.clone(), rule));
            }
            for mut error in self.validate(default, None) {
                error.field = match error.field.as_str() {
                    "" | "<nil>" => at.to_string(),
                    below => at.child(below),
                };
                errors.push(error);
            }
        }
        let properties = Path::Field(path, "properties");
        for (name, property) in &self.properties {
            let is_metadata =
                is_metadata || (self.is_resource && RESOURCE_MEMBERS.contains(&name.as_str()));
            property.check_defaults(&Path::Key(&properties, name), is_metadata, errors);
        }
        if let Some(items) = &self.items {
            items.check_defaults(&Path::Field(path, "items"), is_metadata, errors);
        }
    }
}
