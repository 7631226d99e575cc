//! `AdmissionReview`: what is sent to a webhook, and what its response means.

use std::collections::BTreeMap;

use base64::{Engine, prelude::BASE64_STANDARD};
use fairlead_api::status::Status;
use serde::Deserialize;
use serde_json::{Value, json};

/// The reasons that a denial can pass on to the client.
const REASONS: &[&str] = &[
    "AlreadyExists",
    "BadRequest",
    "Conflict",
    "Expired",
    "Forbidden",
    "Gone",
    "InternalError",
    "Invalid",
    "MethodNotAllowed",
    "NotAcceptable",
    "NotFound",
    "RequestEntityTooLarge",
    "ServerTimeout",
    "ServiceUnavailable",
    "Timeout",
    "TooManyRequests",
    "Unauthorized",
    "UnsupportedMediaType",
];

/// The version of `admission.k8s.io` that a webhook speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    V1,
    /// Its responses need not repeat the uid, the kind and the type of the patch.
    V1Beta1,
}

/// A well-formed response.
#[derive(Debug, PartialEq)]
pub(super) struct Verdict {
    /// The webhook's `status` if it refuses; that may be null.
    pub(super) denial: Option<Value>,
    /// A JSON patch with at least one operation.
    pub(super) patch: Option<Value>,
    pub(super) warnings: Vec<String>,
    pub(super) audit_annotations: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Review {
    api_version: String,
    kind: String,
    response: Option<Response>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Response {
    uid: String,
    allowed: bool,
    status: Value,
    patch: Option<String>,
    patch_type: Option<String>,
    warnings: Option<Vec<String>>,
    audit_annotations: Option<BTreeMap<String, String>>,
}

impl Version {
    /// The first known version of `admissionReviewVersions`.
    pub(super) fn preferred(versions: &[String]) -> Self {
        let mut versions = versions.iter().map(String::as_str);
        match versions.find(|version| matches!(*version, "v1" | "v1beta1")) {
            Some("v1beta1") => Self::V1Beta1,
            _ => Self::V1,
        }
    }

    fn api_version(self) -> &'static str {
        match self {
            Self::V1 => "admission.k8s.io/v1",
            Self::V1Beta1 => "admission.k8s.io/v1beta1",
        }
    }
}

/// The body of a call.
pub(super) fn request(
    version: Version,
    uid: &str,
    mut request: Value,
    object: &Value,
    old: &Value,
) -> String {
    request["uid"] = uid.into();
    request["object"] = object.clone();
    request["oldObject"] = old.clone();
    let mut review = json!({"kind": "AdmissionReview", "apiVersion": version.api_version()});
    review["request"] = request;
    review.to_string()
}

/// Reads a response. `Err` counts as a failed call, so the failure policy applies.
pub(super) fn verdict(
    version: Version,
    uid: &str,
    is_mutating: bool,
    body: &[u8],
) -> Result<Verdict, String> {
    let invalid = |why: String| format!("received invalid webhook response: {why}");
    let review: Review =
        serde_json::from_slice(body).map_err(|error| invalid(error.to_string()))?;
    if version == Version::V1 {
        check(&review, uid, is_mutating).map_err(invalid)?;
    }
    let response =
        (review.response).ok_or_else(|| invalid("webhook response was absent".to_owned()))?;
    let patch = match response.patch.as_deref() {
        Some(patch) if is_mutating && response.allowed && !patch.is_empty() => decode_patch(patch)?,
        _ => Vec::new(),
    };
    if let (Version::V1, Some(other), false) = (version, &response.patch_type, patch.is_empty())
        && other != "JSONPatch"
    {
        return Err(format!("unsupported patch type {other:?}"));
    }
    Ok(Verdict {
        denial: (!response.allowed).then_some(response.status),
        patch: (!patch.is_empty()).then(|| patch.into()),
        warnings: response.warnings.unwrap_or_default(),
        audit_annotations: response.audit_annotations.unwrap_or_default(),
    })
}

/// The client's error for a webhook's refusal.
pub(super) fn denial(webhook: &str, status: &Value) -> Status {
    let text = |member: &str| status[member].as_str().filter(|text| !text.is_empty());
    let denied = format!("admission webhook {webhook:?} denied the request");
    let code = status["code"]
        .as_u64()
        .and_then(|code| u16::try_from(code).ok());
    let reason = REASONS.iter().find(|known| text("reason") == Some(**known));
    Status {
        code: code.filter(|code| (400..600).contains(code)).unwrap_or(400),
        reason: reason.copied().unwrap_or_default(),
        message: match text("message").or(text("reason")) {
            Some(why) => format!("{denied}: {why}"),
            None => format!("{denied} without explanation"),
        },
        details: status
            .get("details")
            .filter(|details| details.is_object())
            .cloned(),
    }
}

/// The rules that v1 adds.
fn check(review: &Review, uid: &str, is_mutating: bool) -> Result<(), String> {
    let Some(response) = &review.response else {
        return Ok(());
    };
    if response.uid != uid {
        return Err(format!(
            "expected response.uid={uid:?}, got {:?}",
            response.uid
        ));
    }
    let expected = Version::V1.api_version();
    if review.api_version != expected || review.kind != "AdmissionReview" {
        return Err(format!(
            "expected webhook response of {expected}, Kind=AdmissionReview, got {}, Kind={}",
            review.api_version, review.kind
        ));
    }
    let has_patch = response
        .patch
        .as_ref()
        .is_some_and(|patch| !patch.is_empty());
    let why = match (is_mutating, has_patch, response.patch_type.is_some()) {
        (true, true, false) => "webhook returned response.patch but not response.patchType",
        (true, false, true) => "webhook returned response.patchType but not response.patch",
        (false, true, _) => "validating webhook may not return response.patch",
        (false, false, true) => "validating webhook may not return response.patchType",
        (true, true, true) | (_, false, false) => return Ok(()),
    };
    Err(why.to_owned())
}

fn decode_patch(encoded: &str) -> Result<Vec<Value>, String> {
    let undecodable =
        |why: String| format!("received undecodable patch in webhook response: {why}");
    let bytes = BASE64_STANDARD
        .decode(encoded)
        .map_err(|error| undecodable(error.to_string()))?;
    // Go encodes an empty list of operations as `null`.
    let operations: Option<Vec<Value>> =
        serde_json::from_slice(&bytes).map_err(|error| undecodable(error.to_string()))?;
    Ok(operations.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::{Version::*, *};

    fn read(version: Version, is_mutating: bool, response: Value) -> Result<Verdict, String> {
        let review = json!({"apiVersion": version.api_version(), "kind": "AdmissionReview", "response": response});
        verdict(version, "u", is_mutating, review.to_string().as_bytes())
    }

    #[test]
    fn malformed_response_is_a_failed_call() {
        let patch = BASE64_STANDARD.encode("[{}]");
        for (is_mutating, response, expected) in [
            (true, Value::Null, "webhook response was absent"),
            (
                true,
                json!({"uid": "v"}),
                r#"expected response.uid="u", got "v""#,
            ),
            (
                true,
                json!({"uid": "u", "patch": patch}),
                "but not response.patchType",
            ),
            (
                true,
                json!({"uid": "u", "patchType": "JSONPatch"}),
                "but not response.patch",
            ),
            (
                false,
                json!({"uid": "u", "patch": patch}),
                "may not return response.patch",
            ),
            (
                true,
                json!({"uid": "u", "allowed": true, "patch": patch, "patchType": "X"}),
                "unsupported patch type",
            ),
            (
                true,
                json!({"uid": "u", "allowed": true, "patch": "e30=", "patchType": "JSONPatch"}),
                "undecodable patch",
            ),
        ] {
            let why = read(V1, is_mutating, response).unwrap_err();
            assert!(why.contains(expected), "{why}");
        }
        let untyped = verdict(V1, "u", true, br#"{"response": {"uid": "u"}}"#).unwrap_err();
        assert!(untyped.contains("expected webhook response of admission.k8s.io/v1"));
    }

    #[test]
    fn v1beta1_needs_neither_uid_nor_patch_type() {
        for (is_mutating, patch, expected) in [
            (true, "[{}]", Some(json!([{}]))),
            (true, "null", None),
            (false, "[{}]", None),
        ] {
            let response = json!({"allowed": true, "patch": BASE64_STANDARD.encode(patch)});
            assert_eq!(
                read(V1Beta1, is_mutating, response).unwrap().patch,
                expected
            );
        }
    }

    #[test]
    fn denial_keeps_the_webhooks_code_and_words() {
        for (status, code, reason, ending) in [
            (Value::Null, 400, "", "request without explanation"),
            (
                json!({"code": 200, "reason": "too big"}),
                400,
                "",
                "request: too big",
            ),
            (
                json!({"code": 403, "reason": "Forbidden", "message": "no"}),
                403,
                "Forbidden",
                "request: no",
            ),
        ] {
            let denial = denial("a.b.c", &status);
            assert_eq!((denial.code, denial.reason), (code, reason));
            assert_eq!(
                denial.message,
                format!("admission webhook \"a.b.c\" denied the {ending}")
            );
        }
    }
}
