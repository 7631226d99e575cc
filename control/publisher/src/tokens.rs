//! The service-account tokens in pods' volumes. A node gets only the tokens that its own pods mount.

use fairlead_access::token::{Claims, TokenSpec, Tokens};
use fairlead_objects::{Object, ObjectName};
use fairlead_proto_node::TokenRequest;
use fairlead_writer::Writer;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use tonic::Status;

/// Issues a token that is bound to a pod of `node`.
pub(crate) async fn issue(
    writer: &Writer,
    tokens: &Tokens,
    node: &str,
    request: &TokenRequest,
) -> Result<String, Status> {
    let name = ObjectName::new(&request.namespace, &request.name);
    let pod = writer.get::<Pod>(&name);
    let pod = pod.map_err(|error| Status::internal(error.to_string()))?;
    // One response for all cases, so that a node learns nothing about the pods of others.
    let account = pod.as_ref().and_then(|pod| account(pod, node, request));
    let account = account.ok_or_else(|| {
        Status::permission_denied(format!("node {node} has no pod {name} with such a token"))
    })?;
    let spec = TokenSpec::of_pod(
        &request.name,
        &request.uid,
        &request.audience,
        request.expiration_seconds,
    );
    let (snapshot, now) = (writer.store().snapshot(), Timestamp::now());
    let claims = Claims::new(&snapshot, &request.namespace, account, spec, now)
        .map_err(|status| Status::failed_precondition(status.message))?;
    let token = tokens.sign(&claims).await;
    token.map_err(|status| Status::unavailable(status.message))
}

/// The pod's service account, if the pod is on `node` and mounts the requested token.
fn account<'a>(pod: &'a Pod, node: &str, request: &TokenRequest) -> Option<&'a str> {
    let spec = pod.spec.as_ref()?;
    let is_own = pod.uid() == request.uid && spec.node_name.as_deref() == Some(node);
    let account = spec.service_account_name.as_deref();
    account.filter(|_| is_own && mounts(spec, request))
}

fn mounts(spec: &PodSpec, request: &TokenRequest) -> bool {
    let volumes = spec.volumes.iter().flatten();
    volumes
        .filter_map(|volume| volume.projected.as_ref()?.sources.as_ref())
        .flatten()
        .filter_map(|source| source.service_account_token.as_ref())
        .any(|token| {
            token.audience.as_deref().unwrap_or_default() == request.audience
                && token.expiration_seconds == Some(request.expiration_seconds)
        })
}
