//! The rules for `x-kubernetes-list-type` and `x-kubernetes-map-type`.

use serde_json::Value;

use super::Checker;
use crate::status::FieldError;
use crate::structural::{Path, texts};

const MAP_TYPE: &str = "x-kubernetes-map-type";
const LIST_TYPE: &str = "x-kubernetes-list-type";
const KEYS: &str = "x-kubernetes-list-map-keys";

impl Checker {
    pub(super) fn lists(&mut self, schema: &Value, path: &Path<'_>) {
        for (keyword, kind) in [(MAP_TYPE, "object"), (LIST_TYPE, "array")] {
            if !schema[keyword].is_null() && schema["type"] != kind {
                let rule = format!("must be {kind} if {keyword} is specified");
                self.refuse(schema, path, "type", &rule);
            }
        }
        self.one_of(schema, path, MAP_TYPE, &["atomic", "granular"]);
        self.one_of(schema, path, LIST_TYPE, &["atomic", "set", "map"]);
        if !schema[KEYS].is_null() && schema[LIST_TYPE] != "map" {
            self.refuse(
                schema,
                path,
                LIST_TYPE,
                &format!("must be map if {KEYS} is non-empty"),
            );
        }
        let (item, at) = (&schema["items"], Path::Field(path, "items"));
        let list_type = schema[LIST_TYPE].as_str().unwrap_or_default();
        match list_type {
            "set" => self.set_item(item, &at),
            "map" => self.list_map(schema, path),
            _ => return,
        }
        if item["nullable"] == true {
            let rule = format!("cannot be nullable when {LIST_TYPE} is {list_type}");
            self.forbid(&at, "nullable", &rule);
        }
    }

    fn set_item(&mut self, item: &Value, path: &Path<'_>) {
        let keyword = match item["type"].as_str() {
            Some("array") if !item[LIST_TYPE].is_null() => LIST_TYPE,
            Some("object") => MAP_TYPE,
            _ => return,
        };
        if item[keyword] != "atomic" {
            let rule = format!("must be atomic as item of a list with {LIST_TYPE}=set");
            // Upstream shows the list type, even for an object.
            let shown = item[LIST_TYPE].clone();
            self.errors
                .push(FieldError::invalid(path.child(keyword), shown, &rule));
        }
    }

    fn list_map(&mut self, schema: &Value, path: &Path<'_>) {
        let keys = texts(&schema[KEYS]);
        if keys.is_empty() {
            self.refuse(
                schema,
                path,
                KEYS,
                &format!("must not be empty if {LIST_TYPE} is map"),
            );
        }
        let (item, item_path) = (&schema["items"], Path::Field(path, "items"));
        if item["type"] != "object" {
            let rule = format!("must be object if parent array's {LIST_TYPE} is map");
            return self.refuse(item, &item_path, "type", &rule);
        }
        let (required, properties) = (
            texts(&item["required"]),
            Path::Field(&item_path, "properties"),
        );
        for (index, key) in keys.iter().enumerate() {
            if keys[..index].contains(key) {
                return self.refuse(schema, path, KEYS, "must not contain duplicate entries");
            }
            let Some(property) = item["properties"].get(key) else {
                return self.refuse(
                    schema,
                    path,
                    KEYS,
                    "entries must all be names of item properties",
                );
            };
            let at = Path::Key(&properties, key);
            if property["type"] == "array" || property["type"] == "object" {
                let rule = format!("must be a scalar type if parent array's {LIST_TYPE} is map");
                self.refuse(property, &at, "type", &rule);
            }
            if !required.contains(key) && property["default"].is_null() {
                let rule = format!(
                    "this property is in {KEYS}, so it must have a default or be a required property"
                );
                self.refuse(property, &at, "default", &rule);
            }
            if property["nullable"] == true {
                let rule = format!("this property is in {KEYS}, so it cannot be nullable");
                self.forbid(&at, "nullable", &rule);
            }
        }
    }
}
