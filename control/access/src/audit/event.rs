//! What is known about a request, and its form as an `audit.k8s.io/v1` Event.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use fairlead_api::{decode, metadata};
use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Value, json};

use super::{Level, Stage, Verdict};
use crate::User;

/// An estimate of an event's memory without its bodies and headers.
const BASE_BYTES: usize = 1024;

/// One stage of one request.
#[derive(Clone, Default)]
pub struct Event {
    /// What the policy says about the request.
    pub verdict: Verdict,
    /// The response's `Audit-Id`.
    pub id: String,
    /// The stage that the request has reached.
    pub stage: Stage,
    /// Path and query.
    pub uri: String,
    /// As authorization sees it.
    pub verb: String,
    /// `None` if the credentials were not accepted.
    pub user: Option<Arc<User>>,
    /// The user that the sender acts as.
    pub impersonated_user: Option<Arc<User>>,
    /// The addresses that proxies have named, then that of the connection.
    pub source_ips: Vec<String>,
    /// The header `User-Agent`.
    pub user_agent: String,
    /// `None` for a path that names no resource.
    pub object: Option<ObjectReference>,
    /// The response's status code, once there is one.
    pub code: Option<u16>,
    /// It is recorded from the level `Request` on. Below, it only supplies a new object's name.
    pub request_body: Option<Body>,
    /// It is recorded at the level `RequestResponse`. Below, it only supplies a refusal's reason.
    pub response_body: Option<Body>,
    /// When the request arrived.
    pub received_at: Timestamp,
    /// When it reached the stage.
    pub stage_at: Timestamp,
    /// The remarks of authorization and admission.
    pub annotations: BTreeMap<String, String>,
}

/// The objects that a request's path names. Empty members are left out.
#[derive(Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ObjectReference {
    /// `pods`.
    pub resource: String,
    /// Empty for the whole cluster.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// Empty for a collection.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Empty for the core group.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub api_group: String,
    /// `v1`.
    pub api_version: String,
    /// `log`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subresource: String,
}

/// A body as it was sent.
#[derive(Clone)]
pub struct Body {
    /// The header `Content-Type`.
    pub media_type: String,
    /// The pieces of the body.
    pub chunks: Vec<Bytes>,
}

impl Body {
    /// Its length.
    pub fn size_bytes(&self) -> usize {
        self.chunks.iter().map(Bytes::len).sum()
    }

    /// `None` for a body that is no document of the API.
    fn decode(&self, omit_managed_fields: bool) -> Option<Value> {
        let bytes = self.chunks.concat();
        let mut value = if self.media_type.contains("protobuf") {
            (decode::weight::of_protobuf(&bytes) <= decode::weight::BYTES_MAX).then_some(())?;
            decode::protobuf(&bytes).ok()?
        } else if self.media_type.contains("yaml") {
            (decode::weight::of_yaml(&bytes) <= decode::weight::BYTES_MAX).then_some(())?;
            decode::yaml_value(&bytes).ok()?
        } else {
            serde_json::from_slice(&bytes).ok()?
        };
        if omit_managed_fields {
            let items = value.get_mut("items").and_then(Value::as_array_mut);
            items.into_iter().flatten().for_each(remove_managed_fields);
            remove_managed_fields(&mut value);
        }
        Some(value)
    }
}

impl Event {
    pub(super) fn size_bytes(&self) -> usize {
        let bodies = self.request_body.iter().chain(&self.response_body);
        BASE_BYTES + self.uri.len() + bodies.map(Body::size_bytes).sum::<usize>()
    }

    pub(super) fn into_line(mut self) -> Vec<u8> {
        let level = self.verdict.level;
        let decode = |body: Option<Body>| body?.decode(self.verdict.omit_managed_fields);
        let (request, response) = (decode(self.request_body), decode(self.response_body));
        if let Some(object) = &mut self.object
            && object.name.is_empty()
            && self.verb == "create"
        {
            let mut bodies = response.iter().chain(&request);
            let name = bodies.find_map(|body| metadata::text(body, "name"));
            object.name = name.unwrap_or_default().to_owned();
        }
        let status = self.code.map(|code| match &response {
            Some(status) if code >= 400 && status["kind"] == "Status" => {
                let members = status.as_object().into_iter().flatten();
                let own = members.filter(|(key, _)| !matches!(key.as_str(), "kind" | "apiVersion"));
                own.map(|(key, value)| (key, value.clone())).collect()
            }
            _ => json!({"metadata": {}, "code": code}),
        });
        let mut event = json!({
            "kind": "Event",
            "apiVersion": "audit.k8s.io/v1",
            "level": level,
            "auditID": self.id,
            "stage": self.stage,
            "requestURI": self.uri,
            "verb": self.verb,
            "user": self.user.map_or_else(|| json!({}), |user| json!(user)),
            "impersonatedUser": self.impersonated_user,
            "sourceIPs": self.source_ips,
            "userAgent": Some(self.user_agent).filter(|agent| !agent.is_empty()),
            "objectRef": self.object,
            "responseStatus": status,
            "requestObject": request.filter(|_| level >= Level::Request),
            "responseObject": response.filter(|_| level >= Level::RequestResponse),
            "requestReceivedTimestamp": format!("{:.6}", self.received_at),
            "stageTimestamp": format!("{:.6}", self.stage_at),
            "annotations": Some(self.annotations).filter(|all| !all.is_empty()),
        });
        if let Some(members) = event.as_object_mut() {
            members.retain(|_, value| !value.is_null());
        }
        format!("{event}\n").into_bytes()
    }
}

fn remove_managed_fields(object: &mut Value) {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.shift_remove("managedFields");
    }
}
