//! Traces a packet of one of the namespace's pods. The member chooses its VPC and its frame, which would otherwise
//! let the client speak as any pod.

use std::net::{IpAddr, SocketAddr};

use fairlead_api::{metadata, status::Status};
use fairlead_store::Key;
use fairlead_views::{query, trace::Trace};

use super::{Node, own};
use crate::{api::Api, response};

/// Where a pod is connected.
struct Location {
    node: String,
    vni: u32,
}

/// The trace on `node`, which has the sender or the receiver.
pub(super) async fn follow(
    node: Node<'_>,
    namespace: &str,
    packet: query::Trace,
) -> Result<Trace, Status> {
    let api = node.api;
    let sender = locate(api, namespace, packet.from.as_deref()).await?;
    let sender = sender.ok_or_else(|| {
        let why =
            format!("from: no pod of the namespace {namespace} has this address; use --from-pod");
        Status::bad_request(why)
    })?;
    let receiver = locate(api, namespace, packet.to.as_deref()).await?;
    let sent = query::Trace {
        vpc: Some(sender.vni.to_string()),
        pod: query::yes(),
        frame: None,
        interface: None,
        vlan: None,
        ..packet
    };
    let name = &sender.node;
    let first = Node { api, name }.ask(&sent).await?;
    let frame = first
        .run
        .programs
        .last()
        .map(|last| last.frame.bytes.clone());
    match (receiver, frame) {
        (None, _) if *name == node.name => Ok(own::leaving_trace(namespace, first)),
        (Some(_), _) if *name == node.name => Ok(first),
        (Some(receiver), Some(frame)) if receiver.node == node.name => {
            let arriving = query::Trace {
                pod: None,
                frame: Some(frame),
                ..sent
            };
            node.ask(&arriving).await
        }
        _ => Err(Status::bad_request(format!(
            "neither end of the packet is a pod of the namespace {namespace} on node {}",
            node.name
        ))),
    }
}

/// Finds the namespace's pod at `ADDRESS` or `ADDRESS:PORT`. Its node must agree, because the status of a pod
/// outlasts its address.
async fn locate(api: &Api, namespace: &str, end: Option<&str>) -> Result<Option<Location>, Status> {
    let end = end.unwrap_or_default();
    let with_port = end.parse::<SocketAddr>().map(|socket| socket.ip());
    let Ok(address) = with_port.or_else(|_| end.trim_matches(['[', ']']).parse::<IpAddr>()) else {
        return Ok(None);
    };
    let Some((pod, node)) = holder(api, namespace, address) else {
        return Ok(None);
    };
    let name = &node;
    let endpoints = Node { api, name }.ask(&query::Endpoints {}).await?;
    let mut endpoints = endpoints.into_iter();
    let own = endpoints.find(|it| it.address == address && it.name.as_ref() == Some(&pod));
    Ok(own.map(|own| Location { node, vni: own.vpc }))
}

/// The `NAMESPACE/NAME` and the node of the pod whose status has the address.
fn holder(api: &Api, namespace: &str, address: IpAddr) -> Option<(String, String)> {
    let snapshot = api.store.snapshot();
    let entries = snapshot.range(&Key::prefix("", "pods", Some(namespace)), None);
    let address = address.to_string();
    let mut pods = entries.filter_map(|entry| response::decode(&entry.value).ok());
    let pod = pods.find(|pod| {
        let status = &pod["status"];
        let mut addresses = status["podIPs"].as_array().into_iter().flatten();
        !matches!(status["phase"].as_str(), Some("Succeeded" | "Failed"))
            && addresses.any(|one| one["ip"] == address.as_str())
    })?;
    let node = pod["spec"]["nodeName"].as_str()?.to_owned();
    Some((format!("{namespace}/{}", metadata::name(&pod)), node))
}
