//! Decides by the health of the zone and the cluster whether pods leave a node that is not ready. A single failed
//! node has probably died, and its pods are needed elsewhere. If most nodes fail at once, they probably just cannot
//! be heard, and their pods still run.

use std::{
    collections::{HashMap, hash_map::Entry},
    time::Duration,
};

use fairlead_objects::Table;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;

use super::health::{self, Health};
use crate::EvictionRates;

/// This many nodes may fail in any zone before it counts as disrupted.
const FEW_NODES: u32 = 2;

/// Nodes with this label are not counted.
const EXCLUDED: &str = "node.kubernetes.io/exclude-disruption";

/// Where nodes are likely to fail together: region and zone.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Zone(String, String);

impl Zone {
    fn of(node: &Node) -> Self {
        let label = |name: &str| {
            let labels = node.metadata.labels.as_ref();
            let value = labels.and_then(|labels| labels.get(name));
            value.cloned().unwrap_or_default()
        };
        Self(
            label("topology.kubernetes.io/region"),
            label("topology.kubernetes.io/zone"),
        )
    }
}

/// Nodes.
#[derive(Clone, Copy, Debug, Default)]
struct Count {
    total: u32,
    not_ready: u32,
}

impl Count {
    fn add(&mut self, is_ready: bool, nodes: i32) {
        self.total = self.total.saturating_add_signed(nodes);
        if !is_ready {
            self.not_ready = self.not_ready.saturating_add_signed(nodes);
        }
    }

    fn is_all_down(self) -> bool {
        self.total > 0 && self.not_ready == self.total
    }
}

/// How many nodes are ready. It is updated incrementally, because in an outage every node needs it.
#[derive(Default)]
pub(super) struct ReadyCounts {
    counted: Table<Node>,
    everywhere: Count,
    zones: HashMap<Zone, Count>,
}

impl ReadyCounts {
    pub(super) fn follow(&mut self, nodes: &Table<Node>) {
        let before = std::mem::replace(&mut self.counted, nodes.clone());
        for (_, then, now) in nodes.since(&before) {
            then.inspect(|node| self.add(node, -1));
            now.inspect(|node| self.add(node, 1));
        }
    }

    fn add(&mut self, node: &Node, nodes: i32) {
        if is_excluded(node) {
            return;
        }
        let is_ready = health::judge(node, false) == Health::Ready;
        self.everywhere.add(is_ready, nodes);
        let zone = self.zones.entry(Zone::of(node)).or_default();
        zone.add(is_ready, nodes);
    }
}

/// What becomes of the pods of a node that is not ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pods {
    /// They leave, and the next node of the zone has its turn after this.
    Leave { next_after: Duration },
    /// They stay for now: most of the zone is not ready.
    Wait,
    /// They stay, even those that were told to leave, because no node of the cluster is ready.
    Stay,
}

/// Judges a node that is not ready among all nodes.
pub(super) fn plan(node: &Node, ready_counts: &ReadyCounts, rates: &EvictionRates) -> Pods {
    let here = ready_counts.zones.get(&Zone::of(node));
    let here = here.copied().unwrap_or_default();
    if ready_counts.everywhere.is_all_down() {
        return Pods::Stay;
    }
    // A whole zone may lose its power; the others are there to take its pods.
    let is_disrupted = !here.is_all_down()
        && here.not_ready > FEW_NODES
        && f64::from(here.not_ready) / f64::from(here.total) >= rates.unhealthy_zone_threshold;
    let nodes_per_second = match is_disrupted {
        false => rates.nodes_per_second,
        true if here.total > rates.large_zone_nodes => rates.nodes_per_second_disrupted,
        true => 0.0,
    };
    match Duration::try_from_secs_f64(nodes_per_second.recip()) {
        Ok(next_after) => Pods::Leave { next_after },
        // The rate is zero, or too low to give a duration.
        Err(_) => Pods::Wait,
    }
}

fn is_excluded(node: &Node) -> bool {
    let labels = node.metadata.labels.as_ref();
    labels.is_some_and(|labels| labels.contains_key(EXCLUDED))
}

/// When nodes had their turn, by zone.
#[derive(Debug, Default)]
pub(super) struct Turns(HashMap<Zone, Timestamp>);

impl Turns {
    /// Gives a node its turn if the zone's last turn was at least `apart` ago. Otherwise returns how long to wait.
    pub(super) fn take(
        &mut self,
        node: &Node,
        apart: Duration,
        now: Timestamp,
    ) -> Result<(), Duration> {
        match self.0.entry(Zone::of(node)) {
            Entry::Vacant(first) => {
                first.insert(now);
            }
            Entry::Occupied(mut last) => {
                let apart = SignedDuration::try_from(apart).unwrap_or(SignedDuration::MAX);
                let wait = apart.saturating_sub(now.duration_since(*last.get()));
                if let Ok(wait) = Duration::try_from(wait)
                    && !wait.is_zero()
                {
                    return Err(wait);
                }
                last.insert(now);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use fairlead_objects::ObjectName;
    use serde_json::json;

    use super::*;

    fn node(zone: &str, is_ready: bool) -> Node {
        serde_json::from_value(json!({
            "metadata": {"labels": {
                "topology.kubernetes.io/region": "r",
                "topology.kubernetes.io/zone": zone,
            }},
            "status": {"conditions": [{
                "type": "Ready",
                "status": if is_ready { "True" } else { "Unknown" },
            }]},
        }))
        .unwrap()
    }

    fn nodes(zone: &str, ready: usize, not_ready: usize) -> Vec<Node> {
        let ready = std::iter::repeat_n(node(zone, true), ready);
        let not_ready = std::iter::repeat_n(node(zone, false), not_ready);
        ready.chain(not_ready).collect()
    }

    /// Replaces all nodes in the counts.
    fn recount(ready_counts: &mut ReadyCounts, nodes: &[Node]) {
        let mut table = Table::default();
        for (number, node) in nodes.iter().enumerate() {
            let name = ObjectName::cluster(number.to_string());
            table.set(name, Some(node.clone().into()));
        }
        ready_counts.follow(&table);
    }

    fn every(seconds: u64) -> Pods {
        Pods::Leave {
            next_after: Duration::from_secs(seconds),
        }
    }

    #[test]
    fn pods_leave_by_how_much_of_the_zone_is_down() {
        let mut ready_counts = ReadyCounts::default();
        // (zone a: ready, not ready; zone b likewise; what becomes of the pods of one in a)
        for (a, b, expected) in [
            ((0, 1), (0, 0), Pods::Stay),
            ((0, 3), (0, 0), Pods::Stay),
            ((0, 3), (0, 2), Pods::Stay),
            // One zone is gone, another is there.
            ((0, 3), (1, 2), every(10)),
            ((0, 60), (1, 0), every(10)),
            ((9, 1), (0, 0), every(10)),
            // Two that fail are no disruption, whatever their share.
            ((1, 2), (0, 0), every(10)),
            ((1, 3), (0, 0), Pods::Wait),
            // 54 % and 55 %.
            ((46, 54), (0, 0), every(10)),
            ((45, 55), (0, 0), every(100)),
            // Fifty nodes are not many yet.
            ((22, 28), (0, 0), Pods::Wait),
            ((22, 29), (0, 0), every(100)),
            // The other zone is counted for itself.
            ((9, 1), (1, 9), every(10)),
        ] {
            let all = [nodes("a", a.0, a.1), nodes("b", b.0, b.1)].concat();
            recount(&mut ready_counts, &all);
            let found = plan(&node("a", false), &ready_counts, &EvictionRates::default());
            assert_eq!(found, expected, "a: {a:?}, b: {b:?}");
        }
    }

    #[test]
    fn excluded_nodes_do_not_count() {
        let mut edge = node("a", false);
        let labels = edge.metadata.labels.get_or_insert_default();
        labels.insert(EXCLUDED.to_owned(), String::new());
        let mut all = nodes("a", 3, 1);
        all.extend(std::iter::repeat_n(edge.clone(), 20));
        let rates = EvictionRates::default();
        let mut ready_counts = ReadyCounts::default();
        for nodes in [&all[..], &all[all.len() - 1..]] {
            recount(&mut ready_counts, nodes);
            assert_eq!(plan(&edge, &ready_counts, &rates), every(10));
        }
    }

    #[test]
    fn nodes_of_one_zone_have_their_turns_one_after_another() {
        let mut turns = Turns::default();
        let apart = Duration::from_secs(10);
        // (second, zone, how many seconds to wait)
        for (second, zone, wait) in [
            (0, "a", None),
            (0, "b", None),
            (4, "a", Some(6)),
            (10, "a", None),
            (11, "a", Some(9)),
            (100, "a", None),
            (100, "a", Some(10)),
        ] {
            let now = Timestamp::from_second(second).unwrap();
            let turn = turns.take(&node(zone, false), apart, now);
            let wait = wait.map(Duration::from_secs);
            assert_eq!(turn.err(), wait, "{zone} at {second} s");
        }
    }
}
