//! The `Status` object every failed request answers with.
//!
//! Source: `k8s.io/apimachinery/pkg/api/errors` and `pkg/util/validation/field`, messages as
//! kubectl users know them.

mod field_error;

use serde_json::{Map, Value, json};

pub use field_error::FieldError;

use fairlead_types::Revision;

/// What a writer with a stale `resourceVersion` is told.
pub const OBJECT_MODIFIED: &str =
    "the object has been modified; please apply your changes to the latest version and try again";

/// A refusal names this many invalid fields. An object can have a million.
const CAUSES_MAX: usize = 1_000;

/// A failed request: an HTTP code and the `Status` body that explains it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Status {
    /// The HTTP status code.
    pub code: u16,
    /// The machine-readable reason: `NotFound`, `AlreadyExists`, `Conflict`, `Invalid`, …
    pub reason: &'static str,
    /// The sentence for people.
    pub message: String,
    /// `details`: name, group, kind, causes, retryAfterSeconds.
    pub details: Option<Value>,
}

impl Status {
    pub(crate) fn new(code: u16, reason: &'static str, message: impl Into<String>) -> Self {
        Self {
            code,
            reason,
            message: message.into(),
            details: None,
        }
    }

    pub(crate) fn with_details(mut self, details: Value) -> Self {
        self.details = Some(details);
        self
    }

    /// 404: no such path, as a client that asks for an unserved resource sees it.
    pub fn unknown_path() -> Self {
        Self::new(
            404,
            "NotFound",
            "the server could not find the requested resource",
        )
        .with_details(json!({}))
    }

    /// 422 for a kind that is not in the table (`DeleteOptions`, `ListOptions`).
    pub fn invalid_kind(group: &str, kind: &str, name: &str, mut errors: Vec<FieldError>) -> Self {
        errors.truncate(CAUSES_MAX);
        let mut told: Vec<String> = errors.iter().map(FieldError::to_string).collect();
        let mut seen = std::collections::HashSet::new();
        told.retain(|error| seen.insert(error.clone()));
        let told = match told.as_slice() {
            [one] => one.clone(),
            several => format!("[{}]", several.join(", ")),
        };
        let qualified = qualify(kind, group);
        let message = format!("{qualified} \"{name}\" is invalid: {told}");
        let causes: Vec<Value> = errors.iter().map(FieldError::to_cause).collect();
        let mut details = object_details(group, kind, name);
        details["causes"] = causes.into();
        Self::new(422, "Invalid", message).with_details(details)
    }

    /// 400: the request itself makes no sense.
    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(400, "BadRequest", message)
    }

    /// 401: no credential, or one that nobody here vouches for.
    pub fn unauthorized() -> Self {
        Self::new(401, "Unauthorized", "Unauthorized")
    }

    /// 403 on a resource, which need not be served. An empty `name` is the collection.
    pub fn forbidden(group: &str, plural: &str, name: &str, why: &str) -> Self {
        let resource = qualify(plural, group);
        let message = match name {
            "" => format!("{resource} is forbidden: {why}"),
            name => format!("{resource} \"{name}\" is forbidden: {why}"),
        };
        Self::new(403, "Forbidden", message).with_details(object_details(group, plural, name))
    }

    /// 403 on a path that belongs to no resource.
    pub fn forbidden_path(user: &str, verb: &str, path: &str) -> Self {
        let message = format!("forbidden: User \"{user}\" cannot {verb} path \"{path}\"");
        Self::new(403, "Forbidden", message).with_details(json!({}))
    }

    /// 405: the path exists, this method on it does not.
    pub fn method_not_allowed() -> Self {
        Self::new(
            405,
            "MethodNotAllowed",
            "the server does not allow this method on the requested resource",
        )
        .with_details(json!({}))
    }

    /// 406: none of the media types the client accepts is spoken here.
    pub fn not_acceptable(spoken: &[&str]) -> Self {
        let message = format!(
            "only the following media types are accepted: {}",
            spoken.join(", ")
        );
        Self::new(406, "NotAcceptable", message)
    }

    /// 410: the requested revision, or the continue token's, is no longer kept.
    pub fn expired(message: impl Into<String>) -> Self {
        Self::new(410, "Expired", message)
    }

    /// 413: a body over the limit.
    pub fn too_large(limit_bytes: usize) -> Self {
        let message = format!("Request entity too large: limit is {limit_bytes}");
        Self::new(413, "RequestEntityTooLarge", message)
    }

    /// 415: a body in a format that is not understood.
    pub fn unsupported_media_type(understood: &[&str]) -> Self {
        let message = format!(
            "the body of the request was in an unknown format - accepted media types include: {}",
            understood.join(", ")
        );
        Self::new(415, "UnsupportedMediaType", message)
    }

    /// 500: our fault.
    pub fn internal(message: impl Into<String>) -> Self {
        let message = message.into();
        let details = json!({ "causes": [{ "message": message }] });
        Self::new(
            500,
            "InternalError",
            format!("Internal error occurred: {message}"),
        )
        .with_details(details)
    }

    /// 503: this server cannot answer now.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(503, "ServiceUnavailable", message)
    }

    /// 504: not done in time; it may or may not have happened.
    pub fn timeout(message: impl Into<String>) -> Self {
        Self::new(504, "Timeout", format!("Timeout: {}", message.into()))
            .with_details(json!({ "retryAfterSeconds": 1 }))
    }

    /// 504: a revision from the future was asked for.
    pub fn too_large_resource_version(requested: Revision, current: Revision) -> Self {
        Self::new(
            504,
            "Timeout",
            format!("Too large resource version: {requested}, current: {current}"),
        )
        .with_details(json!({
            "causes": [{
                "reason": "ResourceVersionTooLarge",
                "message": "Too large resource version",
            }],
            "retryAfterSeconds": 1,
        }))
    }

    /// Seconds for a `Retry-After` header, when the details carry them.
    pub fn retry_after_s(&self) -> Option<u64> {
        self.details.as_ref()?.get("retryAfterSeconds")?.as_u64()
    }

    /// Whether it refuses a new object because its namespace is being deleted.
    pub fn is_namespace_terminating(&self) -> bool {
        let details = self.details.as_ref();
        details.is_some_and(|details| details["causes"][0]["reason"] == "NamespaceTerminating")
    }

    /// The body.
    pub fn to_json(&self) -> Value {
        let mut body = json!({
            "kind": "Status",
            "apiVersion": "v1",
            "metadata": {},
            "status": "Failure",
            "message": self.message,
            "reason": self.reason,
        });
        if let Value::Object(body) = &mut body {
            if let Some(details) = &self.details {
                body.insert("details".to_owned(), details.clone());
            }
            body.insert("code".to_owned(), Value::from(self.code));
        }
        body
    }
}

/// `pods`, `deployments.apps`: how messages name a resource or a kind.
pub fn qualify(name: &str, group: &str) -> String {
    if group.is_empty() {
        name.to_owned()
    } else {
        format!("{name}.{group}")
    }
}

/// The `details` that name an object.
pub(crate) fn object_details(group: &str, kind: &str, name: &str) -> Value {
    let mut details = Map::new();
    insert_unless_empty(&mut details, "name", name);
    insert_unless_empty(&mut details, "group", group);
    insert_unless_empty(&mut details, "kind", kind);
    Value::Object(details)
}

fn insert_unless_empty(map: &mut Map<String, Value>, key: &str, value: &str) {
    if !value.is_empty() {
        map.insert(key.to_owned(), Value::from(value));
    }
}
