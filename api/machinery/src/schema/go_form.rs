//! The form that an object has after a Go client has read and written it.

use serde_json::{Map, Value};

use super::members::{self, zero};
use super::spelling::is_go_struct;
use super::{Shape, Type};

/// Returns `object` as Go serialises it: without the zero values that Go cannot tell from absent ones, and with
/// every struct that is no pointer. Two objects mean the same if these forms are equal.
pub fn go_form(kind: &Type, object: &Value) -> Value {
    structure(kind.name, object)
}

fn structure(type_name: &str, object: &Value) -> Value {
    let mut kept = Map::new();
    for member in members::of(type_name) {
        let (field, given) = (member.field, &object[member.name]);
        if field.pointer && given.is_null() {
            continue;
        }
        let value = value(&field.shape, given);
        if !value.is_null()
            && (field.pointer
                || field.always
                || is_go_struct(&field.shape)
                || value != zero(&field.shape))
        {
            kept.insert(member.name.to_owned(), value);
        }
    }
    Value::Object(kept)
}

fn value(shape: &Shape, given: &Value) -> Value {
    match (shape, given) {
        (Shape::Struct(name), _) => structure(name, given),
        (_, Value::Null) => zero(shape),
        (Shape::List(inner), Value::Array(items)) => {
            items.iter().map(|item| value(inner, item)).collect()
        }
        (Shape::Scalar(_) | Shape::List(_) | Shape::Map(_), _) => given.clone(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::schema::type_named;

    #[test]
    fn zero_stays_only_behind_a_pointer() {
        let given =
            json!({"tty": false, "env": [], "name": "a", "securityContext": {"runAsUser": 0}});
        assert_eq!(
            go_form(type_named("core.v1.Container").unwrap(), &given).to_string(),
            r#"{"name":"a","resources":{},"securityContext":{"runAsUser":0}}"#
        );
    }
}
