//! Tells the scheduler on which nodes another pod would get an address.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_api::network::{self, is_within, pod_addresses};
use fairlead_objects::{Cache, Object, has_own_address, pod_state};
use ipnetwork::IpNetwork;
use k8s_openapi::api::core::v1::Pod;

/// A subnet's addresses, apart from the pods that the scheduler counts itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Supply {
    /// The namespaces whose pods get their addresses from the subnet.
    pub(crate) namespaces: BTreeSet<String>,
    /// By node: pods that have ended keep their addresses until they are deleted.
    ended: BTreeMap<String, u64>,
    /// One a family.
    ranges: Vec<Blocks>,
    /// Names the VPC or the subnet, if that does not exist yet.
    awaited: Option<String>,
}

/// The blocks of one range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Blocks {
    /// How many each node has.
    held: BTreeMap<String, u64>,
    /// How many there are.
    total: u64,
    /// How many pods each has capacity for.
    size: u64,
}

impl Supply {
    /// The supply for a pod; `None` where nodes have ranges of their own, or the pod needs no address.
    pub(crate) fn of(cache: &Cache, pod: &Pod) -> Option<Self> {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let vpc = cache.vpc_name_of(namespace);
        if vpc == network::DEFAULT_VPC {
            return None;
        }
        // Without the VPC, nodes are not even sent the pods that use the host's network.
        let awaited = match has_own_address(pod) {
            true => cache.awaited_network(namespace),
            false => cache.awaited_vpc(vpc),
        };
        if let Some((_, message)) = awaited {
            return Some(Self {
                ranges: vec![Blocks::default()],
                awaited: Some(format!("node(s) had no network for the pod ({message})")),
                ..Self::default()
            });
        }
        let subnet = cache.subnet_of(namespace)?;
        if !has_own_address(pod) {
            return None;
        }
        let name = subnet.object_name();
        let all = cache.namespaces.iter().map(|one| one.object_name().name);
        let own = all.filter(|namespace| {
            cache.vpc_name_of(namespace) == subnet.spec.vpc
                && cache.subnet_of(namespace).map(|used| used.object_name()) == Some(name.clone())
        });
        let namespaces: BTreeSet<String> = own.collect();
        // Those that have ended keep their addresses until they are deleted.
        let pods = namespaces
            .iter()
            .flat_map(|one| cache.pods.in_namespace(one));
        let mut ended = BTreeMap::new();
        for pod in pods.filter(|pod| pod_state::has_ended(pod) && has_own_address(pod)) {
            if let Some(node) = pod_state::node(pod) {
                *ended.entry(node.to_owned()).or_default() += 1;
            }
        }
        let ranges = network::ranges(&subnet.spec.cidrs).map(|range| {
            let prefix = subnet.spec.block_prefix(range);
            let mut held = BTreeMap::new();
            for block in &subnet.status.blocks {
                let part = block.cidr.parse::<IpNetwork>();
                if part.is_ok_and(|part| is_within(part, range)) {
                    *held.entry(block.node.clone()).or_default() += 1;
                }
            }
            Blocks {
                held,
                total: 1 << (prefix - range.prefix()).min(32),
                size: IpNetwork::new(range.network(), prefix).map_or(0, pod_addresses),
            }
        });
        Some(Self {
            ranges: ranges.collect(),
            namespaces,
            ended,
            awaited: None,
        })
    }

    /// The message for a node that is out of [reach](Self::reach).
    pub(crate) fn refusal(&self) -> &str {
        let full = "node(s) had no free address of the pod's subnet";
        self.awaited.as_deref().unwrap_or(full)
    }

    /// Returns a test of whether another pod on a node would get an address. `pods` counts the subnet's pods on each
    /// node, without ended ones.
    pub(crate) fn reach<'a>(
        &'a self,
        mut pods: BTreeMap<&'a str, u64>,
    ) -> impl Fn(&str) -> bool + 'a {
        for (node, count) in &self.ended {
            *pods.entry(node).or_default() += count;
        }
        let needed = |blocks: &Blocks| {
            pods.iter()
                .map(|(node, pods)| blocks.needed(node, *pods))
                .sum()
        };
        let needed: Vec<u64> = self.ranges.iter().map(needed).collect();
        move |node| {
            let now = pods.get(node).copied().unwrap_or(0);
            self.ranges
                .iter()
                .zip(&needed)
                .all(|(blocks, needed)| blocks.reach(node, now, *needed))
        }
    }
}

impl Blocks {
    /// The node has `now` pods, and all nodes together have `needed` blocks so far.
    fn reach(&self, node: &str, now: u64, needed: u64) -> bool {
        let wanted = self.needed(node, now + 1);
        let has_capacity = now > 0 && wanted <= self.held(node);
        has_capacity || needed - self.needed(node, now) + wanted <= self.total
    }

    /// How many blocks a node has or will get with `pods` pods. A node without pods gives up its blocks.
    fn needed(&self, node: &str, pods: u64) -> u64 {
        match pods {
            0 => 0,
            _ => pods.div_ceil(self.size.max(1)).max(self.held(node)),
        }
    }

    fn held(&self, node: &str) -> u64 {
        self.held.get(node).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Which of the nodes a, b and c another pod can go to, in a range whose blocks have capacity for two.
    fn reached(held: &[(&str, u64)], total: u64, pods: &[(&str, u64)]) -> String {
        let held = held
            .iter()
            .map(|(node, count)| ((*node).to_owned(), *count));
        let blocks = Blocks {
            held: held.collect(),
            total,
            size: 2,
        };
        let supply = Supply {
            ranges: vec![blocks],
            ..Supply::default()
        };
        let pods = pods.iter().copied().collect();
        let nodes = ["a", "b", "c"].into_iter();
        let reaches = supply.reach(pods);
        nodes.filter(|node| reaches(node)).collect()
    }

    #[test]
    fn pod_goes_where_there_is_capacity_or_can_be() {
        for (held, total, pods, expected) in [
            (&[][..], 4, &[][..], "abc"),
            // Only nodes that have capacity left.
            (&[("a", 1), ("b", 1)], 2, &[("a", 1), ("b", 2)], "a"),
            (&[("a", 1)], 2, &[("a", 2)], "abc"),
            // One block is left, and b has been given a pod that needs it.
            (&[("a", 1)], 2, &[("a", 2), ("b", 1)], "b"),
            // None of b's blocks is in use, so any node can get them.
            (&[("a", 1), ("b", 2)], 3, &[("a", 2)], "abc"),
            (&[("c", 1)], 2, &[("a", 1), ("b", 1)], "ab"),
            (&[("a", 1), ("b", 1)], 2, &[("a", 2), ("b", 2)], ""),
        ] {
            assert_eq!(
                reached(held, total, pods),
                expected,
                "{held:?} {total} {pods:?}"
            );
        }
    }
}
