use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Mutex, PoisonError},
};

use fairlead_api::network::{
    self, ADDRESSES_AVAILABLE, Block, READY, Subnet, SubnetAddresses, SubnetStatus, pod_addresses,
};
use fairlead_objects::{
    About, Cache, Change, Changed, Object, ObjectName, has_own_address,
    pod_addresses as addresses_of, pod_state,
};
use fairlead_writer::{EventType, WriteError};
use ipnetwork::IpNetwork;
use k8s_openapi::api::core::v1::Pod;

use super::{
    blocks::{Demand, Part, SubnetPod, divide},
    conditions::{Finding, set},
    pace::Pace,
};
use crate::controller::{Context, Controller, Outcome};

/// The controller of subnets: which node has which of their blocks.
#[derive(Default)]
pub(crate) struct SubnetController {
    pace: Pace,
    /// The pods of each subnet that were told that there is no address for them.
    told: Mutex<HashMap<ObjectName, BTreeSet<ObjectName>>>,
}

impl Controller for SubnetController {
    const NAME: &'static str = "subnet";

    fn objects_read(cache: &Cache) -> usize {
        cache.nodes.count()
    }

    fn affected(&self, change: &Change, cache: &Cache) -> Vec<ObjectName> {
        match &change.changed {
            Changed::Subnet(_) => vec![change.name.clone()],
            Changed::Vpc(delta) if delta.sides().count() == 1 => {
                let subnets = cache.subnets_in(&change.name.name);
                subnets.map(|subnet| subnet.object_name()).collect()
            }
            Changed::Pod(delta) => {
                let mut sides = delta
                    .sides()
                    .map(|pod| (pod_state::node(pod), addresses_of(pod)));
                let first = sides.next();
                if sides.next().is_some_and(|other| Some(other) == first) {
                    return Vec::new();
                }
                let subnet = cache.subnet_of(&change.name.namespace);
                subnet
                    .map(|subnet| subnet.object_name())
                    .into_iter()
                    .collect()
            }
            Changed::Node(delta) if delta.sides().count() == 1 => {
                cache.subnets.iter().map(|one| one.object_name()).collect()
            }
            _ => Vec::new(),
        }
    }

    async fn reconcile(&self, context: &Context, name: &ObjectName) -> Result<Outcome, WriteError> {
        let cache = context.cache();
        let mut outcome = Outcome::default();
        let Some(subnet) = cache.subnets.get(name) else {
            self.told().remove(name);
            return Ok(outcome);
        };
        if let Some(awaited) = cache.awaited_vpc(&subnet.spec.vpc) {
            let (finding, generation) = (Finding::from(awaited), subnet.metadata.generation);
            let change = |subnet: &mut Subnet| {
                set(&mut subnet.status.conditions, READY, &finding, generation);
            };
            let written = context.writer.update(name, Some(subnet.uid()), change);
            outcome.wrote(written.await?);
            return Ok(outcome);
        }
        let demand = demand(&cache, subnet);
        let (status, left_out) = plan(subnet, &demand);
        self.tell(context, &cache, subnet, &left_out).await;
        let is_same = |kept: &SubnetStatus| {
            (&kept.blocks, &kept.conditions) == (&status.blocks, &status.conditions)
        };
        if status == subnet.status {
            return Ok(outcome);
        }
        if is_same(&subnet.status)
            && let Some(wait) = self.pace.wait(name)
        {
            outcome.again_after(wait);
            return Ok(outcome);
        }
        let change = |subnet: &mut Subnet| subnet.status = plan(subnet, &demand).0;
        let written = context.writer.update(name, Some(subnet.uid()), change);
        outcome.wrote(written.await?);
        self.pace.wrote(name);
        Ok(outcome)
    }
}

impl SubnetController {
    /// Tells pods that there is no address for them, each once.
    async fn tell(
        &self,
        context: &Context,
        cache: &Cache,
        subnet: &Subnet,
        left_out: &BTreeMap<ObjectName, String>,
    ) {
        let (name, pods) = (subnet.object_name(), left_out.keys().cloned().collect());
        let before = if left_out.is_empty() {
            self.told().remove(&name)
        } else {
            self.told().insert(name.clone(), pods)
        };
        let before = before.unwrap_or_default();
        let recorder = context.recorder.speaking_as("subnet-controller", None);
        for (pod, node) in left_out.iter().filter(|(pod, _)| !before.contains(*pod)) {
            let Some(pod) = cache.pods.get(pod) else {
                continue;
            };
            let message = format!(
                "Subnet {name} ({}) has no address left for a pod on {node}: delete pods of it, or use \
                 another subnet in a new namespace",
                subnet.spec.cidrs.join(", ")
            );
            recorder
                .record(
                    &About::object(&**pod),
                    EventType::Warning,
                    "SubnetFull",
                    message,
                )
                .await;
        }
    }

    fn told(&self) -> std::sync::MutexGuard<'_, HashMap<ObjectName, BTreeSet<ObjectName>>> {
        self.told.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The pods whose addresses come from a subnet.
fn demand(cache: &Cache, subnet: &Subnet) -> Demand {
    let name = subnet.object_name();
    let namespaces = cache.namespaces.iter().map(|one| one.object_name().name);
    let own = namespaces
        .filter(|namespace| cache.vpc_name_of(namespace) == subnet.spec.vpc)
        .filter(|namespace| {
            let used = cache.subnet_of(namespace);
            used.is_some_and(|used| used.object_name() == name)
        });
    let mut demand = Demand {
        nodes: cache
            .nodes
            .iter()
            .map(|node| node.object_name().name)
            .collect(),
        ..Demand::default()
    };
    for namespace in own {
        for pod in cache.pods.in_namespace(&namespace) {
            if let Some((node, subnet_pod)) = subnet_pod(pod) {
                demand.subnet_pods.entry(node).or_default().push(subnet_pod);
            }
        }
    }
    demand
}

/// A pod that has ended keeps its address until it is deleted.
fn subnet_pod(pod: &Pod) -> Option<(String, SubnetPod)> {
    let node = pod_state::node(pod)?.to_owned();
    let subnet_pod = SubnetPod {
        pod: pod.object_name(),
        addresses: addresses_of(pod),
    };
    has_own_address(pod).then_some((node, subnet_pod))
}

/// A subnet's new status, and the pods that get no address, with their nodes.
fn plan(subnet: &Subnet, demand: &Demand) -> (SubnetStatus, BTreeMap<ObjectName, String>) {
    let held: Vec<Part> = subnet.status.blocks.iter().filter_map(part).collect();
    let mut status = SubnetStatus {
        blocks: Vec::new(),
        ..subnet.status.clone()
    };
    let (mut left_out, mut total) = (BTreeMap::new(), u64::MAX);
    for range in network::ranges(&subnet.spec.cidrs) {
        let prefix = subnet.spec.block_prefix(range);
        let own: Vec<Part> = held
            .iter()
            .filter(|part| network::is_within(part.range, range))
            .cloned()
            .collect();
        let division = divide(range, prefix, &own, demand);
        status.blocks.extend(division.parts.iter().map(block));
        left_out.extend(division.left_out);
        total = total.min(capacity(range, prefix));
    }
    let used = demand.subnet_pods.values().map(Vec::len).sum::<usize>();
    status.addresses = SubnetAddresses {
        used: u64::try_from(used).unwrap_or(u64::MAX),
        total,
    };
    let available = match left_out.first_key_value() {
        Some((pod, node)) => {
            let count = left_out.len();
            let message = format!("no address for {count} pods, {pod} on {node} among them");
            Finding::lacking("Full", message)
        }
        None if status.addresses.used >= total => {
            Finding::lacking("Full", "every address is held by a pod")
        }
        None => Finding::fine("HasRoom"),
    };
    let generation = subnet.metadata.generation;
    let conditions = &mut status.conditions;
    set(conditions, READY, &Finding::fine("Divided"), generation);
    set(conditions, ADDRESSES_AVAILABLE, &available, generation);
    (status, left_out)
}

/// How many pods a range has capacity for, when all its blocks are given out.
fn capacity(range: IpNetwork, prefix: u8) -> u64 {
    let block = IpNetwork::new(range.network(), prefix);
    let each = block.map_or(0, pod_addresses);
    let blocks = 1_u64 << (prefix - range.prefix()).min(32);
    // No cluster has more pods, and clients read the value as a signed number.
    each.saturating_mul(blocks).min(1 << 32)
}

fn part(block: &Block) -> Option<Part> {
    Some(Part {
        range: block.cidr.parse().ok()?,
        node: block.node.clone(),
        releasing: block.releasing,
    })
}

fn block(part: &Part) -> Block {
    Block {
        cidr: part.range.to_string(),
        node: part.node.clone(),
        releasing: part.releasing,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn planned(pods: usize) -> (SubnetStatus, Vec<String>) {
        let subnet: Subnet = serde_json::from_value(json!({
            "metadata": {"name": "web"},
            "spec": {"vpc": "shop", "cidrs": ["10.0.0.0/29", "fd00::/64"], "blockPrefixes": {"ipv4": 30}},
        }))
        .unwrap();
        let subnet_pod = |index| SubnetPod {
            pod: ObjectName::new("shop", format!("web-{index}")),
            addresses: Vec::new(),
        };
        let demand = Demand {
            subnet_pods: [("n1".to_owned(), (0..pods).map(subnet_pod).collect())].into(),
            nodes: ["n1".to_owned()].into(),
        };
        let (status, left_out) = plan(&subnet, &demand);
        (status, left_out.into_keys().map(|pod| pod.name).collect())
    }

    #[test]
    fn subnet_says_who_has_what_and_when_it_is_full() {
        for (pods, blocks, available, left_out) in [
            (0, vec![], "True", vec![]),
            (1, vec!["10.0.0.0/30", "fd00::/112"], "True", vec![]),
            (
                4,
                vec!["10.0.0.0/30", "10.0.0.4/30", "fd00::/112"],
                "False",
                vec![],
            ),
            (
                5,
                vec!["10.0.0.0/30", "10.0.0.4/30", "fd00::/112"],
                "False",
                vec!["web-4"],
            ),
        ] {
            let (status, waiting) = planned(pods);
            let cidrs: Vec<_> = status.blocks.iter().map(|block| &block.cidr[..]).collect();
            assert_eq!(cidrs, blocks, "{pods}");
            let said = &status.conditions[1];
            assert_eq!(
                (&said.type_[..], &said.status[..]),
                (ADDRESSES_AVAILABLE, available)
            );
            assert_eq!(
                (status.addresses.used, status.addresses.total),
                (pods as u64, 4)
            );
            assert_eq!(waiting, left_out);
        }
    }
}
