//! Chooses the node that announces each VIP. A VIP has one holder at a time, which stays while it lives and has a
//! carrier in the VIP's segment.
//!
//! The holder is stored in a Lease in `kube-system`, so it survives a change of leader and users can see it
//! (`kubectl -n kube-system get leases`). Editing the holder there moves the VIP. The nodes' announcements are
//! compiled only from these Leases.

mod plan;
mod reach;
mod segments;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use fairlead_api::{
    Revision,
    announcement::{LEASE_ADDRESS, LEASE_LABEL, LEASE_SERVICE},
    balancing::{Balancing, LOAD_BALANCER_CLASS},
    kinds,
};
use fairlead_objects::{About, Cache, Object, ObjectName};
use fairlead_proto_node::{self as node, BackendState};
use fairlead_writer::{EventType, Grace, Recorder, WriteError, Writer};
use futures::future::join_all;
use jiff::Timestamp;
use k8s_openapi::{
    api::{
        coordination::v1::{Lease, LeaseSpec},
        core::v1::{Node, Service},
    },
    apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta},
};
use tracing::{info, warn};

use self::plan::plan;
pub(crate) use self::{
    plan::{Move, Vip},
    segments::{Reaches, Segments},
};
use crate::{addresses::is_usable, balancing::has_other_proxy, liveness::NodeLiveness};

const NAMESPACE: &str = "kube-system";
/// Upstream's way to keep load balancers away from a node.
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// How many Leases are written at a time; the store gathers them into few commits.
const WRITES_MAX: usize = 32;

/// The VIPs of a Service that nodes announce: its addresses from pools, and its external IPs if it asks for that.
/// `ports` are the Service's compiled ports.
pub(crate) fn vips<'a>(
    service: &Service,
    ports: impl Iterator<Item = &'a node::Service> + Clone,
) -> Vec<(IpAddr, Vip)> {
    addresses(service)
        .into_iter()
        .filter(is_usable)
        .map(|address| {
            // A node without a backend of its own would drop what it attracts, unless it holds that.
            let of_family = ports.clone().filter(|port| is_at(port, address));
            let holds = |port: &node::Service| port.sleep.as_ref().is_some_and(|it| it.holds);
            let is_local = of_family
                .clone()
                .any(|port| port.external_local && !holds(port));
            let nodes = of_family
                .flat_map(|port| &port.backends)
                .filter(|backend| backend.state() == BackendState::Active)
                .map(|backend| backend.node.clone())
                .filter(|node| !node.is_empty());
            let vip = Vip {
                services: [service.object_name()].into(),
                only_on: is_local.then(|| nodes.collect()),
            };
            (address, vip)
        })
        .collect()
}

/// The VIPs of all Services. A shared VIP appears once.
pub(crate) fn together<'a>(all: impl Iterator<Item = &'a (IpAddr, Vip)>) -> BTreeMap<IpAddr, Vip> {
    let mut vips: BTreeMap<IpAddr, Vip> = BTreeMap::new();
    for (address, vip) in all {
        match vips.get_mut(address) {
            Some(known) => known.share_with(vip),
            None => drop(vips.insert(*address, vip.clone())),
        }
    }
    vips
}

/// Whether a port has a frontend at `address`.
pub(crate) fn is_at(port: &node::Service, address: IpAddr) -> bool {
    let octets = fairlead_proto::octets(address);
    port.frontends
        .iter()
        .any(|frontend| frontend.address == octets)
}

fn addresses(service: &Service) -> BTreeSet<IpAddr> {
    let Some(spec) = service.spec.as_ref().filter(|_| !has_other_proxy(service)) else {
        return BTreeSet::new();
    };
    let mut addresses = BTreeSet::new();
    let is_ours = spec
        .load_balancer_class
        .as_deref()
        .is_none_or(|class| class == LOAD_BALANCER_CLASS);
    if spec.type_.as_deref() == Some("LoadBalancer") && is_ours {
        let status = service.status.as_ref();
        let balancer = status.and_then(|status| status.load_balancer.as_ref());
        let ingress = balancer.and_then(|balancer| balancer.ingress.as_deref());
        let points = ingress.unwrap_or_default().iter();
        addresses.extend(points.filter_map(|point| point.ip.as_ref()?.parse::<IpAddr>().ok()));
    }
    let (asked, _) = Balancing::of_service(service.metadata.annotations.as_ref());
    if asked.announces_external_ips && spec.type_.as_deref() != Some("ExternalName") {
        let external = spec.external_ips.iter().flatten();
        addresses.extend(external.filter_map(|address| address.parse::<IpAddr>().ok()));
    }
    addresses
}

/// Whether a node may answer for VIPs at all.
pub(crate) fn may_announce(node: &Node) -> bool {
    let labels = node.metadata.labels.as_ref();
    !node.is_terminating() && !labels.is_some_and(|labels| labels.contains_key(EXCLUDED))
}

/// The holder of each VIP, as the Leases say.
pub(crate) fn holders(cache: &Cache) -> BTreeMap<IpAddr, String> {
    cache
        .leases
        .in_namespace(NAMESPACE)
        .filter_map(|lease| holder(lease))
        .collect()
}

/// Whether a Lease is about a VIP.
pub(crate) fn is_announcement(lease: &Lease) -> bool {
    let labels = lease.metadata.labels.as_ref();
    lease.metadata.namespace.as_deref() == Some(NAMESPACE)
        && labels.is_some_and(|labels| labels.contains_key(LEASE_LABEL))
}

fn holder(lease: &Lease) -> Option<(IpAddr, String)> {
    if !is_announcement(lease) {
        return None;
    }
    let address = lease.metadata.annotations.as_ref()?.get(LEASE_ADDRESS)?;
    let holder = lease.spec.as_ref()?.holder_identity.clone()?;
    Some((address.parse().ok()?, holder))
}

/// The announcements for the nodes: the holder of each VIP, if both still exist and it reaches the VIP's segment.
pub(crate) fn announcements(
    cache: &Cache,
    vips: &BTreeMap<IpAddr, Vip>,
    reaches: &Reaches,
) -> BTreeMap<bytes::Bytes, node::Announcement> {
    holders(cache)
        .into_iter()
        .filter(|(address, node)| {
            vips.contains_key(address) && cache.nodes.get(&ObjectName::cluster(node)).is_some()
        })
        .filter_map(|(address, node)| {
            let uplinks = match reaches.get(&address) {
                Some(reach) => reach.uplinks_of(&node)?.to_vec(),
                None => Vec::new(),
            };
            let announcement = node::Announcement {
                address: fairlead_proto::octets(address),
                node,
                uplinks,
            };
            Some((announcement.address.clone(), announcement))
        })
        .collect()
}

/// Writes who holds what.
pub(crate) struct Announcer {
    writer: Writer,
    recorder: Recorder,
}

impl Announcer {
    pub(crate) fn new(writer: Writer, recorder: &Recorder) -> Self {
        Self {
            writer,
            recorder: recorder.speaking_as("address-announcer", None),
        }
    }

    /// Moves the VIPs that need another holder. Returns the newest write, and whether a write failed and needs a
    /// retry.
    pub(crate) async fn reconcile(
        &self,
        cache: &Cache,
        vips: &BTreeMap<IpAddr, Vip>,
        reaches: &Reaches,
        nodes: &BTreeMap<String, NodeLiveness>,
    ) -> (Option<Revision>, bool) {
        let mut moves = plan(vips, reaches, nodes, &holders(cache));
        moves.extend(renamed(cache, vips, &moves));
        let (mut newest, mut has_failed) = (None, false);
        for moves in moves.chunks(WRITES_MAX) {
            let written = join_all(moves.iter().map(|one| self.write(one, vips))).await;
            for (one, written) in moves.iter().zip(written) {
                match written {
                    Ok(revision) => {
                        newest = newest.max(revision);
                        if one.from != one.to {
                            self.tell(cache, vips, one).await;
                        }
                    }
                    Err(cause) => {
                        has_failed = true;
                        warn!(
                            address = %one.address,
                            error = &cause as &dyn std::error::Error,
                            "announcement not moved; trying again"
                        );
                    }
                }
            }
        }
        (newest, has_failed)
    }

    async fn write(
        &self,
        one: &Move,
        vips: &BTreeMap<IpAddr, Vip>,
    ) -> Result<Option<Revision>, WriteError> {
        let name = ObjectName::new(NAMESPACE, lease_name(one.address));
        let Some(holder) = &one.to else {
            let deleted = self
                .writer
                .delete(&kinds::LEASE, &name, None, Grace::Immediate)
                .await;
            return match deleted {
                Err(WriteError::Missing(_)) => Ok(None),
                other => other,
            };
        };
        let now = MicroTime(Timestamp::now());
        let moved = |lease: &mut Lease| {
            // Take over a foreign Lease of that name.
            let fresh = lease_of(one.address, vips, holder, &now);
            let metadata = &mut lease.metadata;
            metadata
                .labels
                .get_or_insert_default()
                .extend(fresh.metadata.labels.unwrap_or_default());
            metadata
                .annotations
                .get_or_insert_default()
                .extend(fresh.metadata.annotations.unwrap_or_default());
            let spec = lease.spec.get_or_insert_default();
            if spec.holder_identity.as_ref() != Some(holder) {
                spec.lease_transitions = Some(spec.lease_transitions.unwrap_or(0) + 1);
                spec.acquire_time = None;
            }
            spec.acquire_time.get_or_insert_with(|| now.clone());
            spec.holder_identity = Some(holder.clone());
            spec.renew_time = Some(now.clone());
        };
        match self.writer.update::<Lease>(&name, None, moved).await {
            Err(WriteError::Missing(_)) => {
                let lease = lease_of(one.address, vips, holder, &now);
                let created = self.writer.create(lease).await?;
                Ok(Some(created.revision))
            }
            other => other,
        }
    }

    async fn tell(&self, cache: &Cache, vips: &BTreeMap<IpAddr, Vip>, one: &Move) {
        let Move {
            address, from, to, ..
        } = one;
        info!(%address, from, to, "announcement moved");
        let Some(to) = to else {
            return;
        };
        let (reason, message) = match from {
            None => ("AddressAnnounced", format!("{to} answers for {address}")),
            Some(from) => (
                "AddressMoved",
                format!("{to} answers for {address} instead of {from}, {}", one.why),
            ),
        };
        let names = vips.get(address).into_iter().flat_map(|vip| &vip.services);
        for service in names.filter_map(|name| cache.services.get(name)) {
            let about = About::object(&**service);
            self.recorder
                .record(&about, EventType::Normal, reason, message.clone())
                .await;
        }
    }
}

/// Updates for Leases that keep their holder, but name other Services than those that now have the address.
fn renamed(cache: &Cache, vips: &BTreeMap<IpAddr, Vip>, moves: &[Move]) -> Vec<Move> {
    let leases = cache.leases.in_namespace(NAMESPACE);
    let outdated = leases.filter_map(|lease| {
        let (address, holder) = holder(lease)?;
        let named = lease.metadata.annotations.as_ref()?.get(LEASE_SERVICE);
        let is_moved = moves.iter().any(|one| one.address == address);
        let is_same = named == Some(&vips.get(&address)?.names());
        (!is_moved && !is_same).then(|| Move {
            address,
            from: Some(holder.clone()),
            to: Some(holder),
            why: "",
        })
    });
    outdated.collect()
}

/// `vip-198.18.100.1`, `vip-2001-db8--1`: a name that every address fits.
fn lease_name(address: IpAddr) -> String {
    let text = address.to_string().replace(':', "-");
    // A name must not end in a hyphen. `2001:db8::` can also be written `2001:db8::0`.
    let end = if text.ends_with('-') { "0" } else { "" };
    format!("vip-{text}{end}")
}

fn lease_of(address: IpAddr, vips: &BTreeMap<IpAddr, Vip>, holder: &str, now: &MicroTime) -> Lease {
    let service = vips.get(&address).map(Vip::names);
    let annotations = [
        Some((LEASE_ADDRESS.to_owned(), address.to_string())),
        service.map(|service| (LEASE_SERVICE.to_owned(), service)),
    ];
    Lease {
        metadata: ObjectMeta {
            name: Some(lease_name(address)),
            namespace: Some(NAMESPACE.to_owned()),
            labels: Some([(LEASE_LABEL.to_owned(), String::new())].into()),
            annotations: Some(annotations.into_iter().flatten().collect()),
            ..ObjectMeta::default()
        },
        spec: Some(LeaseSpec {
            holder_identity: Some(holder.to_owned()),
            acquire_time: Some(now.clone()),
            renew_time: Some(now.clone()),
            lease_transitions: Some(0),
            ..LeaseSpec::default()
        }),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn service(annotations: Value, spec: Value) -> Service {
        serde_json::from_value(json!({
            "metadata": {"name": "web", "namespace": "shop", "annotations": annotations},
            "spec": spec,
            "status": {"loadBalancer": {"ingress": [{"ip": "198.18.100.1"}]}},
        }))
        .unwrap()
    }

    #[test]
    fn addresses_of_the_pools_are_announced_and_external_ones_on_request() {
        let asks = json!({"net.fairlead.io/announce-external-ips": "true"});
        let external = json!({"type": "ClusterIP", "externalIPs": ["203.0.113.9"]});
        for (annotations, spec, expected) in [
            (
                json!({}),
                json!({"type": "LoadBalancer"}),
                vec!["198.18.100.1"],
            ),
            (
                json!({}),
                json!({"type": "LoadBalancer", "loadBalancerClass": "example.com/other"}),
                vec![],
            ),
            (json!({}), external.clone(), vec![]),
            (asks, external, vec!["203.0.113.9"]),
        ] {
            let addresses = addresses(&service(annotations, spec.clone()));
            let addresses: Vec<_> = addresses.iter().map(ToString::to_string).collect();
            assert_eq!(addresses, expected, "{spec}");
        }
    }

    #[test]
    fn local_service_is_announced_where_it_has_ready_backends() {
        let backend = |node: &str, state: BackendState| node::Backend {
            node: node.to_owned(),
            state: state.into(),
            ..Default::default()
        };
        let mut port = node::Service {
            frontends: vec![node::Frontend {
                address: vec![198, 18, 100, 1].into(),
                ..Default::default()
            }],
            backends: vec![
                backend("n1", BackendState::Active),
                backend("n2", BackendState::Draining),
                backend("", BackendState::Active),
            ],
            ..Default::default()
        };
        let service = service(json!({}), json!({"type": "LoadBalancer"}));
        let only_on =
            |port: &node::Service| vips(&service, [port].into_iter())[0].1.only_on.clone();
        assert_eq!(only_on(&port), None);
        port.external_local = true;
        assert_eq!(only_on(&port), Some(["n1".to_owned()].into()));
        for (holds, expected) in [(false, only_on(&port)), (true, None)] {
            port.sleep = Some(node::Sleep {
                holds,
                ..Default::default()
            });
            assert_eq!(only_on(&port), expected, "holds: {holds}");
        }
    }

    #[test]
    fn address_that_two_services_share_is_one_vip_of_both() {
        let vip = |name: &str, only_on: Option<&str>| {
            let only_on = only_on.map(|nodes| nodes.split(' ').map(str::to_owned).collect());
            let services = [ObjectName::new("shop", name)].into();
            let address: IpAddr = [198, 18, 100, 53].into();
            (address, Vip { services, only_on })
        };
        for (one, other, expected) in [
            (None, None, None),
            (Some("n1 n2"), Some("n2 n3"), Some("n2")),
            // No node can serve both, but a partial holder is better than none.
            (Some("n1"), Some("n2"), Some("n1 n2")),
            (Some("n1"), None, Some("n1")),
        ] {
            let all = [vip("tcp", one), vip("udp", other)];
            let together = together(all.iter());
            let expected = vip("", expected).1.only_on;
            assert_eq!(together.len(), 1);
            let vip = together.values().next().unwrap();
            assert_eq!(vip.names(), "shop/tcp,shop/udp");
            assert_eq!(vip.only_on, expected);
        }
    }

    #[test]
    fn every_address_has_a_lease_name() {
        for (address, expected) in [
            ("198.18.100.1", "vip-198.18.100.1"),
            ("2001:db8::1", "vip-2001-db8--1"),
            ("2001:db8::", "vip-2001-db8--0"),
        ] {
            let name = lease_name(address.parse().unwrap());
            assert_eq!(name, expected);
            assert_eq!(fairlead_api::names::dns_1123_subdomain(&name), None);
        }
    }
}
