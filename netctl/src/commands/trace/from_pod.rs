//! `netctl trace --from-pod`: traces a pod's packet on its own node, then on the receiving node.

use anyhow::{Context, bail};
use fairlead_views::{
    LOCAL_NODE,
    network::Endpoint,
    query,
    services::{BackendState, Service},
    trace::{Line, Trace, Verdict},
};

use crate::{names::endpoint, objects, source::Source};

/// A pod that has an address.
struct Pod {
    /// NAMESPACE/NAME.
    name: String,
    /// At most one address per family.
    addresses: Vec<String>,
    node: String,
    /// `None` if the pod uses the host network.
    vpc: Option<Vpc>,
}

/// A pod's VPC.
#[derive(Debug, PartialEq, Eq)]
struct Vpc {
    vni: u32,
    name: String,
}

/// The resolved destination of the packet.
struct Receiver {
    /// The destination in the packet's headers: ADDRESS:PORT.
    at: String,
    /// The receiver's node, if it is known.
    node: Option<String>,
    /// The VPC in which the packet arrives.
    vni: u32,
    /// An additional line that explains the choice of the receiver.
    remark: Option<Line>,
}

/// Returns the trace of each node on the path, in order. `to` is ADDRESS:PORT, or
/// NAMESPACE/NAME:PORT of a Service or a pod. `packet` holds the remaining parameters.
pub(crate) async fn trace(
    source: &Source,
    from: &str,
    to: &str,
    mut packet: query::Trace,
) -> anyhow::Result<Vec<Trace>> {
    let from = &source.qualified(from);
    let sender = pod(source, from).await?;
    let sender = sender.with_context(|| format!("there is no pod {from}"))?;
    let Some(vpc) = &sender.vpc else {
        bail!("pod {from} has its node's network: its packets meet no program of a pod's");
    };
    let receiver = receiver(source, &sender, vpc, to).await?;
    let source_port = 40_000;
    packet.from = Some(endpoint(sender.address_for(&receiver.at)?, source_port));
    packet.to = Some(receiver.at);
    let sent = query::Trace {
        vpc: Some(vpc.vni.to_string()),
        pod: query::yes(),
        ..packet.clone()
    };
    let mut first = source.ask(&sender.node, &sent).await?;
    first.run.explanation.splice(0..0, receiver.remark);
    let next = match (first.run.programs.last(), receiver.node) {
        (Some(last), Some(node)) if last.verdict == Verdict::Redirect && node != sender.node => {
            packet.vpc = Some(receiver.vni.to_string());
            packet.frame = Some(last.frame.bytes.clone());
            Some(source.ask(&node, &packet).await?)
        }
        _ => None,
    };
    Ok([Some(first), next].into_iter().flatten().collect())
}

impl Pod {
    /// The pod's address in the IP family of `at`.
    fn address_for(&self, at: &str) -> anyhow::Result<&str> {
        let is_v6 = |text: &str| text.matches(':').count() > 1;
        let mut own = self.addresses.iter();
        let found = own.find(|address| is_v6(address) == is_v6(at));
        let family = if is_v6(at) { "IPv6" } else { "IPv4" };
        let found = found.with_context(|| {
            let name = &self.name;
            format!("pod {name} has no {family} address: it sends nothing to {at}")
        });
        found.map(String::as_str)
    }
}

/// Looks up the pod NAMESPACE/NAME and its VPC.
async fn pod(source: &Source, name: &str) -> anyhow::Result<Option<Pod>> {
    let Some(pod) = source.object::<objects::Pod>("pods", name).await? else {
        return Ok(None);
    };
    let addresses: Vec<String> = pod.status.pod_ips.into_iter().map(|one| one.ip).collect();
    if addresses.is_empty() {
        bail!("pod {name} has no address yet");
    }
    let name = name.to_owned();
    let node = pod.spec.node_name;
    let vpc = if pod.spec.host_network {
        None
    } else {
        let endpoints = source.ask(&node, &query::Endpoints {}).await?;
        let vpc = vpc_of(&endpoints, &name);
        Some(vpc.with_context(|| format!("node {node} has not connected pod {name} yet"))?)
    };
    Ok(Some(Pod {
        name,
        addresses,
        node,
        vpc,
    }))
}

/// Finds a pod's VPC among the endpoints of its node.
fn vpc_of(endpoints: &[Endpoint], pod: &str) -> Option<Vpc> {
    let mut endpoints = endpoints.iter();
    let endpoint = endpoints.find(|endpoint| endpoint.name.as_deref() == Some(pod))?;
    Some(Vpc {
        vni: endpoint.vpc,
        name: endpoint.vpc_name.clone(),
    })
}

/// Resolves `to` for a sender in `vpc`.
async fn receiver(source: &Source, sender: &Pod, vpc: &Vpc, to: &str) -> anyhow::Result<Receiver> {
    if to.parse::<std::net::SocketAddr>().is_ok() {
        return Ok(Receiver {
            at: to.to_owned(),
            node: None,
            vni: vpc.vni,
            remark: None,
        });
    }
    let split = to.rsplit_once(':');
    let (name, port) =
        split.with_context(|| format!("{to:?} has no port: give NAMESPACE/NAME:PORT"))?;
    let name = &source.qualified(name);
    let number: u16 = port
        .parse()
        .with_context(|| format!("{port:?} is no port's number"))?;
    if let Some(service) = source.object("services", name).await? {
        return backend(source, sender, vpc, name, &service, number).await;
    }
    let pod = pod(source, name).await?;
    let pod = pod.with_context(|| format!("there is no Service and no pod {name}"))?;
    let mut addresses = pod.addresses.iter();
    let common = addresses.find(|address| sender.address_for(address).is_ok());
    let other = pod.vpc.as_ref().filter(|other| *other != vpc);
    let remark = other.map(|other| {
        let text = format!(
            "{name} is in VPC {}, {} in {}: unless the two are peered, its address is nobody's there, or another's",
            other.name, sender.name, vpc.name
        );
        Line::new("receiver", text)
    });
    Ok(Receiver {
        at: endpoint(common.unwrap_or(&pod.addresses[0]), number),
        node: Some(pod.node),
        vni: other.unwrap_or(vpc).vni,
        remark,
    })
}

/// Picks a backend as connect(2) would. The socket is translated, so no packet carries the
/// ClusterIP.
async fn backend(
    source: &Source,
    sender: &Pod,
    vpc: &Vpc,
    name: &str,
    service: &objects::Service,
    port: u16,
) -> anyhow::Result<Receiver> {
    if !service.spec.ports.iter().any(|one| one.port == port) {
        bail!("Service {name} has no port {port}");
    }
    let query = query::Services {
        service: Some(name.to_owned()),
        connections: None,
    };
    let services = source.ask(&sender.node, &query).await?;
    let cluster_ips = service.spec.cluster_ips.iter();
    let mut found = cluster_ips
        .filter(|address| sender.address_for(address).is_ok())
        .filter_map(|address| {
            let found = answering(&services, vpc.vni, address, port)?;
            Some((address, found))
        });
    let Some((cluster_ip, answering)) = found.next() else {
        bail!(
            "Service {name} has no ClusterIP in VPC {}, where pod {} is",
            vpc.name,
            sender.name
        );
    };
    let taking: Vec<_> = answering
        .backends
        .iter()
        .filter(|one| one.state == BackendState::Active)
        .collect();
    let Some(chosen) = taking.first() else {
        bail!("Service {name} has no backend: connect(2) fails with \"connection refused\"");
    };
    let at = endpoint(chosen.address, chosen.port);
    let text = format!(
        "connect(2) to {}, {name}'s, gives the socket one of {} backends; here {} ({at})",
        endpoint(cluster_ip, port),
        taking.len(),
        chosen.name.as_deref().unwrap_or("?"),
    );
    let node = match chosen.path.as_ref().and_then(|path| path.node.as_deref()) {
        Some(LOCAL_NODE) => Some(sender.node.clone()),
        node => node.map(str::to_owned),
    };
    Ok(Receiver {
        at,
        node,
        vni: vpc.vni,
        remark: Some(Line::new("socket", text)),
    })
}

/// Finds the service behind a ClusterIP in a VPC. The maps hold one service per port and family.
fn answering<'a>(
    services: &'a [Service],
    vni: u32,
    cluster_ip: &str,
    port: u16,
) -> Option<&'a Service> {
    services.iter().find(|service| {
        service.frontends.iter().any(|frontend| {
            frontend.vpc == vni && frontend.address == cluster_ip && frontend.port == port
        })
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::examples::reply;

    /// A pod in the VPC `shop`.
    fn tenant(addresses: &[&str]) -> Pod {
        Pod {
            name: "shop/web".to_owned(),
            addresses: addresses.iter().map(|one| (*one).to_owned()).collect(),
            node: "node-1".to_owned(),
            vpc: Some(Vpc {
                vni: 7,
                name: "shop".to_owned(),
            }),
        }
    }

    #[test]
    fn pod_sends_by_its_address_of_the_receivers_family() {
        let both = tenant(&["10.0.1.65", "fd00::65"]);
        for (to, expected) in [
            ("10.0.1.1:80", "10.0.1.65"),
            ("10.0.1.1", "10.0.1.65"),
            ("[fd00::1]:80", "fd00::65"),
            ("fd00::1", "fd00::65"),
        ] {
            assert_eq!(both.address_for(to).unwrap(), expected, "{to}");
        }
        let one = tenant(&["10.0.1.65"]);
        let error = one.address_for("[fd00::1]:80");
        assert_eq!(
            error.unwrap_err().to_string(),
            "pod shop/web has no IPv6 address: it sends nothing to [fd00::1]:80"
        );
    }

    #[test]
    fn pods_of_two_tenants_with_one_address_are_told_apart_by_their_names() {
        let endpoint = |name: &str, vni: u32, vpc: &str| json!({"name": name, "vpc": vni, "vpcName": vpc, "address": "10.0.1.65"});
        let endpoints = json!([
            endpoint("bank/web", 3, "bank"),
            endpoint("shop/web", 7, "shop")
        ]);
        let endpoints = reply::<query::Endpoints>(endpoints).body;
        assert_eq!(vpc_of(&endpoints, "shop/web"), tenant(&[]).vpc);
        assert_eq!(vpc_of(&endpoints, "shop/other"), None);
    }

    #[test]
    fn only_backends_of_the_clusterips_family_answer_and_only_in_its_vpc() {
        let service = |id: u32, address: &str| {
            let frontend = json!({"vpc": 7, "address": address, "port": 80});
            json!({"id": id, "frontends": [frontend]})
        };
        let services = json!([service(1, "10.96.0.5"), service(2, "fd00:b::5")]);
        let services = reply::<query::Services>(services).body;
        let found = |vni, address, port| {
            answering(&services, vni, address, port).map(|service| service.spec.id)
        };
        assert_eq!(found(7, "10.96.0.5", 80), Some(1));
        assert_eq!(found(7, "fd00:b::5", 80), Some(2));
        assert_eq!(found(7, "10.96.0.5", 81), None);
        assert_eq!(found(0, "10.96.0.5", 80), None, "another VPC");
    }
}
