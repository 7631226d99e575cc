//! Closes the ports of volumes to strangers, and leads their replication through WireGuard.
//!
//! Replication runs between nodes' addresses, which otherwise stay outside the tunnel.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::Arc;

use fairlead_dataplane_common::protocol::REPLICATION_PORTS;
use fairlead_plan::desired::Desired;
use fairlead_plan::encryption::{OtherCopies, Tunnels};
use fairlead_ports::Listener;
use fairlead_types::error_chain;
use tokio::sync::{Notify, watch};

use super::Keeper;
use crate::Error;
use crate::kernel::netlink::Netlink;
use crate::state::State;
use crate::state::shared::with_state;

const PORTS: RangeInclusive<u16> = {
    let ports = Listener::Replication.ports()[0];
    assert!(ports.first == REPLICATION_PORTS[0] && ports.last == REPLICATION_PORTS[1]);
    ports.first..=ports.last
};

/// The way by which this node's volumes reach their other copies.
#[derive(Default)]
pub struct ReplicationPath {
    /// The other copy's node for each port that this agent has heard of; `None` once the volume has left.
    asked: watch::Sender<BTreeMap<u16, Option<IpAddr>>>,
    way: watch::Sender<Way>,
    /// Wakes the [`Keeper`].
    pub(crate) changed: Arc<Notify>,
}

#[derive(Default)]
enum Way {
    #[default]
    Unknown,
    /// To these copies.
    Plain(OtherCopies),
    /// To these copies.
    Tunnel(OtherCopies),
    /// Why, and what to do.
    Blocked(String),
}

impl ReplicationPath {
    /// Whether the port is closed to all but `peer`, and a connection would be as well protected as the pods' traffic.
    /// The first call asks for that, which then takes a moment.
    ///
    /// # Errors
    /// A message for the user.
    pub fn check(&self, peer: SocketAddr) -> Result<(), String> {
        let (port, peer) = (peer.port(), peer.ip());
        self.ask(port, Some(peer));
        match &*self.way.borrow() {
            Way::Plain(copies) | Way::Tunnel(copies) if copies.get(&port) == Some(&peer) => Ok(()),
            Way::Plain(_) => Err(format!(
                "port {port} is not yet closed to other senders: see the agent's log"
            )),
            Way::Unknown | Way::Tunnel(_) => Err(format!(
                "WireGuard has no route to the other copy at {peer}: see `netctl node ls`"
            )),
            Way::Blocked(why) => Err(why.clone()),
        }
    }

    /// Opens the port of a removed copy to all packets again.
    pub fn release(&self, port: u16) {
        self.ask(port, None);
    }

    fn ask(&self, port: u16, peer: Option<IpAddr>) {
        if self
            .asked
            .send_if_modified(|asked| asked.insert(port, peer) != Some(peer))
        {
            self.changed.notify_one();
        }
    }

    /// Whether this agent has heard of a volume, even of one that has left.
    pub(super) fn was_asked(&self) -> bool {
        !self.asked.borrow().is_empty()
    }

    /// Whether a volume has asked for it. Other nodes get no rule, because the first one slows down all lookups.
    pub fn is_used(&self) -> bool {
        self.asked.borrow().values().any(Option::is_some)
    }

    /// Whether the kernel is known to have no route for it.
    pub(super) fn is_plain(&self) -> bool {
        matches!(*self.way.borrow(), Way::Plain(_))
    }
}

impl Keeper {
    /// A failure here must not hold up the encryption of the pods' traffic.
    pub(super) async fn route_replication(&self, desired: &Desired, tunnels: &Tunnels) {
        let way = self.lay_routes(desired, tunnels).await;
        let way = way.unwrap_or_else(|error| {
            let error = error_chain(&error);
            Way::Blocked(format!("cannot protect the replication: {error}"))
        });
        self.replication.way.send_replace(way);
    }

    async fn lay_routes(&self, desired: &Desired, tunnels: &Tunnels) -> Result<Way, Error> {
        let held = self.netlink.tunnel_routes().await?;
        let Some(sending) = desired.encryption.as_ref().and_then(|it| it.sending) else {
            if !held.is_empty() {
                remove_routes(&self.netlink).await?;
            }
            // A standalone balancer's services may have the ids of copies.
            if !self.replication.was_asked() {
                return Ok(Way::Plain(OtherCopies::new()));
            }
            return Ok(Way::Plain(self.list_copies().await?));
        };
        // A former agent's routes are in use before this one has heard of a volume.
        if held.is_empty() && !self.replication.is_used() {
            return Ok(Way::Unknown);
        }
        let device = tunnels.get(&sending).map(|tunnel| tunnel.ifindex);
        let nodes = BTreeSet::from_iter(desired.other_nodes().map(|node| node.address));
        let routes = nodes.iter().flat_map(|to| [(*to, None), (*to, device)]);
        let wanted = BTreeSet::from_iter(routes);
        let (netlink, source) = (&self.netlink, Some(self.underlay.0));
        netlink
            .set_tunnel_routes(&PORTS, source, &held, &wanted)
            .await?;
        let mut copies = self.list_copies().await?;
        copies.retain(|_, node| nodes.contains(node));
        let is_ipv4 = self.underlay.0.is_ipv4();
        let mut uplinks = self.uplinks.iter();
        Ok(match uplinks.find(|name| is_ipv4 && is_strict(name)) {
            Some(name) => Way::Blocked(format!(
                "a strict rp_filter drops encrypted replication: on the node, set net.ipv4.conf.{name}.rp_filter to 2"
            )),
            None => Way::Tunnel(copies),
        })
    }

    /// Lists single ports, because masqueraded pods and nodes without such volumes use the whole range in plain.
    async fn list_copies(&self) -> Result<OtherCopies, Error> {
        let asked = self.replication.asked.borrow().clone();
        let change = move |copies: &mut OtherCopies| {
            copies.retain(|port, _| !asked.contains_key(port));
            copies.extend(
                asked
                    .iter()
                    .filter_map(|(port, node)| Some((*port, (*node)?))),
            );
        };
        let write = move |state: &mut State| state.change_other_copies(change);
        with_state(Arc::clone(&self.state), write).await
    }
}

pub(super) async fn remove_routes(netlink: &Netlink) -> Result<(), Error> {
    let (held, none) = (netlink.tunnel_routes().await?, BTreeSet::new());
    Ok(netlink
        .set_tunnel_routes(&PORTS, None, &held, &none)
        .await?)
}

/// Decrypted packets arrive at the uplink, but the route of their replies leads to WireGuard's device.
fn is_strict(uplink: &str) -> bool {
    let read = |name: &str| {
        let text = fs::read_to_string(format!("/proc/sys/net/ipv4/conf/{name}/rp_filter"));
        text.ok()?.trim().parse::<u8>().ok()
    };
    read("all").max(read(uplink)) == Some(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_connect_only_once_their_port_is_guarded() {
        let (peer, other) = (IpAddr::from([192, 0, 2, 2]), IpAddr::from([192, 0, 2, 3]));
        for (way, expected) in [
            (Way::Unknown, false),
            (Way::Plain(OtherCopies::new()), false),
            (Way::Plain([(28_000, other)].into()), false),
            (Way::Plain([(28_000, peer)].into()), true),
            (Way::Tunnel([(28_000, peer)].into()), true),
            (Way::Tunnel([(28_001, peer)].into()), false),
            (Way::Tunnel([(28_000, other)].into()), false),
            (Way::Blocked("why".to_owned()), false),
        ] {
            let path = ReplicationPath::default();
            path.way.send_replace(way);
            assert_eq!(path.check(SocketAddr::new(peer, 28_000)).is_ok(), expected);
            assert!(path.is_used());
            path.release(28_000);
            assert!(!path.is_used());
        }
    }
}
