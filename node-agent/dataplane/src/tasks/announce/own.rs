//! Lets the node's own processes reach the VIPs that it announces.
//!
//! Socket translation covers backends in the default VPC. Tenants' pods are reachable only by
//! packets to the VIP, and the node never receives its own ARP requests or solicitations. Permanent
//! neighbour entries therefore map each VIP to the uplink's own MAC address. The programs re-inject
//! those packets at the uplink's ingress.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use fairlead_dataplane_common::UplinkEntry;

use crate::kernel::netlink::{Error, Netlink, NextHop};

/// Neighbour entries of VIPs.
pub(super) struct VipNeighbours {
    netlink: Netlink,
    /// The existing entries, by interface and VIP. `None` until they are read from the kernel,
    /// which may hold entries from an earlier run of the agent.
    held: Option<BTreeSet<(u32, IpAddr)>>,
}

impl VipNeighbours {
    pub(super) fn new(netlink: Netlink) -> Self {
        Self {
            netlink,
            held: None,
        }
    }

    /// Makes the next [`Self::set`] reread the entries from the kernel.
    pub(super) fn forget(&mut self) {
        self.held = None;
    }

    /// Maps `vips` to the uplinks' own MAC addresses, and removes the entries of other VIPs.
    pub(super) async fn set(
        &mut self,
        vips: &BTreeSet<IpAddr>,
        uplinks: &BTreeMap<u32, UplinkEntry>,
    ) {
        if let Err(error) = self.try_set(vips, uplinks).await {
            let error = &error as &dyn std::error::Error;
            // The next call retries.
            tracing::warn!(error, "the node's own processes may not reach all VIPs");
        }
    }

    async fn try_set(
        &mut self,
        vips: &BTreeSet<IpAddr>,
        uplinks: &BTreeMap<u32, UplinkEntry>,
    ) -> Result<(), Error> {
        let held = match &mut self.held {
            Some(held) => held,
            None => {
                let left = left(&self.netlink, uplinks).await?;
                self.held.insert(left)
            }
        };
        let wanted: BTreeSet<(u32, IpAddr)> = uplinks
            .keys()
            .flat_map(|interface| vips.iter().map(|vip| (*interface, *vip)))
            .collect();
        for (interface, address) in held.difference(&wanted).copied().collect::<Vec<_>>() {
            if uplinks.contains_key(&interface) {
                let hop = NextHop { interface, address };
                self.netlink.remove_neighbour(hop).await?;
            }
            held.remove(&(interface, address));
        }
        for (interface, address) in wanted.difference(held).copied().collect::<Vec<_>>() {
            let hop = NextHop { interface, address };
            let mac = uplinks[&interface].mac;
            self.netlink.set_neighbour(hop, mac).await?;
            held.insert((interface, address));
        }
        Ok(())
    }
}

/// The neighbour entries on uplinks that point to the uplink's own MAC address.
async fn left(
    netlink: &Netlink,
    uplinks: &BTreeMap<u32, UplinkEntry>,
) -> Result<BTreeSet<(u32, IpAddr)>, Error> {
    let all = netlink.neighbours().await?.into_iter();
    let is_here = |mac, interface| {
        uplinks
            .get(&interface)
            .is_some_and(|own| Some(own.mac) == mac)
    };
    let own = all.filter(|one| is_here(one.mac, one.hop.interface));
    Ok(own
        .map(|one| (one.hop.interface, one.hop.address))
        .collect())
}
