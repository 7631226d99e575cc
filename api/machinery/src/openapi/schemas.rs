use serde_json::{Map, Value, json};

use super::gvk;
use crate::resource::{Resource, Schema};
use crate::schema::{Field, ListType, Scalar, Shape, Type, type_named};
use crate::structural::{Dialect, publish};

const PREFIX_V3: &str = "#/components/schemas/";
const OBJECT_META: &str = "meta.v1.ObjectMeta";

/// The schemas of these resources and of all they are made of.
pub(super) fn of(resources: &[&Resource], dialect: Dialect) -> Map<String, Value> {
    let prefix = match dialect {
        Dialect::V2 => "#/definitions/",
        Dialect::V3 => PREFIX_V3,
    };
    let mut schemas = Map::new();
    let mut wanted = Vec::new();
    for resource in resources {
        match &resource.schema {
            Schema::Builtin(kind) => wanted.push(kind.name),
            Schema::OpenApi(schema) => {
                let object_meta = format!("{prefix}{}", name(OBJECT_META));
                let mut published = publish(schema, dialect, &object_meta);
                let selectable = resource.selectable_fields.iter();
                let selectable: Vec<_> = selectable
                    .map(|field| json!({"fieldPath": field.name}))
                    .collect();
                if !selectable.is_empty() {
                    published["x-kubernetes-selectable-fields"] = selectable.into();
                }
                schemas.insert(name_of(resource), published);
                wanted.push(OBJECT_META);
            }
        }
    }
    wanted.push("meta.v1.DeleteOptions");
    while let Some(type_name) = wanted.pop() {
        if schemas.contains_key(&name(type_name)) {
            continue;
        }
        let Some(kind) = type_named(type_name) else {
            continue;
        };
        for field in kind.json_fields() {
            wanted.extend(field.shape.innermost_struct().map(|kind| kind.name));
        }
        schemas.insert(name(type_name), structure(kind, prefix));
    }
    for resource in resources {
        if let Some(Value::Object(schema)) = schemas.get_mut(&name_of(resource)) {
            schema.insert(
                "x-kubernetes-group-version-kind".to_owned(),
                json!([gvk(resource)]),
            );
        }
    }
    fairlead_descriptions::describe(&mut schemas);
    schemas
}

/// The name of a resource's schema: `io.k8s.api.core.v1.Pod`, `com.example.v1.Widget`.
pub fn name_of(resource: &Resource) -> String {
    match resource.schema {
        Schema::Builtin(kind) => name(kind.name),
        Schema::OpenApi(_) => {
            let domain: Vec<&str> = resource.group.rsplit('.').collect();
            format!(
                "{}.{}.{}",
                domain.join("."),
                resource.version,
                resource.kind
            )
        }
    }
}

/// `io.k8s.api.core.v1.Pod`, as clients know `core.v1.Pod`.
fn name(type_name: &str) -> String {
    if let Some(machinery) = type_name.strip_prefix("meta.v1.") {
        format!("io.k8s.apimachinery.pkg.apis.meta.v1.{machinery}")
    } else if type_name.starts_with("apiextensions.") {
        format!("io.k8s.apiextensions-apiserver.pkg.apis.{type_name}")
    } else if type_name.starts_with("apiregistration.") {
        format!("io.k8s.kube-aggregator.pkg.apis.{type_name}")
    } else if let Some(own) = type_name.strip_prefix("fairlead.") {
        format!("io.fairlead.net.{own}")
    } else {
        format!("io.k8s.api.{type_name}")
    }
}

fn structure(kind: &Type, prefix: &str) -> Value {
    if kind.is_union() {
        return json!({});
    }
    let fields = kind.json_fields();
    let properties: Map<String, Value> = fields
        .iter()
        .filter_map(|field| Some((field.name?.to_owned(), property(field, prefix))))
        .collect();
    let required: Vec<&str> = fields
        .iter()
        .filter(|field| field.required)
        .filter_map(|field| field.name)
        .collect();
    let mut schema = json!({ "type": "object" });
    if !properties.is_empty() {
        schema["properties"] = properties.into();
    }
    if let (Value::Object(members), false) = (&mut schema, required.is_empty()) {
        members.insert("required".to_owned(), json!(required));
    }
    if kind.atomic {
        schema["x-kubernetes-map-type"] = "atomic".into();
    }
    describe(&mut schema, kind.description);
    schema
}

fn describe(schema: &mut Value, description: &str) {
    if !description.is_empty() {
        schema["description"] = description.into();
    }
}

fn property(field: &Field, prefix: &str) -> Value {
    let mut schema = shape(&field.shape, prefix);
    // Readers of version 3 ignore the siblings of a reference, such as its description.
    if prefix == PREFIX_V3 && matches!(field.shape, Shape::Struct(_)) {
        schema = json!({ "allOf": [schema] });
    }
    describe(&mut schema, field.description);
    let Value::Object(members) = &mut schema else {
        return schema;
    };
    let mut mark = |name: &str, value: Value| members.insert(format!("x-kubernetes-{name}"), value);
    match (field.merge, field.retain_keys) {
        (true, true) => {
            mark("patch-strategy", "merge,retainKeys".into());
        }
        (true, false) => {
            mark("patch-strategy", "merge".into());
        }
        (false, true) => {
            mark("patch-strategy", "retainKeys".into());
        }
        (false, false) => {}
    }
    if let Some(key) = field.merge_key {
        mark("patch-merge-key", key.into());
    }
    match &field.list {
        Some(ListType::Set) => {
            mark("list-type", "set".into());
        }
        Some(ListType::Atomic) => {
            mark("list-type", "atomic".into());
        }
        Some(ListType::Map(keys)) => {
            mark("list-map-keys", json!(keys));
            mark("list-type", "map".into());
        }
        None => {}
    }
    if field.atomic {
        mark("map-type", "atomic".into());
    }
    schema
}

fn shape(shape_of: &Shape, prefix: &str) -> Value {
    match shape_of {
        Shape::Struct(inner) => json!({ "$ref": format!("{prefix}{}", name(inner)) }),
        Shape::List(inner) => json!({ "type": "array", "items": shape(inner, prefix) }),
        Shape::Map(inner) => {
            json!({ "type": "object", "additionalProperties": shape(inner, prefix) })
        }
        Shape::Scalar(scalar) => match scalar {
            Scalar::String => json!({ "type": "string" }),
            Scalar::Bool => json!({ "type": "boolean" }),
            Scalar::Int32 => json!({ "type": "integer", "format": "int32" }),
            Scalar::Int64 => json!({ "type": "integer", "format": "int64" }),
            Scalar::Float64 => json!({ "type": "number", "format": "double" }),
            Scalar::Bytes => json!({ "type": "string", "format": "byte" }),
            Scalar::Time | Scalar::MicroTime => json!({ "type": "string", "format": "date-time" }),
            Scalar::Quantity => json!({ "type": "string" }),
            Scalar::IntOrString => json!({ "type": "string", "format": "int-or-string" }),
            // Not always an object: a schema's `default` can have any type, and old clients check this.
            Scalar::Raw => json!({}),
        },
    }
}
