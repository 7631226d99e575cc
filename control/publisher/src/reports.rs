//! What agents report, written to the store: nodes, leases, pods' statuses, events. An agent can
//! write only about its own node and the pods bound to it, under the same [rules](fairlead_access::node) as by REST.

mod devices;
mod encryption;
mod mirrors;
mod pools;
mod proxy;
mod storage;
mod uplinks;

use std::collections::{BTreeMap, HashSet};

use fairlead_access::node::{
    Way, has_refused_address, may_tell_of, restrict_node, restrict_pod_status,
};
use fairlead_api::{
    attachment, codec,
    conditions::keep_time_or_none,
    decode::weight,
    footprint::{RESIZE_IN_PROGRESS, RESIZE_PENDING},
    kinds,
};
pub(crate) use fairlead_objects::nodes::is_declared_dead;
use fairlead_objects::{About, Object, ObjectName};
use fairlead_proto_node as node;
use fairlead_writer::{EventType, Grace, Recorder, WriteError, Writer};
use jiff::Timestamp;
use k8s_openapi::{
    api::{
        coordination::v1::{Lease, LeaseSpec},
        core::v1::{Node, NodeCondition, NodeStatus, Pod, PodStatus, Service},
    },
    apimachinery::pkg::{
        api::resource::Quantity,
        apis::meta::v1::{MicroTime, ObjectMeta, OwnerReference},
    },
};
use tracing::{debug, info, warn};

use crate::nodes::note_new_addresses;

const LEASES: &str = "kube-node-lease";
/// The codes of a write that would make its object too large or invalid.
const UNFIT: [u16; 2] = [413, 422];
/// By [`weight`]. The largest status of a pod that the store takes weighs about half of it.
const WEIGHT_BYTES_MAX: usize = 64 << 20;
/// The limit for one report. Each is compared with all stored ones. An agent reports about ten.
const CONDITIONS_MAX: usize = 64;
/// The most interfaces that a pod can have, with the most addresses, take about half of it.
const NETWORK_STATUS_BYTES_MAX: usize = 32 << 10;

/// Why a report was not taken.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The report is malformed.
    #[error("{what} of node {node} cannot be read")]
    Decode {
        what: &'static str,
        node: String,
        #[source]
        source: codec::DecodeError,
    },
    /// It could not be written.
    #[error("report of node {node} not written")]
    Write {
        node: String,
        #[source]
        source: WriteError,
    },
}

/// Takes the reports of one node's session.
pub(crate) struct Reports {
    node: String,
    writer: Writer,
    recorder: Recorder,
    lease_seconds: i32,
    /// The node's last reported status. It is written again if the node was declared dead and returns.
    last_status: Option<NodeStatus>,
    /// The faults of the proxy's last report.
    proxy_faults: Vec<fairlead_proto_proxy::Fault>,
}

impl Reports {
    pub(crate) fn new(node: &str, writer: Writer, recorder: &Recorder, lease_seconds: i32) -> Self {
        Self {
            node: node.to_owned(),
            writer,
            recorder: recorder.speaking_as("kubelet", Some(node)),
            lease_seconds,
            last_status: None,
            proxy_faults: Vec::new(),
        }
    }

    /// Creates the Node, or updates it from the agent's report. Other writers' fields stay: the spec (taints,
    /// cordon, pod range) and the labels that the agent does not set.
    pub(crate) async fn register(&mut self, node_json: &[u8]) -> Result<(), Error> {
        let mut reported: Node = self.decode("the object", node_json)?;
        reported.metadata = ObjectMeta {
            name: Some(self.node.clone()),
            labels: reported.metadata.labels,
            annotations: reported.metadata.annotations,
            ..ObjectMeta::default()
        };
        self.last_status = reported.status.clone();
        let name = ObjectName::cluster(&self.node);
        let before = self.writer.get::<Node>(&name).ok().flatten();
        if before.is_none() {
            let (mut new, snapshot) = (reported.clone(), self.writer.store().snapshot());
            let refused = restrict_node(&self.node, Way::Session, None, &mut new, &snapshot);
            drop(snapshot);
            match self.writer.create(new).await {
                Ok(_) => {
                    info!(node = self.node, "node registered");
                    self.tell_refused(refused).await;
                    return self.heartbeat().await;
                }
                Err(WriteError::Exists(_)) => {}
                Err(source) => return Err(self.not_written(source)),
            }
        }
        let change = |node: &mut Node| {
            let (labels, annotations) = (&reported.metadata.labels, &reported.metadata.annotations);
            if let Some(labels) = labels {
                node.metadata
                    .labels
                    .get_or_insert_default()
                    .extend(labels.clone());
            }
            if let Some(annotations) = annotations {
                node.metadata
                    .annotations
                    .get_or_insert_default()
                    .extend(annotations.clone());
            }
            if let Some(status) = &reported.status {
                set_node_status(node, status);
            }
        };
        let written = self.write_node(change).await;
        written.map_err(|source| self.not_written(source))?;
        self.tell_readiness(before.as_ref()).await;
        self.heartbeat().await
    }

    /// Takes over the node's status.
    pub(crate) async fn node_status(&mut self, status_json: &[u8]) -> Result<(), Error> {
        let status: NodeStatus = self.decode("the status", status_json)?;
        let name = ObjectName::cluster(&self.node);
        let change = |node: &mut Node| set_node_status(node, &status);
        let before = self.writer.get::<Node>(&name).ok().flatten();
        let written = self.write_node(change).await;
        self.last_status = Some(status.clone());
        self.done(written)?;
        self.tell_readiness(before.as_ref()).await;
        Ok(())
    }

    /// Writes those of the node's changes to its Node that it may make, and records an event about each other one.
    async fn write_node(&self, mut change: impl FnMut(&mut Node) + Send) -> Result<(), WriteError> {
        let (name, mut refused) = (ObjectName::cluster(&self.node), Vec::new());
        let restricted = |node: &mut Node| refused = self.change_node(node, &mut change);
        let written = self.writer.update::<Node>(&name, None, restricted).await;
        refused.extend(unfitness(&written));
        if unfitness(&written).is_none() {
            written?;
        }
        self.tell_refused(refused).await;
        Ok(())
    }

    /// Returns why parts of the change were taken back.
    fn change_node(&self, node: &mut Node, change: impl FnOnce(&mut Node)) -> Vec<String> {
        let (old, snapshot) = (node.clone(), self.writer.store().snapshot());
        change(node);
        let refused = restrict_node(&self.node, Way::Session, Some(&old), node, &snapshot);
        note_new_addresses(&old, node, Timestamp::now());
        refused
    }

    async fn tell_refused(&self, refused: Vec<String>) {
        for why in refused {
            warn!(node = self.node, why, "part of a report refused");
            self.warn_on_node("ReportRefused", why).await;
        }
    }

    async fn warn_on_node(&self, reason: &str, message: String) {
        // A report can cause many warnings, each decodes the Node, and one that is dropped waits for nothing.
        tokio::task::yield_now().await;
        let node = self.writer.get::<Node>(&ObjectName::cluster(&self.node));
        let Some(about) = node.ok().flatten().map(|node| About::object(&node)) else {
            return;
        };
        self.recorder
            .record(&about, EventType::Warning, reason, message)
            .await;
    }

    /// Records that the node became ready or not ready.
    async fn tell_readiness(&self, before: Option<&Node>) {
        let now = self.writer.get::<Node>(&ObjectName::cluster(&self.node));
        let status = now.ok().flatten().and_then(|node| node.status);
        let (Some(before), Some(status)) = (before, &status) else {
            return;
        };
        let was_ready = before.status.as_ref().is_some_and(is_ready);
        let reason = match (was_ready, is_ready(status)) {
            (false, true) => "NodeReady",
            (true, false) => "NodeNotReady",
            _ => return,
        };
        let message = format!("Node {} status is now: {reason}", self.node);
        self.recorder
            .record(&About::object(before), EventType::Normal, reason, message)
            .await;
    }

    /// Renews the node's lease; a node that was declared dead is alive again. Also follows its patched capacity.
    pub(crate) async fn heartbeat(&mut self) -> Result<(), Error> {
        let now = MicroTime(Timestamp::now());
        let name = ObjectName::new(LEASES, &self.node);
        let renew = |lease: &mut Lease| {
            let spec = lease.spec.get_or_insert_default();
            spec.renew_time = Some(now.clone());
            spec.holder_identity = Some(self.node.clone());
            spec.lease_duration_seconds = Some(self.lease_seconds);
        };
        match self.writer.update::<Lease>(&name, None, renew).await {
            Err(WriteError::Missing(_)) => {
                let created = self.writer.create(self.lease(now.clone())).await;
                created.map_err(|source| self.not_written(source))?;
            }
            other => {
                other.map_err(|source| self.not_written(source))?;
            }
        }
        let Some(status) = self.last_status.clone() else {
            return Ok(());
        };
        let written = self
            .writer
            .update::<Node>(&ObjectName::cluster(&self.node), None, |node| {
                // An agent reports its status only when it changes, but the rule that refused it may change too.
                if is_declared_dead(node) || has_refused_address(node) {
                    self.change_node(node, |node| set_node_status(node, &status));
                } else if let Some(stored) = &mut node.status {
                    offer_advertised(stored, &status);
                }
            })
            .await;
        self.done(written)
    }

    /// Takes over a pod's status. Conditions the node does not report are other writers'.
    pub(crate) async fn pod_status(&self, report: &node::PodStatus) -> Result<(), Error> {
        let status: PodStatus = self.decode("a pod's status", &report.status_json)?;
        let name = ObjectName::new(&report.namespace, &report.name);
        let mut refused = Vec::new();
        let change = |pod: &mut Pod| {
            if self.is_ours(pod) && mirrors::stands_for(pod, &report.uid) {
                let mut new = without_gates(pod, status.clone());
                devices::keep_claims(pod, &mut new);
                let snapshot = self.writer.store().snapshot();
                refused = restrict_pod_status(&self.node, pod, &mut new, &snapshot);
                pod.status = Some(merged(pod.status.take().unwrap_or_default(), new));
                set_network_status(pod, &report.network_status);
            }
        };
        let written = self.writer.update::<Pod>(&name, None, change).await;
        refused.extend(unfitness(&written));
        self.done(written)?;
        self.tell_refused(refused).await;
        Ok(())
    }

    /// Handles a report that a pod has left its node. A terminating pod is now removed.
    pub(crate) async fn pod_gone(&self, report: &node::PodGone) -> Result<(), Error> {
        let name = ObjectName::new(&report.namespace, &report.name);
        let pod = self
            .writer
            .get::<Pod>(&name)
            .map_err(|source| self.not_written(source))?;
        let Some(pod) = pod.filter(|pod| pod.uid() == report.uid && self.is_ours(pod)) else {
            return Ok(());
        };
        if !pod.is_terminating() {
            warn!(node = self.node, pod = %name, "reported gone, but nobody asked for that");
            return Ok(());
        }
        let deleted = self
            .writer
            .delete(&kinds::POD, &name, Some(&report.uid), Grace::Immediate)
            .await;
        self.done(deleted)
    }

    /// Records an event about the node, one of its pods, or a Service.
    pub(crate) async fn event(&self, event: &node::Event) -> Result<(), Error> {
        let (kind, about) = (event.kind.as_str(), (&*event.namespace, &*event.name));
        if !may_tell_of(&self.node, kind, about, &self.writer.store().snapshot()) {
            // The object may just have been deleted.
            debug!(
                node = self.node,
                kind,
                name = event.name,
                "event about something not the node's"
            );
            return Ok(());
        }
        let (mut uid, mut field_path) = (event.uid.clone(), None);
        let name = match kind {
            "Pod" => {
                let name = ObjectName::new(&event.namespace, &event.name);
                let pod = self
                    .writer
                    .get::<Pod>(&name)
                    .map_err(|source| self.not_written(source))?;
                let Some(pod) = pod else {
                    return Ok(());
                };
                if uid.is_empty() || mirrors::stands_for(&pod, &uid) {
                    uid = pod.uid().to_owned();
                }
                field_path = path_of_container(&pod, &event.container);
                name
            }
            // Agents report on real servers and on the ports of Services.
            "Service" => {
                let name = ObjectName::new(&event.namespace, &event.name);
                let service = self
                    .writer
                    .get::<Service>(&name)
                    .map_err(|source| self.not_written(source))?;
                let Some(found) = service.and_then(|service| service.metadata.uid) else {
                    return Ok(());
                };
                uid = found;
                name
            }
            _ => ObjectName::cluster(&event.name),
        };
        let about = About {
            api_version: "v1".to_owned(),
            kind: event.kind.clone(),
            name,
            uid,
        };
        let event_type = if event.r#type == "Warning" {
            EventType::Warning
        } else {
            EventType::Normal
        };
        self.recorder
            .about_part(field_path)
            .record(&about, event_type, &event.reason, &event.message)
            .await;
        Ok(())
    }

    fn is_ours(&self, pod: &Pod) -> bool {
        pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()) == Some(&self.node)
    }

    fn lease(&self, now: MicroTime) -> Lease {
        let name = ObjectName::cluster(&self.node);
        // The lease goes with its node.
        let node = self.writer.get::<Node>(&name).ok().flatten();
        let owner = node.map(|node| OwnerReference {
            api_version: "v1".to_owned(),
            kind: "Node".to_owned(),
            name: self.node.clone(),
            uid: node.uid().to_owned(),
            ..OwnerReference::default()
        });
        Lease {
            metadata: ObjectMeta {
                name: Some(self.node.clone()),
                namespace: Some(LEASES.to_owned()),
                owner_references: owner.map(|owner| vec![owner]),
                ..ObjectMeta::default()
            },
            spec: Some(LeaseSpec {
                holder_identity: Some(self.node.clone()),
                lease_duration_seconds: Some(self.lease_seconds),
                renew_time: Some(now),
                ..LeaseSpec::default()
            }),
        }
    }

    fn decode<T: serde::de::DeserializeOwned>(
        &self,
        what: &'static str,
        json: &[u8],
    ) -> Result<T, Error> {
        self.check_weight(what, weight::of_json(json))?;
        codec::from_slice(json).map_err(|source| self.unreadable(what, source))
    }

    /// Three bytes of a report can make a struct of a kilobyte.
    fn check_weight(&self, what: &'static str, bytes: usize) -> Result<(), Error> {
        if bytes <= WEIGHT_BYTES_MAX {
            return Ok(());
        }
        let mib = WEIGHT_BYTES_MAX >> 20;
        let why = format!("it would take more than {mib} MiB once decoded; shorten it");
        Err(self.unreadable(what, serde::de::Error::custom(why)))
    }

    fn unreadable(&self, what: &'static str, source: codec::DecodeError) -> Error {
        Error::Decode {
            what,
            node: self.node.clone(),
            source,
        }
    }

    /// A report about a deleted object is only late, so it is no error.
    fn done<T>(&self, written: Result<T, WriteError>) -> Result<(), Error> {
        match written {
            Ok(_) | Err(WriteError::Missing(_)) => Ok(()),
            // A new session would repeat the report, and one pod could so keep its node from reporting.
            Err(WriteError::Refused(status)) if UNFIT.contains(&status.code) => {
                warn!(node = self.node, why = status.message, "report refused");
                Ok(())
            }
            Err(source) => Err(self.not_written(source)),
        }
    }

    fn not_written(&self, source: WriteError) -> Error {
        Error::Write {
            node: self.node.clone(),
            source,
        }
    }
}

/// Why a write was too large or invalid, if it was.
fn unfitness<T>(written: &Result<T, WriteError>) -> Option<String> {
    match written {
        Err(WriteError::Refused(status)) if UNFIT.contains(&status.code) => {
            Some(status.message.clone())
        }
        _ => None,
    }
}

fn set_node_status(node: &mut Node, status: &NodeStatus) {
    let old = node.status.take().unwrap_or_default();
    let mut new = status.clone();
    // They come in a report of their own.
    new.volumes_in_use = old.volumes_in_use;
    new.volumes_attached = old.volumes_attached;
    new.conditions = node_conditions(old.conditions, new.conditions);
    if let Some(capacity) = &mut new.capacity {
        capacity.retain(|name, amount| !is_retired(name, amount, old.capacity.as_ref()));
    }
    // Operators advertise devices by patching the status. The agent does not know of them.
    let amounts = old.capacity.into_iter().flatten();
    for (name, amount) in amounts.filter(|(name, _)| kinds::is_extended(name)) {
        new.capacity
            .get_or_insert_default()
            .entry(name)
            .or_insert(amount);
    }
    offer_advertised(&mut new, status);
    node.status = Some(new);
}

/// As with kubelet, an extended resource that the agent does not report is allocatable to the full capacity.
fn offer_advertised(stored: &mut NodeStatus, reported: &NodeStatus) {
    let is_advertised = |name: &str| {
        let mut own = [&reported.capacity, &reported.allocatable]
            .into_iter()
            .flatten();
        kinds::is_extended(name) && !own.any(|amounts| amounts.contains_key(name))
    };
    if let Some(allocatable) = &mut stored.allocatable {
        let capacity = stored.capacity.as_ref();
        allocatable
            .retain(|name, amount| !is_advertised(name) && !is_retired(name, amount, capacity));
    }
    let capacity = stored.capacity.iter().flatten();
    for (name, amount) in capacity.filter(|(name, _)| is_advertised(name)) {
        let allocatable = stored.allocatable.get_or_insert_default();
        allocatable.insert(name.clone(), amount.clone());
    }
}

/// An agent reports 0 of each resource that has ever had a device plugin. That must not bring back a resource that an
/// administrator has removed from the `capacity`.
fn is_retired(
    name: &str,
    amount: &Quantity,
    capacity: Option<&BTreeMap<String, Quantity>>,
) -> bool {
    kinds::is_extended(name)
        && amount.0 == "0"
        && capacity.is_none_or(|all| !all.contains_key(name))
}

/// The reported conditions, after those of other writers: some tools take the last condition for `Ready`. A condition
/// that did not change keeps the time of its last change.
fn node_conditions(
    old: Option<Vec<NodeCondition>>,
    reported: Option<Vec<NodeCondition>>,
) -> Option<Vec<NodeCondition>> {
    /// The agent's own conditions that end when it no longer reports them.
    const OPTIONAL: [&str; 5] = [
        "ObjectsSetAside",
        "CapabilitiesLimited",
        fairlead_api::network::PORTS_CLOSED,
        fairlead_api::encryption::UNAVAILABLE,
        fairlead_api::source_filter::FILTERED,
    ];
    let (mut conditions, mut reported) = (Vec::new(), reported.unwrap_or_default());
    reported.truncate(CONDITIONS_MAX);
    for old in old.into_iter().flatten() {
        match reported.iter_mut().find(|new| new.type_ == old.type_) {
            Some(new) => keep_time_or_none(new, [&old]),
            None if !OPTIONAL.contains(&old.type_.as_str()) => conditions.push(old),
            None => {}
        }
    }
    conditions.append(&mut reported);
    Some(conditions).filter(|conditions| !conditions.is_empty())
}

fn is_ready(status: &NodeStatus) -> bool {
    let conditions = status.conditions.as_deref().unwrap_or_default();
    conditions
        .iter()
        .any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// A node may describe the interfaces of a pod that names networks. No other annotation is the node's to write.
fn set_network_status(pod: &mut Pod, status: &str) {
    if (1..=NETWORK_STATUS_BYTES_MAX).contains(&status.len())
        && let Some(annotations) = &mut pod.metadata.annotations
        && annotations.contains_key(attachment::NETWORKS)
    {
        annotations.insert(attachment::STATUS.to_owned(), status.to_owned());
    }
}

/// A node repeats the conditions of readiness gates as it got them, and they may have changed since.
fn without_gates(pod: &Pod, mut reported: PodStatus) -> PodStatus {
    const OWN: [&str; 4] = [
        "PodReadyToStartContainers",
        "Initialized",
        "ContainersReady",
        "Ready",
    ];
    let gates = pod
        .spec
        .iter()
        .flat_map(|spec| spec.readiness_gates.iter().flatten());
    let gates = gates.map(|gate| gate.condition_type.as_str());
    let gates: HashSet<&str> = gates.filter(|gate| !OWN.contains(gate)).collect();
    if let Some(conditions) = &mut reported.conditions {
        conditions.retain(|condition| !gates.contains(condition.type_.as_str()));
    }
    reported
}

fn merged(old: PodStatus, mut new: PodStatus) -> PodStatus {
    let mut conditions = new.conditions.take().unwrap_or_default();
    conditions.truncate(CONDITIONS_MAX);
    let reported_count = conditions.len();
    for condition in old.conditions.into_iter().flatten() {
        match conditions[..reported_count]
            .iter_mut()
            .find(|reported| reported.type_ == condition.type_)
        {
            Some(reported) => keep_time_or_none(reported, [&condition]),
            // These two are the node's own, and end when it no longer reports them.
            None if [RESIZE_PENDING, RESIZE_IN_PROGRESS].contains(&condition.type_.as_str()) => {}
            None => conditions.push(condition),
        }
    }
    new.conditions = Some(conditions).filter(|conditions| !conditions.is_empty());
    new.qos_class = new.qos_class.or(old.qos_class);
    new.start_time = old.start_time.or(new.start_time);
    new
}

/// How an event names a container. `None` if the pod has none of that name.
fn path_of_container(pod: &Pod, name: &str) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    let mut init = spec.init_containers.iter().flatten();
    let mut ephemeral = spec.ephemeral_containers.iter().flatten();
    let list = if spec.containers.iter().any(|one| one.name == name) {
        "containers"
    } else if init.any(|one| one.name == name) {
        "initContainers"
    } else {
        ephemeral.find(|one| one.name == name)?;
        "ephemeralContainers"
    };
    Some(format!("spec.{list}{{{name}}}"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn nodes_report_keeps_the_conditions_of_other_writers() {
        let condition = |name: &str, year: u32| json!({"type": name, "status": "True", "lastTransitionTime": format!("{year}-01-01T00:00:00Z")});
        let [ready, own, foreign] =
            ["Ready", "ObjectsSetAside", "KernelDeadlock"].map(|name| condition(name, 2025));
        let mut node: Node =
            serde_json::from_value(json!({"status": {"conditions": [own, ready, foreign]}}))
                .unwrap();
        let reported = json!({"conditions": [condition("Ready", 2026)]});
        set_node_status(&mut node, &serde_json::from_value(reported).unwrap());
        assert_eq!(json!(node.status), json!({"conditions": [foreign, ready]}));
    }

    #[test]
    fn report_adds_few_conditions() {
        let many = (0..1000).map(|number| json!({"type": number.to_string(), "status": "True"}));
        let status = json!({"conditions": Value::from_iter(many)});
        let of_pod = merged(
            PodStatus::default(),
            serde_json::from_value(status.clone()).unwrap(),
        );
        assert_eq!(of_pod.conditions.unwrap().len(), 64);
        let mut node = Node::default();
        set_node_status(&mut node, &serde_json::from_value(status).unwrap());
        assert_eq!(node.status.unwrap().conditions.unwrap().len(), 64);
    }

    #[test]
    fn resize_conditions_end_when_the_node_omits_them() {
        let conditions = [RESIZE_PENDING, "example.com/gate", RESIZE_IN_PROGRESS]
            .map(|name| json!({"type": name, "status": "True"}));
        let old = serde_json::from_value(json!({"conditions": conditions})).unwrap();
        let kept = merged(old, PodStatus::default()).conditions;
        assert_eq!(json!(kept), json!([conditions[1]]));
    }

    #[test]
    fn report_keeps_the_extended_resources_of_a_node() {
        let status = |amounts| json!({"capacity": amounts, "allocatable": amounts});
        let stored = json!({"status": status(json!({"memory": "1", "example.com/gpu": "2"}))});
        let mut node: Node = serde_json::from_value(stored).unwrap();
        let reported = serde_json::from_value(status(json!({"cpu": "4"}))).unwrap();
        set_node_status(&mut node, &reported);
        assert_eq!(
            json!(node.status),
            status(json!({"cpu": "4", "example.com/gpu": "2"}))
        );
    }

    #[test]
    fn removed_resource_of_a_plugin_returns_only_with_devices() {
        let status = |amounts| json!({"capacity": amounts, "allocatable": amounts});
        let report = |count: &str| -> NodeStatus {
            serde_json::from_value(status(json!({"a.io/kept": "0", "a.io/old": count}))).unwrap()
        };
        let mut node = Node {
            status: Some(report("0")),
            ..Node::default()
        };
        let stored = node.status.as_mut().unwrap();
        stored.capacity.as_mut().unwrap().remove("a.io/old");
        let without = status(json!({"a.io/kept": "0"}));
        offer_advertised(stored, &report("0"));
        assert_eq!(json!(node.status), without);
        set_node_status(&mut node, &report("0"));
        assert_eq!(json!(node.status), without);
        set_node_status(&mut node, &report("2"));
        assert_eq!(node.status, Some(report("2")));
    }

    #[test]
    fn patched_capacity_decides_what_is_allocatable() {
        let status = |capacity: Value, allocatable: Value| -> NodeStatus {
            serde_json::from_value(json!({"capacity": capacity, "allocatable": allocatable}))
                .unwrap()
        };
        let reported = status(
            json!({"cpu": "4", "a.io/gpu": "2"}),
            json!({"cpu": "3", "a.io/gpu": "1"}),
        );
        let mut stored = status(
            json!({"cpu": "4", "a.io/gpu": "2", "a.io/new": "5", "a.io/grown": "8"}),
            json!({"cpu": "3", "a.io/gpu": "1", "a.io/grown": "4", "a.io/removed": "1"}),
        );
        offer_advertised(&mut stored, &reported);
        assert_eq!(
            json!(stored.allocatable),
            json!({"cpu": "3", "a.io/gpu": "1", "a.io/new": "5", "a.io/grown": "8"})
        );
    }

    #[test]
    fn reported_status_keeps_conditions_and_times_of_others() {
        let old = serde_json::from_value(json!({
            "qosClass": "Burstable",
            "conditions": [
                {"type": "PodScheduled", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"},
                {"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:05Z"},
            ],
        }))
        .unwrap();
        let new = serde_json::from_value(json!({
            "phase": "Running",
            "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:09:00Z"}],
        }))
        .unwrap();
        let merged = serde_json::to_value(merged(old, new)).unwrap();
        assert_eq!(merged["phase"], "Running");
        assert_eq!(merged["qosClass"], "Burstable");
        assert_eq!(
            merged["conditions"][0]["lastTransitionTime"],
            "2026-01-01T00:00:05Z"
        );
        assert_eq!(merged["conditions"][1]["type"], "PodScheduled");
    }
}
