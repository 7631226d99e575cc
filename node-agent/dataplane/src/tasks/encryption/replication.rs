//! Leads the replication of volumes through WireGuard. It runs between nodes' addresses, which otherwise stay outside.

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};

use fairlead_plan::desired::Desired;
use fairlead_plan::encryption::Tunnels;
use fairlead_ports::Listener;
use fairlead_types::error_chain;
use tokio::sync::watch;

use super::Keeper;
use crate::kernel::netlink::{Error, Netlink};

const PORTS: RangeInclusive<u16> = {
    let ports = Listener::Replication.ports()[0];
    ports.first..=ports.last
};

/// The way by which this node's volumes reach their other copies.
#[derive(Default)]
pub struct ReplicationPath {
    /// A node without such volumes gets no rule, because the first one slows down all its lookups.
    is_used: AtomicBool,
    way: watch::Sender<Way>,
}

#[derive(Default, PartialEq, Eq)]
enum Way {
    #[default]
    Unknown,
    Plain,
    /// To these nodes.
    Tunnel(BTreeSet<IpAddr>),
    /// Why, and what to do.
    Blocked(String),
}

impl ReplicationPath {
    /// Whether a connection to `peer` would be as well protected as the pods' traffic. The first call asks for the
    /// routes, which then appear within seconds.
    ///
    /// # Errors
    /// A message for the user.
    pub fn check(&self, peer: IpAddr) -> Result<(), String> {
        self.is_used.store(true, Ordering::Relaxed);
        match &*self.way.borrow() {
            Way::Plain => Ok(()),
            Way::Tunnel(nodes) if nodes.contains(&peer) => Ok(()),
            Way::Unknown | Way::Tunnel(_) => Err(format!(
                "WireGuard has no route to the other copy at {peer}: see `netctl node ls`"
            )),
            Way::Blocked(why) => Err(why.clone()),
        }
    }

    /// Whether a volume has asked for it.
    pub fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Relaxed)
    }

    /// Whether the kernel is known to have no route for it.
    pub(super) fn is_plain(&self) -> bool {
        *self.way.borrow() == Way::Plain
    }
}

impl Keeper {
    /// A failure here must not hold up the encryption of the pods' traffic.
    pub(super) async fn route_replication(&self, desired: &Desired, tunnels: &Tunnels) {
        let way = self.lay_routes(desired, tunnels).await;
        let way = way.unwrap_or_else(|error| {
            let error = error_chain(&error);
            Way::Blocked(format!(
                "the routes of replication cannot follow the encryption: {error}"
            ))
        });
        self.replication.way.send_replace(way);
    }

    async fn lay_routes(&self, desired: &Desired, tunnels: &Tunnels) -> Result<Way, Error> {
        let Some(sending) = desired.encryption.as_ref().and_then(|it| it.sending) else {
            remove_routes(&self.netlink).await?;
            return Ok(Way::Plain);
        };
        // A former agent's routes are in use before this one has heard of a volume.
        let held = self.netlink.tunnel_routes().await?;
        if held.is_empty() && !self.replication.is_used() {
            return Ok(Way::Unknown);
        }
        let device = tunnels.get(&sending).map(|tunnel| tunnel.ifindex);
        let nodes = BTreeSet::from_iter(desired.other_nodes().map(|node| node.address));
        let routes = nodes.iter().flat_map(|to| [(*to, None), (*to, device)]);
        let wanted = BTreeSet::from_iter(routes);
        let netlink = &self.netlink;
        netlink.set_tunnel_routes(&PORTS, &held, &wanted).await?;
        let is_ipv4 = self.underlay.0.is_ipv4();
        let mut uplinks = self.uplinks.iter();
        Ok(match uplinks.find(|name| is_ipv4 && is_strict(name)) {
            Some(name) => Way::Blocked(format!(
                "a strict rp_filter drops encrypted replication: on the node, set net.ipv4.conf.{name}.rp_filter to 2"
            )),
            None => Way::Tunnel(nodes),
        })
    }
}

pub(super) async fn remove_routes(netlink: &Netlink) -> Result<(), Error> {
    let (held, none) = (netlink.tunnel_routes().await?, BTreeSet::new());
    netlink.set_tunnel_routes(&PORTS, &held, &none).await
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
    fn copies_connect_only_in_plain_clusters_or_through_the_tunnel() {
        let (peer, other) = (IpAddr::from([192, 0, 2, 2]), IpAddr::from([192, 0, 2, 3]));
        for (way, expected) in [
            (Way::Unknown, false),
            (Way::Plain, true),
            (Way::Tunnel([peer].into()), true),
            (Way::Tunnel([other].into()), false),
            (Way::Blocked("why".to_owned()), false),
        ] {
            let path = ReplicationPath::default();
            path.way.send_replace(way);
            assert_eq!(path.check(peer).is_ok(), expected);
        }
    }
}
