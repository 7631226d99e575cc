//! The `ConversionReview` that a conversion webhook gets, and the checks on its reply.
//!
//! Source: `k8s.io/apiextensions-apiserver/pkg/apiserver/conversion` for rules and messages.

use std::fmt::Display;

use serde_json::{Value, json};

use super::Conversion;
use crate::metadata;
use crate::status::Status;
use crate::structural::{DEPTH_MAX, is_deeper_than, texts};
use crate::validation::generic_metadata;
use fairlead_syntax::names;

/// The versions of `ConversionReview` that the server can send.
pub const REVIEW_VERSIONS: [&str; 2] = ["v1", "v1beta1"];

impl<'a> Conversion<'a> {
    /// The webhook's `clientConfig` and the review to send to it; `None` if no object needs the webhook.
    pub fn request(&self, uid: &str) -> Option<(&'a Value, Value)> {
        let webhook = self.webhook().filter(|_| !self.pending.is_empty())?;
        let objects: Vec<_> = self.pending.iter().map(|&at| &self.objects[at]).collect();
        let review = json!({
            "kind": "ConversionReview",
            "apiVersion": self.review_version(),
            "request": {
                "uid": uid,
                "desiredAPIVersion": self.target.api_version(),
                "objects": objects,
            },
        });
        Some((&webhook["clientConfig"], review))
    }

    /// Takes the converted objects from the webhook's reply.
    ///
    /// # Errors
    /// 500 if the webhook refused, or changed the identity of an object.
    pub fn accept(&mut self, uid: &str, reply: &[u8]) -> Result<(), Status> {
        let converted = self
            .converted_objects(uid, reply)
            .map_err(|why| self.failure(why))?;
        if converted.len() != self.pending.len() {
            let (found, expected) = (converted.len(), self.pending.len());
            return Err(self.error(format_args!(
                "returned {found} objects, expected {expected}"
            )));
        }
        for (index, mut object) in converted.into_iter().enumerate() {
            let position = self.pending[index];
            self.restore(&self.objects[position], &mut object)
                .map_err(|why| {
                    self.error(format_args!(
                        "returned invalid object at index {index}: {why}"
                    ))
                })?;
            self.objects[position] = object;
        }
        Ok(())
    }

    /// The error for a call of the webhook that failed.
    pub fn failure(&self, why: impl Display) -> Status {
        self.error(format_args!("failed: {why}"))
    }

    fn error(&self, what: impl Display) -> Status {
        let source = self
            .pending
            .first()
            .map(|&at| &self.objects[at]["apiVersion"]);
        let source = source.and_then(Value::as_str).unwrap_or_default();
        let kind = &self.target.kind;
        Status::internal(format!(
            "conversion webhook for {source}, Kind={kind} {what}"
        ))
    }

    fn webhook(&self) -> Option<&'a Value> {
        self.target.custom()?.webhook.as_ref()
    }

    /// The first version of the review that both sides know.
    fn review_version(&self) -> String {
        let offered = self
            .webhook()
            .map(|webhook| texts(&webhook["conversionReviewVersions"]));
        let known = offered
            .iter()
            .flatten()
            .find(|one| REVIEW_VERSIONS.contains(&one.as_str()));
        format!(
            "apiextensions.k8s.io/{}",
            known.map_or("v1", String::as_str)
        )
    }

    fn converted_objects(&self, uid: &str, reply: &[u8]) -> Result<Vec<Value>, String> {
        let mut review: Value = serde_json::from_slice(reply).map_err(|error| error.to_string())?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        // Webhooks of v1beta1 need not repeat the type and the uid.
        let expected = self.review_version();
        let is_strict = expected.ends_with("/v1");
        if is_strict && (review["apiVersion"] != expected || review["kind"] != "ConversionReview") {
            return Err(format!(
                "expected webhook response of {expected}, Kind=ConversionReview, got {}, Kind={}",
                text(&review["apiVersion"]),
                text(&review["kind"]),
            ));
        }
        let Some(response) = review.get_mut("response").filter(|found| found.is_object()) else {
            return Err("no response provided".to_owned());
        };
        if is_strict && response["uid"] != uid {
            return Err(format!(
                "expected response.uid={uid:?}, got {:?}",
                text(&response["uid"])
            ));
        }
        let [status, message] = ["status", "message"].map(|name| text(&response["result"][name]));
        match response["convertedObjects"].take() {
            _ if status != "Success" && !message.is_empty() => Err(message),
            _ if status != "Success" => Err(format!(
                "response.result.status was '{status}', not 'Success'"
            )),
            Value::Array(objects) => Ok(objects),
            _ => Ok(Vec::new()),
        }
    }

    /// Checks a converted object and gives it the original's metadata. Only labels and annotations may change.
    fn restore(&self, original: &Value, converted: &mut Value) -> Result<(), String> {
        for (what, member, expected) in [
            ("groupVersion", "apiVersion", &self.target.api_version()),
            ("kind", "kind", &self.target.kind),
        ] {
            let found = converted[member].as_str().unwrap_or_default();
            if found != expected {
                return Err(format!(
                    "invalid {what} (expected {expected}, received {found})"
                ));
            }
        }
        for (what, member) in [("name", "name"), ("namespace", "namespace"), ("UID", "uid")] {
            let [before, after] =
                [original, &*converted].map(|one| metadata::text(one, member).unwrap_or_default());
            if before != after {
                return Err(format!("must have the same {what}: {before} != {after}"));
            }
        }
        if is_deeper_than(converted, DEPTH_MAX) {
            return Err(format!("nested more than {DEPTH_MAX} levels deep"));
        }
        let changed = std::mem::replace(&mut converted["metadata"], original["metadata"].clone());
        for member in ["labels", "annotations"] {
            let entries = match &changed[member] {
                Value::Null => None,
                Value::Object(map) if map.values().all(Value::is_string) => {
                    Some(map.clone().into())
                }
                _ => return Err(format!("metadata.{member} must be a map of strings")),
            };
            metadata::set(converted, member, entries);
        }
        // An admission webhook can ask for an object that has no name yet.
        let mut errors = generic_metadata(converted, None, names::path_segment).into_iter();
        let error = errors.find(|error| error.field != "metadata.name");
        error.map_or(Ok(()), |error| Err(error.to_string()))
    }
}
