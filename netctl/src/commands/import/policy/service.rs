//! A Service as a peer.

use anyhow::{Context, Result, bail};
use fairlead_api::{
    cluster_dns,
    json::list,
    names,
    traffic_policy::{Backends, Protocol, Served},
};
use serde_json::Value;

use super::{Peer, Port, port_text};
use crate::commands::import::{
    input::Input,
    objects::{group_of, of_kind},
};

/// The Services of the input, each with its namespace.
pub(in crate::commands::import) fn all(input: Input<'_>) -> impl Iterator<Item = (&str, &Value)> {
    let services = of_kind(input.all, "Service").filter(|it| group_of(it).is_empty());
    services.map(move |it| (input.namespace_of(it), it))
}

/// The backends of a Service. Without `has_all_ports`, an egress rule without ports matches them at the Service's.
pub(in crate::commands::import) fn peer(
    namespace: &str,
    name: &str,
    has_all_ports: bool,
) -> Result<Peer> {
    let of = match (namespace, name) {
        (cluster_dns::SERVICE_NAMESPACE, cluster_dns::SERVICE_NAME) => return Ok(Peer::ClusterDns),
        ("default", "kubernetes") => Served::Api,
        _ if [namespace, name]
            .iter()
            .any(|it| names::dns_1123_label(it).is_some()) =>
        {
            bail!("{namespace}/{name} is no valid name of a Service")
        }
        _ => Served::Service {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        },
    };
    Ok(Peer::Backends(Backends { of, has_all_ports }))
}

/// The ports that restrict a rule for `peer` to the Service's own ports of one protocol. An empty list leaves them all to it.
pub(in crate::commands::import) fn ports(
    input: Input<'_>,
    peer: &Peer,
    protocol: Protocol,
) -> Result<Vec<Port>> {
    let (namespace, name) = match peer {
        Peer::Backends(Backends { of, .. }) => match of {
            Served::Service { namespace, name } => (namespace, name),
            Served::Api if protocol == Protocol::Tcp => return Ok(Vec::new()),
            Served::Api => bail!("has no port of the rule's protocol"),
        },
        _ => return Ok(vec![Port::all(protocol)]),
    };
    let found = all(input).find(|(own, it)| own == namespace && it["metadata"]["name"] == *name);
    let (_, service) = found.with_context(|| {
        format!("add the Service {namespace}/{name} to the input, or remove the rule's protocol")
    })?;
    let all = list(service, "/spec/ports");
    let fits =
        |it: &&Value| Protocol::parse(it["protocol"].as_str().unwrap_or("TCP")) == Some(protocol);
    let fitting = Vec::from_iter(all.iter().filter(fits));
    let target = |port: &Value| {
        let number = port.get("targetPort").unwrap_or(&port["port"]);
        Port::parse(protocol, &port_text(number))
    };
    match fitting.len() {
        0 => bail!("has no port of the rule's protocol"),
        count if count == all.len() => Ok(Vec::new()),
        _ => fitting.into_iter().map(target).collect(),
    }
}
