//! Compiles the workload of one node: its pods and the objects that they refer to.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use fairlead_objects::{Cache, Object, ObjectName, has_own_address};
use fairlead_proto::{node, octets};
use fairlead_store::Key;
use k8s_openapi::{
    api::core::v1::{Node, Pod, PodCondition, PodSpec, PodStatus},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use serde::Serialize;

use super::{input::Input, storage};
use crate::{
    networks::Networks,
    nodes::pod_cidrs,
    references,
    state::{PodAddress, PodKey, PublishedPod, Workload},
};

/// A node's workload as it was last compiled.
pub(super) struct KnownNode {
    pub(super) pods: KnownPods,
    pub(super) workload: Arc<Workload>,
    /// The ConfigMaps and Secrets that its pods refer to, including missing ones.
    pub(super) references: BTreeSet<Key>,
}

type KnownPods = HashMap<ObjectName, (Arc<Pod>, PublishedPod)>;

/// The nodes whose pods or volumes were added, removed or changed.
pub(super) fn nodes_with_changes(before: &Cache, now: &Cache) -> BTreeSet<String> {
    let changed = now.pods.since(&before.pods);
    let sides = changed.flat_map(|(_, then, now)| then.into_iter().chain(now));
    let nodes = sides.filter_map(|pod| pod.spec.as_ref()?.node_name.clone());
    nodes
        .chain(storage::nodes_with_changes(before, now))
        .collect()
}

pub(super) fn compile_node(
    input: &Input<'_>,
    networks: &Networks,
    node: &Node,
    (mut before, policies): (KnownPods, Arc<BTreeMap<u64, Arc<node::SubjectPolicy>>>),
    departures: &mut BTreeMap<PodKey, BTreeSet<PodAddress>>,
) -> KnownNode {
    let name = node.object_name().name;
    let mut workload = Workload {
        pod_cidrs: pod_cidrs(node),
        pod_blocks: networks.blocks(&name),
        policies,
        objects: storage::objects(input.cache, node),
        ..Workload::default()
    };
    let mut pods = KnownPods::new();
    let mut referenced = BTreeSet::new();
    for pod in input.cache.pods_on(&name) {
        let object = pod.object_name();
        let Some(home) = networks.home(input.cache, &object.namespace) else {
            continue;
        };
        let (known, message) = match before.remove(&object) {
            Some((known, message)) if Arc::ptr_eq(&known, pod) => (Some(known), message),
            other => (other.map(|(known, _)| known), published(pod)),
        };
        pods.insert(object.clone(), (Arc::clone(pod), message.clone()));
        let vpc = home.vpc;
        // A pod in the host's network belongs to no other network.
        let message = if has_own_address(pod) {
            PublishedPod {
                vpc: home.vpc,
                subnet: home.subnet,
                ..message
            }
        } else {
            message
        };
        let key = (object.namespace, object.name, pod.uid().to_owned());
        if known.is_some_and(|known| is_departure(&known, pod)) {
            departures.insert(key.clone(), pod_addresses(vpc, pod));
        }
        workload.pods.insert(key, message);
        referenced.extend(references::of_pod(pod));
        referenced.extend(storage::secrets(input.cache, pod));
    }
    let mut references = BTreeSet::new();
    for object in referenced {
        let key = references::store_key(&object);
        if let Some(json) = input.cache.others.get(&key) {
            workload.objects.insert(object, json.clone());
        }
        references.insert(key);
    }
    KnownNode {
        pods,
        workload: Arc::new(workload),
        references,
    }
}

/// Whether the pod's deletion began between the two states.
fn is_departure(before: &Pod, now: &Pod) -> bool {
    before.uid() == now.uid() && !before.is_terminating() && now.is_terminating()
}

fn pod_addresses(vpc: u32, pod: &Pod) -> BTreeSet<PodAddress> {
    let status = pod.status.as_ref();
    let listed = status.and_then(|status| status.pod_ips.as_deref());
    let listed = listed.unwrap_or_default().iter().map(|one| &one.ip);
    let first = status.and_then(|status| status.pod_ip.as_ref());
    let addresses = listed.chain(first).filter_map(|ip| ip.parse().ok());
    addresses.map(|one| (vpc, octets(one))).collect()
}

/// A pod's JSON, from borrowed parts.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Parts<'a> {
    api_version: &'a str,
    kind: &'a str,
    metadata: &'a ObjectMeta,
    #[serde(skip_serializing_if = "Option::is_none")]
    spec: Option<&'a PodSpec>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<&'a PodStatus>,
}

fn published(pod: &Pod) -> PublishedPod {
    let metadata = ObjectMeta {
        resource_version: None,
        ..pod.metadata.clone()
    };
    let encode = |status| {
        let parts = Parts {
            api_version: "v1",
            kind: "Pod",
            metadata: &metadata,
            spec: pod.spec.as_ref(),
            status,
        };
        let json = serde_json::to_vec(&parts).expect("an API type always serialises");
        json.into_boxed_slice().into()
    };
    let gates = open_gates(pod);
    PublishedPod {
        wanted: encode(gates.as_ref()),
        json: encode(pod.status.as_ref()),
        ..PublishedPod::default()
    }
}

/// The part of a status that the node does not write but must know: its `Ready` depends on it.
fn open_gates(pod: &Pod) -> Option<PodStatus> {
    let gates = pod.spec.as_ref()?.readiness_gates.as_ref()?;
    let is_open_gate = |condition: &&PodCondition| {
        condition.status == "True"
            && gates
                .iter()
                .any(|gate| gate.condition_type == condition.type_)
    };
    let conditions = pod.status.as_ref()?.conditions.iter().flatten();
    let open = Vec::from_iter(conditions.filter(is_open_gate).cloned());
    (!open.is_empty()).then(|| PodStatus {
        conditions: Some(open),
        ..PodStatus::default()
    })
}
