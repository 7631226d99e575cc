//! From bytes to objects: JSON, YAML and protobuf in, normalised JSON values out.

mod duplicates;
mod normalize;
mod protobuf;
pub mod weight;
mod yaml;

use serde_json::Value;

pub(crate) use protobuf::MAGIC as PROTOBUF_MAGIC;
pub use protobuf::protobuf;

pub use crate::path::REPORTED_FIELDS_MAX;
use crate::resource::Resource;
use crate::status::Status;
use crate::structural::is_deeper_than;

/// The JSON parser stops at 128 levels, and lists, tables and reviews wrap an object in further ones.
const DEPTH_MAX: usize = 120;

/// What to do about fields a type does not have, and fields given twice: the `fieldValidation`
/// parameter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FieldValidation {
    /// Refuse.
    Strict,
    /// Drop, and warn. Upstream's default.
    #[default]
    Warn,
    /// Drop.
    Ignore,
}

impl FieldValidation {
    /// Reads the query parameter; absent or empty is [`FieldValidation::Warn`].
    pub fn parse(parameter: Option<&str>) -> Result<Self, Status> {
        match parameter.unwrap_or_default() {
            "" | "Warn" => Ok(Self::Warn),
            "Strict" => Ok(Self::Strict),
            "Ignore" => Ok(Self::Ignore),
            other => Err(Status::bad_request(format!(
                "invalid fieldValidation parameter: \"{other}\": supported values: Ignore, Warn, Strict"
            ))),
        }
    }
}

/// A decoded object.
#[derive(Clone, Debug, PartialEq)]
pub struct Decoded {
    /// The object, normalised: it has only known fields, and `apiVersion` and `kind`.
    pub value: Value,
    /// For `Warning: 299` headers.
    pub warnings: Vec<String>,
}

/// Decodes a JSON body as an object of `resource`.
pub fn json(
    resource: &Resource,
    body: &[u8],
    validation: FieldValidation,
) -> Result<Decoded, Status> {
    let (parsed, duplicates) =
        duplicates::parse(body).map_err(|error| cannot_be_handled(resource, &error.to_string()))?;
    complete(resource, parsed, None, duplicates, validation)
}

/// Decodes a YAML body (one document) as an object of `resource`.
pub fn yaml(
    resource: &Resource,
    body: &[u8],
    validation: FieldValidation,
) -> Result<Decoded, Status> {
    let (parsed, duplicates) = yaml::parse(body).map_err(not_yaml)?;
    complete(resource, parsed, None, duplicates, validation)
}

/// Decodes YAML of any kind (`Scale`, `DeleteOptions`).
pub fn yaml_value(body: &[u8]) -> Result<Value, Status> {
    let (value, _) = yaml::parse(body).map_err(not_yaml)?;
    Ok(value)
}

/// Parses the body of an apply request, and returns it with warnings. The object is partial, so it is not
/// normalised.
pub fn apply_patch(
    body: &[u8],
    validation: FieldValidation,
) -> Result<(Value, Vec<String>), Status> {
    // Most clients send JSON, and its parser is faster.
    let (value, duplicates) = duplicates::parse(body)
        .or_else(|_| yaml::parse(body))
        .map_err(|why| Status::bad_request(format!("error decoding YAML: {why}")))?;
    let complaints: Vec<_> = duplicates
        .iter()
        .map(|path| format!("duplicate field \"{path}\""))
        .collect();
    match validation {
        FieldValidation::Strict if !complaints.is_empty() => Err(Status::bad_request(format!(
            "error strict decoding YAML: error converting YAML to JSON: yaml: unmarshal errors:\n  {}",
            yaml::repeated_keys(body).join("\n  ")
        ))),
        FieldValidation::Warn => Ok((value, complaints)),
        FieldValidation::Strict | FieldValidation::Ignore => Ok((value, Vec::new())),
    }
}

fn not_yaml(why: String) -> Status {
    Status::bad_request(format!("error converting YAML to JSON: {why}"))
}

/// Checks and normalises an object that is JSON already, such as the outcome of [`protobuf`].
pub fn value(
    resource: &Resource,
    value: Value,
    validation: FieldValidation,
) -> Result<Decoded, Status> {
    merged(resource, value, None, validation)
}

/// [`value`] for the outcome of a patch or an apply. A newer member may have stored a status with further fields, and
/// those are no fault of the request. Unknown fields elsewhere still count, because the write would drop a user's setting.
pub fn merged(
    resource: &Resource,
    value: Value,
    stored: Option<&Value>,
    validation: FieldValidation,
) -> Result<Decoded, Status> {
    complete(resource, value, stored, Vec::new(), validation)
}

fn complete(
    resource: &Resource,
    mut value: Value,
    stored: Option<&Value>,
    duplicates: Vec<String>,
    validation: FieldValidation,
) -> Result<Decoded, Status> {
    require_kind(resource, &mut value)?;
    let (value, mut unknown) =
        normalize::object(resource, &value).map_err(|why| cannot_be_handled(resource, &why))?;
    if is_deeper_than(&value, DEPTH_MAX) {
        let why = format!("an object may be nested at most {DEPTH_MAX} levels deep");
        return Err(cannot_be_handled(resource, &why));
    }
    // A full list may lack the request's own faults.
    if (1..REPORTED_FIELDS_MAX).contains(&unknown.len())
        && let Some(Ok((_, earlier))) = stored.map(|it| normalize::object(resource, it))
    {
        unknown.retain(|path| path.split('.').next() != Some("status") || !earlier.contains(path));
    }
    let complaints: Vec<String> = unknown
        .iter()
        .map(|path| format!("unknown field \"{path}\""))
        .chain(
            duplicates
                .iter()
                .map(|path| format!("duplicate field \"{path}\"")),
        )
        .collect();
    if validation == FieldValidation::Strict && !complaints.is_empty() {
        return Err(cannot_be_handled(
            resource,
            &format!("strict decoding error: {}", complaints.join(", ")),
        ));
    }

    let mut warnings = match validation {
        FieldValidation::Warn => complaints,
        FieldValidation::Strict | FieldValidation::Ignore => Vec::new(),
    };
    warnings.extend((resource.decoding_warnings)(&value));
    Ok(Decoded { value, warnings })
}

/// Fills in an absent `apiVersion` and `kind`; refuses others than the resource's.
fn require_kind(resource: &Resource, value: &mut Value) -> Result<(), Status> {
    let Value::Object(members) = value else {
        return Err(Status::bad_request(format!(
            "couldn't get version/kind; json parse error: json: cannot unmarshal {} into Go value of type struct {{ APIVersion string \"json:\\\"apiVersion,omitempty\\\"\"; Kind string \"json:\\\"kind,omitempty\\\"\" }}",
            json_type(value)
        )));
    };
    let given = |key: &str| -> String {
        let text = members.get(key).and_then(Value::as_str);
        text.unwrap_or_default().to_owned()
    };
    let (api_version, kind) = (given("apiVersion"), given("kind"));
    if !kind.is_empty() && kind != resource.kind {
        return Err(Status::bad_request(format!(
            "the kind in the data ({kind}) does not match the expected kind ({})",
            resource.kind
        )));
    }
    if !api_version.is_empty() && api_version != resource.api_version() {
        return Err(Status::bad_request(format!(
            "the API version in the data ({api_version}) does not match the expected API version ({})",
            resource.api_version()
        )));
    }
    members.insert("apiVersion".to_owned(), resource.api_version().into());
    members.insert("kind".to_owned(), resource.kind.as_str().into());
    Ok(())
}

fn cannot_be_handled(resource: &Resource, why: &str) -> Status {
    Status::bad_request(format!(
        "{} in version \"{}\" cannot be handled as a {}: {why}",
        resource.kind, resource.version, resource.kind
    ))
}

fn json_type(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{CONTROLLER_REVISION, CUSTOM_RESOURCE_DEFINITION, DEPLOYMENT, POD};

    fn refused(resource: &Resource, body: &str) -> String {
        let error = json(resource, body.as_bytes(), FieldValidation::Strict);
        error.expect_err("refused").message
    }

    #[test]
    fn strict_decoding_refuses_unknown_and_duplicate_fields_by_path() {
        assert_eq!(
            refused(&DEPLOYMENT, r#"{"spec":{"replicaz":1}}"#),
            r#"Deployment in version "v1" cannot be handled as a Deployment: strict decoding error: unknown field "spec.replicaz""#
        );
        assert_eq!(
            refused(&DEPLOYMENT, r#"{"spec":{"replicas":1,"replicas":2,"x":1}}"#),
            r#"Deployment in version "v1" cannot be handled as a Deployment: strict decoding error: unknown field "spec.x", duplicate field "spec.replicas""#
        );
    }

    #[test]
    fn only_a_stored_field_of_the_status_may_be_unknown() {
        let newer = json!({"status": {"newer": 1}});
        let set = json!({"spec": {"newer": 1}});
        for (stored, outcome, is_accepted) in [
            (&newer, &newer, true),
            (&json!({}), &newer, false),
            (&newer, &json!({"status": {"newer": 1, "typo": 1}}), false),
            (&set, &set, false),
        ] {
            let decoded = merged(&POD, outcome.clone(), Some(stored), FieldValidation::Strict);
            assert_eq!(decoded.is_ok(), is_accepted, "{stored} {outcome}");
        }
    }

    #[test]
    fn warn_drops_unknown_fields_and_tells() {
        let body = br#"{"metadata":{"name":"a"},"spec":{"replicaz":1}}"#;
        let decoded = json(&DEPLOYMENT, body, FieldValidation::Warn).expect("decoded");
        assert_eq!(decoded.warnings, [r#"unknown field "spec.replicaz""#]);
        assert_eq!(decoded.value["spec"].get("replicaz"), None);
    }

    #[test]
    fn a_missing_kind_is_filled_in_and_another_one_refused() {
        let decoded = json(
            &POD,
            br#"{"metadata":{"name":"a"}}"#,
            FieldValidation::Strict,
        )
        .expect("decoded")
        .value;
        assert_eq!(
            (&decoded["apiVersion"], &decoded["kind"]),
            (&json!("v1"), &json!("Pod"))
        );
        assert_eq!(
            refused(&POD, r#"{"kind":"Service"}"#),
            "the kind in the data (Service) does not match the expected kind (Pod)"
        );
        assert_eq!(
            refused(&POD, r#"{"apiVersion":"apps/v1"}"#),
            "the API version in the data (apps/v1) does not match the expected API version (v1)"
        );
    }

    #[test]
    fn a_wrong_type_names_the_path() {
        assert_eq!(
            refused(&POD, r#"{"spec":{"hostNetwork":"yes"}}"#),
            r#"Pod in version "v1" cannot be handled as a Pod: json: cannot unmarshal string into Go struct field PodSpec.spec.hostNetwork of type bool"#
        );
    }

    #[test]
    fn a_time_before_the_year_0_is_refused() {
        for (time, is_accepted) in [
            ("0000-01-01T00:00:00Z", true),
            ("0000-01-01T00:00:00+01:00", false),
            ("-000001-01-01T00:00:00Z", false),
        ] {
            let body = format!(r#"{{"status":{{"startTime":"{time}"}}}}"#);
            let decoded = json(&POD, body.as_bytes(), FieldValidation::Strict);
            assert_eq!(decoded.is_ok(), is_accepted, "{time}");
        }
    }

    /// This fails if any crate of the build turns on `raw_value` or `arbitrary_precision` of `serde_json`.
    #[test]
    fn no_key_changes_how_an_object_is_read_back() {
        for key in [
            "$serde_json::private::RawValue",
            "$serde_json::private::Number",
        ] {
            for text in ["1", "no JSON"] {
                let body = json!({"data": {key: text}}).to_string();
                let decoded = json(
                    &CONTROLLER_REVISION,
                    body.as_bytes(),
                    FieldValidation::Strict,
                );
                let stored = decoded.expect("decoded").value.to_string();
                let read: Value = serde_json::from_str(&stored).expect("readable");
                assert_eq!(read["data"][key], text);
            }
        }
    }

    #[test]
    fn yaml_decodes_like_json() {
        let body = b"kind: Pod\nspec:\n  containers:\n  - name: a\n    image: b\n";
        let decoded = yaml(&POD, body, FieldValidation::Strict).expect("decoded");
        assert_eq!(decoded.value["spec"]["containers"][0]["image"], "b");
    }

    #[test]
    fn long_key_above_many_faults_gives_a_short_response() {
        let (key, faults) = ("k".repeat(1 << 20), [r#"{"a":1,"a":1}"#; 5_000].join(","));
        let schema =
            |name: &str| format!(r#"{{"properties":{{"{name}":{{"allOf":[{faults}]}}}}}}"#);
        let body = |name: &str| {
            format!(
                r#"{{"spec":{{"versions":[{{"schema":{{"openAPIV3Schema":{}}}}}]}}}}"#,
                schema(name)
            )
        };
        let explicit_key = body("KEY").replace(r#""KEY":"#, &format!("? {key} : "));
        let kind = &CUSTOM_RESOURCE_DEFINITION;
        for decoded in [
            json(kind, body(&key).as_bytes(), FieldValidation::Warn),
            yaml(kind, explicit_key.as_bytes(), FieldValidation::Warn),
        ] {
            let warnings = decoded.expect("decoded").warnings;
            assert_eq!(warnings.len(), 2 * REPORTED_FIELDS_MAX);
            assert!(warnings.iter().all(|warning| warning.len() < 1024));
            assert!(warnings[199].ends_with(r#"kkk....allOf[99].a""#));
        }
    }

    #[test]
    fn object_too_deep_to_be_read_back_is_refused() {
        let revision = |levels| {
            let body = format!("data: {}{}", "[".repeat(levels), "]".repeat(levels));
            yaml(
                &CONTROLLER_REVISION,
                body.as_bytes(),
                FieldValidation::Strict,
            )
        };
        let list = json!({"items": [revision(DEPTH_MAX - 1).expect("decoded").value]});
        serde_json::from_str::<Value>(&list.to_string()).expect("readable");
        for levels in [DEPTH_MAX, 127] {
            let refused = revision(levels).expect_err("too deep");
            assert!(refused.message.ends_with("at most 120 levels deep"));
        }
    }
}
