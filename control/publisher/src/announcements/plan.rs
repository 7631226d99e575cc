use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use fairlead_objects::ObjectName;

use super::Reaches;
use crate::liveness::NodeLiveness;

/// An address that one node announces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Vip {
    /// The Services that share it.
    pub(crate) services: BTreeSet<ObjectName>,
    /// The nodes that can serve it; `None` for all.
    pub(crate) only_on: Option<BTreeSet<String>>,
}

impl Vip {
    /// Adds the Services of `other`. The VIP is limited to nodes that can serve both, if there are any.
    pub(crate) fn share_with(&mut self, other: &Self) {
        self.services.extend(other.services.iter().cloned());
        self.only_on = match (self.only_on.take(), &other.only_on) {
            (Some(own), Some(others)) => {
                let both: BTreeSet<String> = own.intersection(others).cloned().collect();
                Some(if both.is_empty() {
                    own.union(others).cloned().collect()
                } else {
                    both
                })
            }
            (own, others) => own.or_else(|| others.clone()),
        };
    }

    /// The names of its Services: "shop/web", or "shop/dns-tcp,shop/dns-udp".
    pub(crate) fn names(&self) -> String {
        let names: Vec<String> = self.services.iter().map(ToString::to_string).collect();
        names.join(",")
    }

    fn fits(&self, node: &str) -> bool {
        self.only_on
            .as_ref()
            .is_none_or(|nodes| nodes.contains(node))
    }
}

/// A change of a VIP's holder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Move {
    pub(crate) address: IpAddr,
    pub(crate) from: Option<String>,
    /// `None` if the VIP needs no holder any more.
    pub(crate) to: Option<String>,
    /// Why the previous holder lost the VIP, for users.
    pub(crate) why: &'static str,
}

/// The moves that give each VIP a holder. A holder stays as long as it can serve. A new one is chosen by rendezvous
/// hashing, so VIPs spread over the nodes and few would move if all were chosen again. If no node can take over, the
/// holder stays, because it may still forward, unless it does not reach the VIP's segment.
pub(super) fn plan(
    vips: &BTreeMap<IpAddr, Vip>,
    reaches: &Reaches,
    nodes: &BTreeMap<String, NodeLiveness>,
    holders: &BTreeMap<IpAddr, String>,
) -> Vec<Move> {
    let mut moves = Vec::new();
    for (address, vip) in vips {
        let holder = holders.get(address);
        let reach = reaches.get(address);
        let is_in_reach = |node: &str| reach.is_none_or(|it| it.uplinks_of(node).is_some());
        let is_attached = |node: &str| reach.is_some_and(|it| it.attached.contains_key(node));
        let is_cut_off = |node: &str| reach.is_some_and(|it| it.cut_off.contains_key(node));
        let why = match holder.map(|holder| (nodes.get(holder), vip.fits(holder))) {
            Some((Some(_), _)) if holder.is_some_and(|it| is_cut_off(it)) => {
                "which has no carrier in its segment"
            }
            Some((Some(_), _)) if holder.is_some_and(|it| !is_in_reach(it)) => {
                "which is not in its segment, or not among its pool's announcers"
            }
            Some((Some(NodeLiveness::Live | NodeLiveness::Unheard), true)) => continue,
            Some((Some(NodeLiveness::Live | NodeLiveness::Unheard), false)) => {
                "which has no backend that is ready"
            }
            Some((Some(NodeLiveness::Silent), _)) => "which has been silent for too long",
            Some((None, _)) => "which may not any more",
            None => "",
        };
        let best = nodes
            .iter()
            .filter(|(node, node_liveness)| **node_liveness == NodeLiveness::Live && vip.fits(node))
            .map(|(node, _)| node)
            .filter(|node| is_in_reach(node))
            .max_by_key(|node| (is_attached(node), score(node, *address), *node));
        let to = match (best, holder) {
            (Some(best), _) => Some(best),
            (None, Some(holder)) if nodes.contains_key(holder) && is_in_reach(holder) => continue,
            (None, Some(_)) => None,
            (None, None) => continue,
        };
        moves.push(Move {
            address: *address,
            from: holder.cloned(),
            to: to.cloned(),
            why,
        });
    }
    for (address, holder) in holders {
        if !vips.contains_key(address) {
            moves.push(Move {
                address: *address,
                from: Some(holder.clone()),
                to: None,
                why: "which is no longer asked to",
            });
        }
    }
    moves
}

/// FNV-1a of both, mixed once more because its high bits are weak.
fn score(node: &str, address: IpAddr) -> u64 {
    let octets = match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    };
    let hash = node
        .bytes()
        .chain(octets)
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
    let hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::announcements::reach::Reach;

    fn address(host: u8) -> IpAddr {
        [198, 18, 100, host].into()
    }

    fn vips(
        only_on: Option<&[&str]>,
        hosts: impl IntoIterator<Item = u8>,
    ) -> BTreeMap<IpAddr, Vip> {
        let vip = Vip {
            services: [ObjectName::new("shop", "web")].into(),
            only_on: only_on.map(|nodes| nodes.iter().map(|node| (*node).to_owned()).collect()),
        };
        let hosts = hosts.into_iter();
        hosts.map(|host| (address(host), vip.clone())).collect()
    }

    fn nodes(node_states: &[(&str, NodeLiveness)]) -> BTreeMap<String, NodeLiveness> {
        let node_states = node_states.iter();
        node_states
            .map(|(node, node_liveness)| ((*node).to_owned(), *node_liveness))
            .collect()
    }

    /// What becomes of one VIP: "" for nothing, "-" for nobody.
    fn moved(
        only_on: Option<&[&str]>,
        node_states: &[(&str, NodeLiveness)],
        holder: Option<&str>,
    ) -> String {
        let holders = holder.map(|holder| (address(1), holder.to_owned()));
        let moves = plan(
            &vips(only_on, [1]),
            &Reaches::new(),
            &nodes(node_states),
            &holders.into_iter().collect(),
        );
        match &moves[..] {
            [] => String::new(),
            [one] => one.to.clone().unwrap_or_else(|| "-".to_owned()),
            more => panic!("{more:?}"),
        }
    }

    #[test]
    fn holder_stays_while_it_can_serve_and_somebody_else_takes_over_when_not() {
        use NodeLiveness::{Live, Silent, Unheard};
        for (only_on, node_states, holder, expected) in [
            // Nobody holds it yet.
            (None, &[("a", Live)][..], None, "a"),
            (None, &[("a", Unheard)], None, ""),
            (None, &[("a", Silent)], None, ""),
            (Some(&["b"][..]), &[("a", Live), ("b", Live)], None, "b"),
            (Some(&[]), &[("a", Live)], None, ""),
            // The holder can serve: it stays, whatever the hash says.
            (None, &[("a", Live), ("b", Live)], Some("a"), ""),
            (None, &[("a", Live), ("b", Live)], Some("b"), ""),
            // A new leader has not heard of it yet.
            (None, &[("a", Unheard), ("b", Live)], Some("a"), ""),
            // It is dead, gone, or has no backend.
            (None, &[("a", Silent), ("b", Live)], Some("a"), "b"),
            (None, &[("b", Live)], Some("a"), "b"),
            (Some(&["b"]), &[("a", Live), ("b", Live)], Some("a"), "b"),
            // Nobody else can.
            (None, &[("a", Silent), ("b", Silent)], Some("a"), ""),
            (Some(&[]), &[("a", Live)], Some("a"), ""),
            (Some(&["b"]), &[("a", Live), ("b", Silent)], Some("a"), ""),
            (None, &[("b", Silent)], Some("a"), "-"),
        ] {
            let seen = moved(only_on, node_states, holder);
            assert_eq!(seen, expected, "{only_on:?} {node_states:?} {holder:?}");
        }
    }

    #[test]
    fn vip_goes_to_a_node_that_is_known_to_reach_its_segment() {
        let live = nodes(&["a", "b", "c", "old"].map(|name| (name, NodeLiveness::Live)));
        let names = |text: &'static str| text.split_whitespace().map(str::to_owned);
        // The nodes in the segment, those that may be, the holder, and the new one.
        for (attached, unknown, holder, expected) in [
            ("a", "old", None, Some(Some("a"))),
            ("a", "old", Some("old"), None),
            ("a", "old", Some("b"), Some(Some("a"))),
            ("", "old", Some("b"), Some(Some("old"))),
            ("", "", Some("b"), Some(None)),
            ("", "", None, None),
        ] {
            let reach = Reach {
                attached: names(attached).map(|node| (node, Vec::new())).collect(),
                unknown: names(unknown).collect(),
                ..Reach::default()
            };
            let reaches = Reaches::from([(address(1), reach.into())]);
            let holders = BTreeMap::from_iter(holder.map(|it: &str| (address(1), it.to_owned())));
            let moves = plan(&vips(None, [1]), &reaches, &live, &holders);
            let seen = moves.first().map(|one| one.to.as_deref());
            assert_eq!(seen, expected, "{attached:?} {unknown:?} {holder:?}");
        }
    }

    #[test]
    fn address_that_is_no_vip_any_more_is_let_go() {
        let holders = BTreeMap::from([(address(9), "a".to_owned())]);
        let moves = plan(
            &vips(None, []),
            &Reaches::new(),
            &nodes(&[("a", NodeLiveness::Live)]),
            &holders,
        );
        assert_eq!(moves.len(), 1);
        assert_eq!((&moves[0].address, &moves[0].to), (&address(9), &None));
    }

    #[test]
    fn vips_spread_over_the_nodes_and_only_a_dead_nodes_move() {
        let names = ["a", "b", "c", "d"];
        let live = names.map(|name| (name, NodeLiveness::Live));
        let vips = vips(None, 0..=255);
        let holders: BTreeMap<IpAddr, String> =
            plan(&vips, &Reaches::new(), &nodes(&live), &BTreeMap::new())
                .into_iter()
                .map(|one| (one.address, one.to.unwrap()))
                .collect();
        for name in names {
            let share = holders.values().filter(|holder| *holder == name).count();
            assert!((40..=90).contains(&share), "{name} holds {share} of 256");
        }
        let mut node_states = live;
        node_states[1].1 = NodeLiveness::Silent;
        let moves = plan(&vips, &Reaches::new(), &nodes(&node_states), &holders);
        let held = holders.values().filter(|holder| *holder == "b").count();
        assert_eq!(moves.len(), held);
        assert!(moves.iter().all(|one| one.from.as_deref() == Some("b")));
        let heirs: BTreeSet<_> = moves.iter().filter_map(|one| one.to.clone()).collect();
        assert_eq!(heirs, ["a", "c", "d"].map(str::to_owned).into());
    }
}
