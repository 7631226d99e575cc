//! The bodies of creates and updates.

use fairlead_api::{
    Revision,
    decode::{self, FieldValidation},
    encode, object,
    resource::Resource,
    schema,
};
use serde_json::Value;

use crate::fixture::{self, CATALOG};
use crate::{Outcome, first_word};

/// `PLURAL JSON`: an accepted object reads back from the store as itself. For another first word, the body of an
/// apply means what serde_json reads.
pub fn json(input: &[u8]) -> Outcome {
    let (plural, body) = first_word(input);
    if let Some(resource) = fixture::kind(plural) {
        check_storage(
            resource,
            decode::json(resource, body, FieldValidation::Warn)?.value,
        );
        return Ok(());
    }
    let expected: Value = serde_json::from_slice(body).map_err(crate::Refusal::new)?;
    let read = decode::apply_patch(body, FieldValidation::Warn).expect("JSON");
    assert_eq!(read.0, expected);
    Ok(())
}

/// `PLURAL YAML`: as [`json`]. For another first word, the value's JSON text is YAML for the same value.
pub fn yaml(input: &[u8]) -> Outcome {
    let (plural, body) = first_word(input);
    if let Some(resource) = fixture::kind(plural) {
        check_storage(
            resource,
            decode::yaml(resource, body, FieldValidation::Warn)?.value,
        );
        return Ok(());
    }
    let value = decode::yaml_value(body)?;
    let text = value.to_string();
    // YAML reserves some characters that JSON does not escape, and limits the length of a key.
    if text.len() < 1024 && text.bytes().all(|byte| byte < 0x7f) {
        let again = decode::yaml_value(text.as_bytes()).expect("JSON is YAML");
        assert!(is_alike(&value, &again), "{value} became {again}");
    }
    Ok(())
}

/// An envelope: an accepted object has a protobuf form, which holds the same values.
pub fn protobuf(input: &[u8]) -> Outcome {
    let sent = decode::protobuf(input)?;
    let is_its_kind =
        |kind: &&Resource| sent["kind"] == kind.kind && sent["apiVersion"] == kind.api_version();
    let Some(resource) = CATALOG.iter().find(is_its_kind) else {
        return Ok(());
    };
    let first = decode::value(resource, sent, FieldValidation::Strict)?.value;
    if let Some(encoded) = protobuf_form(resource, &first) {
        let read = decode::protobuf(&encoded).expect("the server's own protobuf");
        let second = decode::value(resource, read, FieldValidation::Strict)
            .expect("accepted before")
            .value;
        assert!(has_same_values(&first, &second), "{first} became {second}");
    }
    Ok(())
}

/// Also runs the kind's defaults and validation, which must not panic.
fn check_storage(resource: &Resource, mut object: Value) {
    (resource.default)(&mut object);
    if !(resource.validate)(&object, None).is_empty() {
        return;
    }
    protobuf_form(resource, &object);
    let metadata = fairlead_api::metadata::metadata_mut(&mut object);
    metadata.remove("managedFields");
    metadata.insert("resourceVersion".to_owned(), "1".into());
    let stored = object::encode(resource, &object, "")
        .bytes
        .stamp(Revision(1));
    let read = decode::json(resource, &stored, FieldValidation::Strict);
    let read = read.expect("a stored object is strictly valid").value;
    assert!(has_same_values(&object, &read), "{object} became {read}");
}

/// One object without a protobuf form would end every protobuf watch of its kind.
fn protobuf_form(resource: &Resource, object: &Value) -> Option<Vec<u8>> {
    schema::protobuf_type_of(&resource.api_version(), &resource.kind)?;
    let encoded = encode::protobuf(object);
    let is_invalid = || !(resource.validate)(object, None).is_empty();
    assert!(
        encoded.is_some() || is_invalid(),
        "{object} has no protobuf form"
    );
    encoded
}

/// Equality, except for a float's last digits: serde_json's parser does not round exactly.
fn is_alike(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Number(one), Value::Number(other)) if one.is_f64() || other.is_f64() => {
            let [one, other] = [one, other].map(|number| number.as_f64().expect("finite"));
            (one - other).abs() <= one.abs() * 1e-14 + f64::MIN_POSITIVE
        }
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(a, b)| is_alike(a, b))
        }
        (Value::Object(members), Value::Object(others)) => {
            members.keys().eq(others.keys())
                && members
                    .iter()
                    .all(|(key, member)| is_alike(member, &other[key]))
        }
        _ => one == other,
    }
}

/// As in Go, a member that is zero may be absent.
fn has_same_values(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Object(members), Value::Object(others)) => {
            let mut keys = members
                .keys()
                .chain(others.keys().filter(|key| !members.contains_key(*key)));
            keys.all(|key| has_same_values(&one[key], &other[key]))
        }
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(a, b)| has_same_values(a, b))
        }
        (Value::Null, present) | (present, Value::Null) => is_zero(present),
        _ => is_alike(one, other),
    }
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.values().all(is_zero),
    }
}
