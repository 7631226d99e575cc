//! `nodes/proxy`. The control plane never dials a node, so the leader answers what it knows itself, and asks the agent
//! for the rest.

use fairlead_api::{NodeName, kinds::POD, status::Status};
use fairlead_registry::Subject;
use fairlead_store::Key;
use fairlead_views::usage::{NODE_LOG, NodeLogRequest, PAGE, Page, PageRequest};
use http::{HeaderValue, Method, StatusCode, header};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use crate::{
    api::Api,
    nodes::relay,
    query::Query,
    response::{self, Response},
};

/// Answers for `path` on a node.
pub(super) async fn respond(
    api: &Api,
    node: &Subject<'_>,
    method: &Method,
    path: &str,
    query: &Query,
) -> Result<Response, Status> {
    let snapshot = api.latest().await?;
    snapshot.get(&node.key()).ok_or_else(|| node.not_found())?;
    if !matches!(*method, Method::GET | Method::HEAD) {
        return Err(Status::method_not_allowed());
    }
    if let Some(request) = NodeLogRequest::of(&percent_decode_str(path).decode_utf8_lossy()) {
        api.require_leader()?;
        let stream = api
            .nodes
            .open(&NodeName::new(node.name), NODE_LOG, json!(request))
            .await?;
        let relayed = relay(request.media_type(), stream, api.stopping.clone()).await;
        let mut page = relayed.map_err(|Status { message, .. }| Status {
            message,
            ..Status::unknown_path()
        })?;
        // The node writes a folder's HTML. Behind `kubectl proxy`, its scripts would have the visitor's rights.
        let policy = HeaderValue::from_static("sandbox; default-src 'none'");
        let headers = page.headers_mut();
        headers.insert(header::CONTENT_SECURITY_POLICY, policy);
        return Ok(page);
    }
    match path.trim_matches('/') {
        "healthz" => {
            api.require_leader()?;
            let nodes = api.nodes.status().await;
            if !nodes
                .iter()
                .any(|one| one.node == node.name && one.connected)
            {
                return Err(Status::unavailable(format!(
                    "node {} is not connected",
                    node.name
                )));
            }
            Ok(response::text(StatusCode::OK, "ok"))
        }
        "pods" => {
            let pods = snapshot
                .range(&Key::prefix(&POD.group, &POD.plural, None), None)
                .filter(|pod| {
                    pod.index
                        .fields
                        .get("spec.nodeName")
                        .is_some_and(|name| name == node.name)
                })
                .map(|pod| response::decode(&pod.value))
                .collect::<Result<Vec<Value>, _>>()?;
            let list =
                json!({"kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": pods});
            Ok(response::json_value(StatusCode::OK, &list))
        }
        other => {
            let found = Page::PATHS.into_iter().find(|(_, path)| *path == other);
            let (page, _) = found.ok_or_else(|| Status {
                message: format!(
                    "/{other} is not served: a node's proxy has /healthz, /pods, /logs/, /{}",
                    Page::PATHS.map(|(_, path)| path).join(", /")
                ),
                ..Status::unknown_path()
            })?;
            api.require_leader()?;
            let [namespace, pod] =
                ["namespace", "pod"].map(|key| query.get(key).map(str::to_owned));
            let request = json!(PageRequest {
                page,
                namespace,
                pod
            });
            let stream = api
                .nodes
                .open(&NodeName::new(node.name), PAGE, request)
                .await?;
            let media = if page.is_json() {
                "application/json"
            } else {
                fairlead_metrics::CONTENT_TYPE
            };
            relay(media, stream, api.stopping.clone()).await
        }
    }
}
