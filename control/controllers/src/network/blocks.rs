//! Assigns the blocks of a subnet's range to nodes, so that no two nodes ever give out the same address.
//!
//! A node gets a block when it has more pods than addresses. An unneeded block moves to another node only if no
//! block is free, and in two steps. First the node is told to stop allocating from it. The block is free once all
//! pods that may have got an address earlier have reported one outside the block.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use fairlead_api::network::pod_addresses;
use fairlead_objects::ObjectName;
use ipnetwork::IpNetwork;

use crate::pod_cidr::ranges;

/// A pod that has or needs an address of the subnet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SubnetPod {
    pub(super) pod: ObjectName,
    /// The addresses that it has reported.
    pub(super) addresses: Vec<IpAddr>,
}

/// What is asked of a subnet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Demand {
    /// The pods of each node.
    pub(super) subnet_pods: BTreeMap<String, Vec<SubnetPod>>,
    /// The nodes there are.
    pub(super) nodes: BTreeSet<String>,
}

/// A part of a range that a node has.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Part {
    pub(super) range: IpNetwork,
    pub(super) node: String,
    pub(super) releasing: bool,
}

/// The new assignment of blocks.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Division {
    /// In the order of their addresses.
    pub(super) parts: Vec<Part>,
    /// Pods for which there is no address, and their nodes.
    pub(super) left_out: BTreeMap<ObjectName, String>,
}

impl Demand {
    fn of(&self, node: &str) -> &[SubnetPod] {
        self.subnet_pods.get(node).map_or(&[], Vec::as_slice)
    }
}

/// Divides `range` into blocks of `prefix`, starting from the blocks that nodes already hold.
pub(super) fn divide(range: IpNetwork, prefix: u8, held: &[Part], demand: &Demand) -> Division {
    let mut parts: Vec<Part> = held
        .iter()
        .filter_map(|part| keep(part, held, demand))
        .collect();
    let taken: BTreeSet<IpNetwork> = parts.iter().map(|part| part.range).collect();
    let mut free = ranges(range, prefix).filter(|part| !taken.contains(part));
    let mut left_out = BTreeMap::new();
    let mut in_want = 0_usize;
    for (node, subnet_pods) in &demand.subnet_pods {
        if !demand.nodes.contains(node) {
            continue;
        }
        let mut capacity = capacity(&parts, node);
        while capacity < count(subnet_pods) {
            let Some(range) = free.next() else { break };
            parts.push(Part {
                range,
                node: node.clone(),
                releasing: false,
            });
            capacity += pod_addresses(range);
        }
        let missing =
            usize::try_from(count(subnet_pods).saturating_sub(capacity)).unwrap_or(usize::MAX);
        if missing > 0 {
            in_want += 1;
            let waiting = subnet_pods.iter().rev().filter(|one| !has_any(one, range));
            let waiting = waiting.take(missing);
            left_out.extend(waiting.map(|subnet_pod| (subnet_pod.pod.clone(), node.clone())));
        }
    }
    let releasing = parts.iter().filter(|part| part.releasing).count();
    for _ in releasing..in_want {
        let spare = parts.iter().position(|part| is_spare(part, &parts, demand));
        let Some(spare) = spare else { break };
        parts[spare].releasing = true;
    }
    parts.sort();
    Division { parts, left_out }
}

/// The new state of a part, before any node gets more; `None` if it becomes free.
fn keep(part: &Part, held: &[Part], demand: &Demand) -> Option<Part> {
    let subnet_pods = demand.of(&part.node);
    if subnet_pods
        .iter()
        .any(|subnet_pod| has_any(subnet_pod, part.range))
    {
        return Some(Part {
            releasing: false,
            ..part.clone()
        });
    }
    if !demand.nodes.contains(&part.node) {
        return None;
    }
    if !part.releasing {
        return Some(part.clone());
    }
    let are_all_known = subnet_pods.iter().all(|one| is_informed(one, part.range));
    let is_missed = capacity(held, &part.node) < count(subnet_pods);
    (!are_all_known || is_missed).then(|| Part {
        releasing: !is_missed,
        ..part.clone()
    })
}

/// Whether a node can do without a part, and no pod can have an unreported address in it.
fn is_spare(part: &Part, parts: &[Part], demand: &Demand) -> bool {
    let subnet_pods = demand.of(&part.node);
    let is_free = |subnet_pod: &SubnetPod| {
        !has_any(subnet_pod, part.range) && is_informed(subnet_pod, part.range)
    };
    let others = capacity(parts, &part.node).saturating_sub(pod_addresses(part.range));
    !part.releasing && others >= count(subnet_pods) && subnet_pods.iter().all(is_free)
}

/// How many pods fit into what a node has.
fn capacity(parts: &[Part], node: &str) -> u64 {
    let own = parts
        .iter()
        .filter(|part| part.node == node && !part.releasing);
    own.map(|part| pod_addresses(part.range)).sum()
}

fn has_any(subnet_pod: &SubnetPod, range: IpNetwork) -> bool {
    subnet_pod.addresses.iter().any(|one| range.contains(*one))
}

/// Whether a pod has reported its address of the range's family.
fn is_informed(subnet_pod: &SubnetPod, range: IpNetwork) -> bool {
    let mut addresses = subnet_pod.addresses.iter();
    addresses.any(|address| address.is_ipv4() == range.is_ipv4())
}

fn count(subnet_pods: &[SubnetPod]) -> u64 {
    u64::try_from(subnet_pods.len()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `a=0 b=1!`: who has which block of 10.0.0.0/27, four of two pods each; "!" while it is released.
    fn parts(text: &str) -> Vec<Part> {
        let part = |word: &str| {
            let (node, block) = word.split_once('=').unwrap();
            let number: u8 = block.trim_end_matches('!').parse().unwrap();
            Part {
                range: format!("10.0.0.{}/30", number * 4).parse().unwrap(),
                node: node.to_owned(),
                releasing: block.ends_with('!'),
            }
        };
        text.split_whitespace().map(part).collect()
    }

    fn text(parts: &[Part]) -> String {
        let word = |part: &Part| {
            let IpAddr::V4(address) = part.range.network() else {
                panic!("{part:?}")
            };
            let mark = if part.releasing { "!" } else { "" };
            format!("{}={}{mark}", part.node, address.octets()[3] / 4)
        };
        parts.iter().map(word).collect::<Vec<_>>().join(" ")
    }

    /// `a:1,5,? b:`: nodes with the last octets of their pods' addresses; "?" has not told its own. A node
    /// in brackets is gone.
    fn demand(text: &str) -> Demand {
        let mut demand = Demand::default();
        for word in text.split_whitespace() {
            let (node, pods) = word.split_once(':').unwrap();
            let name = node.trim_matches(['(', ')']).to_owned();
            let pods = pods.split(',').filter(|pod| !pod.is_empty());
            let subnet_pod = |(index, octet): (usize, &str)| SubnetPod {
                pod: ObjectName::new("shop", format!("{name}{index}")),
                addresses: octet
                    .parse()
                    .map(|octet: u8| IpAddr::from([10, 0, 0, octet]))
                    .into_iter()
                    .collect(),
            };
            let subnet_pods = pods.enumerate().map(subnet_pod).collect();
            if name == node {
                demand.nodes.insert(name.clone());
            }
            demand.subnet_pods.insert(name, subnet_pods);
        }
        demand
    }

    #[test]
    fn nodes_get_blocks_as_they_need_them_and_lose_what_others_need_more() {
        for (held, asked, expected, left_out) in [
            // The first pod brings a block, the third another; pods that end take none away.
            ("", "a:? b:", "a=0", ""),
            ("a=0", "a:1,2 b:?", "a=0 b=1", ""),
            ("a=0", "a:1,2,?", "a=0 a=1", ""),
            ("a=0 a=1", "a:1", "a=0 a=1", ""),
            ("", "a:?,?,? b:?", "a=0 a=1 b=2", ""),
            // An unused block is given up in two steps when other nodes need it.
            ("a=0 a=1 a=2 a=3", "a:1 b:?", "a=0 a=1! a=2 a=3", "b0"),
            ("a=0 a=1! a=2 a=3", "a:1 b:?", "a=0 b=1 a=2 a=3", ""),
            // It is not given up while a pod may have an unreported address in it.
            ("a=0 a=1 a=2 a=3", "a:1,? b:?", "a=0 a=1 a=2 a=3", "b0"),
            ("a=0 a=1! a=2 a=3", "a:1,? b:?", "a=0 a=1! a=2 a=3", "b0"),
            // The block turned out to be in use, or needed.
            ("a=0 a=1! a=2 a=3", "a:1,5 b:?", "a=0 a=1 a=2! a=3", "b0"),
            (
                "a=0 a=1! b=2 b=3",
                "a:1,2,? b:9,13,10,14",
                "a=0 a=1 b=2 b=3",
                "",
            ),
            // A node that is gone leaves its blocks when its pods are gone.
            ("a=0 b=1", "(a): b:5", "b=1", ""),
            ("a=0 b=1", "(a):2 b:5,6,?", "a=0 b=1 b=2", ""),
            // The range is full, so each pod without an address is named.
            (
                "a=0 a=1 a=2 a=3",
                "a:1,2,5,6,9,10,13,14,?,? b:?",
                "a=0 a=1 a=2 a=3",
                "a8 a9 b0",
            ),
        ] {
            let range = "10.0.0.0/28".parse().unwrap();
            let division = divide(range, 30, &parts(held), &demand(asked));
            assert_eq!(text(&division.parts), expected, "{held:?} {asked:?}");
            let names = division.left_out.keys().map(|pod| pod.name.as_str());
            let names = names.collect::<Vec<_>>().join(" ");
            assert_eq!(names, left_out, "{held:?} {asked:?}");
        }
    }
}
