//! Watches the uplinks. The programs reply and forward with an uplink's MAC address, which can
//! change: a bond takes its first port's address, or a virtual machine moves.

use std::collections::BTreeMap;
use std::net::IpAddr;

use fairlead_dataplane_common::UplinkEntry;
use futures::StreamExt;

use super::sides::{self, Names};
use crate::kernel::netlink::{self, Framing, Link, Netlink};

/// The uplinks of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Uplinks {
    /// The index of the first uplink, if that exists.
    pub(crate) first: Option<u32>,
    /// The MAC address and MTU of each uplink with Ethernet, by index.
    pub(crate) entries: BTreeMap<u32, UplinkEntry>,
    /// The same for the [`sides`].
    pub(crate) sides: BTreeMap<u32, UplinkEntry>,
    /// Maps each bond port's index to its bond's index. XDP runs on the ports, not on the bond.
    pub(crate) ports: BTreeMap<u32, u32>,
    /// The names of the links by which packets reach the host without passing an uplink, by index.
    pub(crate) bypasses: BTreeMap<u32, String>,
}

/// Reads the uplinks and the sides, skipping any uplink that does not exist.
pub(crate) async fn read(netlink: &Netlink, names: &Names) -> Result<Uplinks, netlink::Error> {
    let links = netlink.links().await?;
    let mut addresses = netlink.link_addresses().await?;
    addresses.retain(|at| !matches!(at.address.ip(), IpAddr::V6(v6) if v6.is_unicast_link_local()));
    let addressed = addresses.iter().map(|at| at.link).collect();
    let mut uplinks = Uplinks {
        sides: sides::choose(&links, &addressed, names),
        ..Uplinks::default()
    };
    let names = &names.uplinks;
    for link in &links {
        let Some(position) = names.iter().position(|name| *name == link.name) else {
            continue;
        };
        let entry = UplinkEntry {
            mac: link.mac,
            flags: UplinkEntry::flags_at(position),
            mtu: link.mtu,
        };
        if link.framing != Framing::Bare {
            uplinks.entries.insert(link.index, entry);
        }
        if names.first() == Some(&link.name) {
            uplinks.first = Some(link.index);
        }
    }
    for bond in links.iter().filter(|link| link.is_bond) {
        if uplinks.entries.contains_key(&bond.index) {
            let ports = links
                .iter()
                .filter(|port| port.controller == Some(bond.index));
            uplinks
                .ports
                .extend(ports.map(|port| (port.index, bond.index)));
        }
    }
    uplinks.bypasses = bypasses(&links, &uplinks.entries);
    Ok(uplinks)
}

/// See [`Uplinks::bypasses`]. A port's packets count as its bond's or its bridge's.
fn bypasses(links: &[Link], uplinks: &BTreeMap<u32, UplinkEntry>) -> BTreeMap<u32, String> {
    // The programs take a frame with another MAC address for a guest's.
    let passes_uplink = |link: &Link| {
        let uplink = uplinks.get(&link.vlan_of.unwrap_or(link.index));
        uplink.is_some_and(|uplink| uplink.mac == link.mac)
    };
    links
        .iter()
        .filter(|link| link.can_receive && link.controller.is_none() && !passes_uplink(link))
        .map(|link| (link.index, link.name.clone()))
        .collect()
}

/// Calls `found` with the uplinks, now and after each change of a link or an address. Returns when a socket fails.
pub(crate) async fn follow(
    netlink: Netlink,
    names: Names,
    found: impl Fn(Uplinks) + Send,
) -> Result<(), std::io::Error> {
    let mut links = netlink::link_changes()?;
    let mut addresses = netlink::address_changes()?;
    // Read before waiting: links may have changed before the subscription began.
    loop {
        match read(&netlink, &names).await {
            Ok(uplinks) => found(uplinks),
            Err(error) => {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(error, "reading the uplinks failed");
            }
        }
        let change = tokio::select! {
            change = links.next() => change,
            change = addresses.next() => change,
        };
        if change.is_none() {
            return Err(std::io::Error::other("the netlink socket was closed"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_bypasses_the_uplinks_unless_its_frames_pass_one() {
        const MAC: [u8; 6] = [2, 0, 0, 0, 0, 1];
        let uplink = UplinkEntry {
            mac: MAC,
            flags: 0,
            mtu: 1500,
        };
        let uplinks = BTreeMap::from([(2, uplink)]);
        for (what, index, vlan_of, controller, mac, expected) in [
            ("the uplink", 2, None, None, MAC, false),
            ("its port", 3, None, Some(2), MAC, false),
            ("its VLAN", 3, Some(2), None, MAC, false),
            ("a VLAN with its own MAC", 3, Some(2), None, [2; 6], true),
            ("another card", 3, None, None, MAC, true),
            ("that card's VLAN", 4, Some(3), None, MAC, true),
        ] {
            let link = Link {
                index,
                vlan_of,
                controller,
                mac,
                can_receive: true,
                ..Link::default()
            };
            let found = bypasses(&[link], &uplinks);
            assert_eq!(found.contains_key(&index), expected, "{what}");
        }
    }
}
