//! Chooses the side interfaces: those that carry the node's traffic without being an uplink with Ethernet.
//!
//! They run the uplinks' TC programs, so node ports, masquerading and the node's policies hold there too. They run no
//! XDP, announce no VIP, and carry other nodes' packets only in VXLAN.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_dataplane_common::maps::UPLINKS_MAX;
use fairlead_dataplane_common::{UPLINK_BARE, UPLINK_SIDE, UPLINK_STACKED, UplinkEntry};

use crate::kernel::netlink::{Framing, Link};
use crate::kernel::wireguard;
use crate::pod_network::is_for_pod;

/// The most layers below a link that count. The ends of some pairs name each other as their parent.
const DEPTH_MAX: u32 = 4;

/// What a node's settings say about its interfaces.
#[derive(Clone, Debug, Default)]
pub(crate) struct Names {
    pub(crate) uplinks: Vec<String>,
    /// See [`Config::ignored_interfaces`](crate::Config::ignored_interfaces).
    pub(crate) ignored: Vec<String>,
}

impl Names {
    fn ignores(&self, name: &str) -> bool {
        let matches = |pattern: &String| match pattern.strip_suffix('*') {
            Some(start) => name.starts_with(start),
            None => name == pattern,
        };
        is_for_pod(name) || name.starts_with(wireguard::PREFIX) || self.ignored.iter().any(matches)
    }
}

/// The side interfaces among `links`, by index. `addressed` are the links that have more than a link-local address.
pub(crate) fn choose(
    links: &[Link],
    addressed: &BTreeSet<u32>,
    names: &Names,
) -> BTreeMap<u32, UplinkEntry> {
    let is_listed = |link: &Link| names.uplinks.contains(&link.name);
    // A side's programs would come first, and drop the frames of other nodes. They leave tagged frames alone.
    let carries_uplink = |link: &Link| {
        let mut above = links
            .iter()
            .filter(|other| other.parent == Some(link.index));
        above.any(|other| is_listed(other) && other.vlan_of.is_none())
    };
    let is_found = |link: &Link| {
        !is_listed(link)
            && link.framing != Framing::Other
            && link.controller.is_none()
            && !carries_uplink(link)
            && addressed.contains(&link.index)
            && !names.ignores(&link.name)
    };
    let listed = links
        .iter()
        .filter(|link| is_listed(link) && link.framing == Framing::Bare);
    let capacity = (UPLINKS_MAX as usize).saturating_sub(names.uplinks.len());
    let found = links.iter().filter(|link| is_found(link)).take(capacity);
    let entry = |link: &Link| {
        // A side interface leaves tagged frames alone, and an uplink does not.
        let is_stacked = lies_on(links, link, DEPTH_MAX, &is_listed)
            || link.vlan_of.is_none() && lies_on(links, link, DEPTH_MAX, &is_found);
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        let entry = UplinkEntry {
            mac: link.mac,
            flags: flag(link.framing == Framing::Bare, UPLINK_BARE)
                | flag(!is_listed(link), UPLINK_SIDE)
                | flag(is_stacked, UPLINK_STACKED),
            mtu: link.mtu,
        };
        (link.index, entry)
    };
    listed.chain(found).map(entry).collect()
}

/// Whether frames pass a link that `is_wanted` before they reach `link`, as its parent or as one of its ports.
fn lies_on(links: &[Link], link: &Link, depth: u32, is_wanted: &dyn Fn(&Link) -> bool) -> bool {
    let is_below =
        |other: &&Link| link.parent == Some(other.index) || other.controller == Some(link.index);
    let mut below = links.iter().filter(is_below);
    depth > 0 && below.any(|other| is_wanted(other) || lies_on(links, other, depth - 1, is_wanted))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interface_with_an_address_is_a_side_unless_it_is_an_uplink_or_ignored() {
        const BARE: u16 = UPLINK_BARE | UPLINK_SIDE;
        const STACKED: u16 = UPLINK_STACKED | UPLINK_SIDE;
        let card = |name: &str| Link {
            name: name.to_owned(),
            framing: Framing::Ethernet,
            ..Link::default()
        };
        let with = |framing, name| Link {
            framing,
            ..card(name)
        };
        let on = |parent, name: &'static str| Link {
            parent: Some(parent),
            vlan_of: name.contains('.').then_some(parent),
            ..card(name)
        };
        let port = |link| Link {
            controller: Some(2),
            ..link
        };
        // A link's index is its position.
        let rows = [
            (card("eth0"), true, None),
            (card("eth1"), true, Some(UPLINK_SIDE)),
            (card("br20"), true, Some(STACKED)),
            (port(on(0, "eth0.20")), true, None),
            (on(0, "eth0.10"), true, Some(STACKED)),
            (on(1, "eth1.10"), true, Some(UPLINK_SIDE)),
            (on(1, "macvlan0"), true, Some(STACKED)),
            (card("eth2"), false, None),
            (with(Framing::Bare, "tailscale0"), true, Some(BARE)),
            (with(Framing::Bare, "wg0"), false, Some(UPLINK_BARE)),
            (with(Framing::Bare, "flwg1"), true, None),
            (with(Framing::Other, "dummy0"), true, None),
            (card("eth3"), true, None),
            (on(12, "macvlan1"), true, None),
            (card("virbr0"), true, None),
            (card("storage"), true, None),
            (card("storage2"), true, Some(UPLINK_SIDE)),
        ];
        let names = Names {
            uplinks: vec!["eth0".to_owned(), "wg0".to_owned(), "macvlan1".to_owned()],
            ignored: vec!["virbr*".to_owned(), "storage".to_owned()],
        };
        let numbered = || (0..).zip(&rows);
        let links = Vec::from_iter(numbered().map(|(index, (link, ..))| Link {
            index,
            ..link.clone()
        }));
        let addressed = numbered().filter(|(_, row)| row.1).map(|(index, _)| index);
        let sides = choose(&links, &addressed.collect(), &names);
        for (index, (link, _, expected)) in numbered() {
            let flags = sides.get(&index).map(|entry| entry.flags);
            assert_eq!(flags, *expected, "{}", link.name);
        }
    }
}
