//! Compiles the workload of one node: its pods and the objects that they refer to.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use fairlead_api::{
    storage::{copies::PoolVolume, local},
    tenancy,
};
use fairlead_objects::{Cache, Object, ObjectName, has_own_address};
use fairlead_proto::octets;
use fairlead_store::Key;
use k8s_openapi::api::core::v1::{Namespace, Node, PersistentVolume, Pod};

use super::{attachments, devices, fitting, input::Input, pools, storage};
use crate::{
    keys::{PodAddress, PodKey},
    networks::Networks,
    nodes::pod_cidrs,
    published_pod::PublishedPod,
    references,
    shares::PODS_BYTES_MAX,
    state::Workload,
};

/// A node's workload as it was last compiled.
pub(super) struct KnownNode {
    pub(super) workload: Arc<Workload>,
    /// The ConfigMaps and Secrets that its pods refer to, including missing ones.
    pub(super) references: BTreeSet<Key>,
    /// The pods that are bound to it, but that its state has no capacity for.
    pub(super) left_out: Vec<PodKey>,
}

/// The volumes on each node's disks. A search of all volumes for each changed node would take quadratic time.
#[derive(Default)]
pub(super) struct Holdings<'a> {
    volumes: HashMap<&'a str, Vec<&'a PersistentVolume>>,
    records: HashMap<&'a str, Vec<&'a PoolVolume>>,
}

impl<'a> Holdings<'a> {
    pub(super) fn of(cache: &'a Cache) -> Self {
        let mut all = Self::default();
        for volume in cache.persistent_volumes.iter().map(|volume| &**volume) {
            if let Some(node) = local::node(volume) {
                all.volumes.entry(node).or_default().push(volume);
            }
        }
        for record in cache.pool_volumes.iter().map(|record| &**record) {
            for node in record.spec.nodes.iter().chain(&record.status.retired) {
                all.records.entry(node.as_str()).or_default().push(record);
            }
        }
        all
    }

    fn volumes(&self, node: &str) -> &[&'a PersistentVolume] {
        self.volumes.get(node).map_or(&[], Vec::as_slice)
    }

    pub(super) fn records(&self, node: &str) -> &[&'a PoolVolume] {
        self.records.get(node).map_or(&[], Vec::as_slice)
    }
}

/// The nodes whose pods or volumes were added, removed or changed.
pub(super) fn nodes_with_changes(before: &Cache, now: &Cache) -> BTreeSet<String> {
    let changed = now.pods.since(&before.pods);
    let sides = changed.flat_map(|(_, then, now)| then.into_iter().chain(now));
    // A pod is published with its namespace's uid and grant of networks, and with whether that is a tenant's.
    let namespaces = now.namespaces.since(&before.namespaces);
    let replaced = namespaces.filter(|(_, old, new)| {
        let [old, new] =
            [old, new].map(|side| side.map(|it| (it.uid(), is_tenant(it), attachments::grant(it))));
        old != new
    });
    let inside = replaced.flat_map(|(name, ..)| now.pods.in_namespace(&name.name));
    let nodes = sides
        .chain(inside)
        .filter_map(|pod| pod.spec.as_ref()?.node_name.clone());
    nodes
        .chain(storage::nodes_with_changes(before, now))
        .chain(devices::nodes_with_changes(before, now))
        .chain(pools::nodes_with_changes(before, now))
        .collect()
}

/// `compiled` has the parts that are compiled for all nodes together.
pub(super) fn compile_node(
    input: &Input<'_>,
    networks: &Networks,
    holdings: &Holdings<'_>,
    node: &Node,
    before: &Workload,
    compiled: Workload,
    departures: &mut BTreeMap<PodKey, BTreeSet<PodAddress>>,
) -> KnownNode {
    let name = node.object_name().name;
    let mut workload = Workload {
        pod_cidrs: pod_cidrs(node),
        pod_blocks: networks.blocks(&name),
        objects: storage::objects(input.cache, node, holdings.volumes(&name)),
        ..compiled
    };
    let (mut pods, mut referenced) = (Vec::new(), BTreeSet::new());
    for pod in input.cache.pods_on(&name) {
        let object = pod.object_name();
        let Some(home) = networks.home(input.cache, &object.namespace) else {
            continue;
        };
        let stored = input.cache.stored_spec(&object);
        let namespace = input
            .cache
            .namespaces
            .get(&ObjectName::cluster(&object.namespace));
        let key = (object.namespace, object.name, pod.uid().to_owned());
        let known = before.pods.get(&key);
        if pod.is_terminating() && known.is_some_and(|known| !known.object().is_terminating()) {
            departures.insert(key.clone(), pod_addresses(home.vpc, pod));
        }
        let mut published = PublishedPod::new(pod, stored, known);
        if let Some(namespace) = namespace {
            namespace.uid().clone_into(&mut published.namespace_uid);
            published.is_of_tenant = is_tenant(namespace);
            if let Some((grant, definitions)) = attachments::of_pod(pod, namespace) {
                workload.objects.extend([grant]);
                referenced.extend(definitions);
            }
        }
        // A pod in the host's network belongs to no other network.
        if has_own_address(pod) {
            (published.vpc, published.subnet) = (home.vpc, home.subnet);
        }
        referenced.extend(published.references.iter().cloned());
        pods.push((key, published));
        referenced.extend(storage::secrets(input.cache, pod));
    }
    // Inserting sorted keys one by one would leave the tree's nodes half empty.
    workload.pods = BTreeMap::from_iter(pods);
    workload
        .objects
        .extend(devices::objects(input.cache, &name));
    let mut references = BTreeSet::new();
    let assignments = pools::assignments(input.cache, &name, holdings.records(&name));
    if !assignments.is_empty() {
        // The node gets only what is derived from the key.
        references.insert(pools::key_location());
        workload.objects.extend(assignments);
    }
    for object in referenced {
        let key = references::store_key(&object);
        if let Some(json) = input.cache.others.get(&key) {
            workload.objects.insert(object, json.clone());
        }
        references.insert(key);
    }
    let left_out = fitting::fit(input.cache, &mut workload, PODS_BYTES_MAX);
    KnownNode {
        workload: Arc::new(workload),
        left_out,
        references,
    }
}

pub(super) fn is_tenant(namespace: &Namespace) -> bool {
    let labels = namespace.metadata.labels.as_ref();
    let label = labels.and_then(|all| all.get(tenancy::TENANT));
    tenancy::is_tenant(label.map(String::as_str))
}

fn pod_addresses(vpc: u32, pod: &Pod) -> BTreeSet<PodAddress> {
    let status = pod.status.as_ref();
    let listed = status.and_then(|status| status.pod_ips.as_deref());
    let listed = listed.unwrap_or_default().iter().map(|one| &one.ip);
    let first = status.and_then(|status| status.pod_ip.as_ref());
    let addresses = listed.chain(first).filter_map(|ip| ip.parse().ok());
    addresses.map(|one| (vpc, octets(one))).collect()
}
