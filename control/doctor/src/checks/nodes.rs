//! Nodes: their conditions and progress, their tables, drops and MTU.

use std::collections::BTreeMap;

use fairlead_api::{
    doctor::Check,
    network::{MONITORING_PORTS_CLOSED, PORTS_CLOSED},
};
use fairlead_objects::{Cache, pod_state};
use fairlead_views::{
    doctor::Subject,
    status::NodeProgress,
    vitals::{Rate, Table},
};
use k8s_openapi::api::core::v1::{Node, NodeCondition};

use super::workload::owner_of;
use crate::{
    facts::Facts,
    symptom::{Symptom, describe, percent, span, subject_of},
};

const LAG_MS_MAX: u64 = 30_000;
/// Each of these drops loses a packet that the node should have delivered.
const LOSSES: [&str; 5] = [
    "SnatExhausted",
    "NatExhausted",
    "EncapsulationFailed",
    "RewriteFailed",
    "TooBig",
];
/// These occur for moments while nodes and pods change. A steady stream of them is a fault.
const DISAGREEMENTS: [&str; 9] = [
    "NoKey",
    "NotEncrypted",
    "UnknownVni",
    "UnknownPeer",
    "UnknownBackend",
    "NoLocalBackend",
    "FamilyMismatch",
    "HopLimit",
    "PolicyUnknown",
];
const STEADY_PER_MINUTE: u64 = 60;
/// Other drops are a policy's work or a client's fault, and are mentioned only at this rate.
const NOTABLE_PER_MINUTE: u64 = 600;

pub(super) fn check(facts: &Facts, found: &mut Vec<Symptom>) {
    for node in facts.objects.nodes.iter() {
        found.extend(readiness(node).map(|it| with_pods(it, &facts.objects)));
        found.extend(pressure(node));
        found.extend(closed_ports(node));
    }
    found.extend(facts.nodes.progress.iter().filter_map(behind));
    for (subject, reading) in facts.node_readings() {
        found.extend(tables(&subject, &reading.vitals.tables));
        found.extend(untracked(&subject, &reading.vitals.untracked));
        found.extend(drops(&subject, &reading.vitals.drops));
        found.extend(overlaps(&subject, &reading.vitals.overlaps));
    }
    mtus(facts, found);
}

pub(super) fn is_ready(node: &Node) -> bool {
    conditions(node).any(|one| one.type_ == "Ready" && one.status == "True")
}

pub(super) fn conditions(node: &Node) -> impl Iterator<Item = &NodeCondition> {
    let status = node.status.iter();
    status.flat_map(|status| status.conditions.iter().flatten())
}

fn readiness(node: &Node) -> Option<Symptom> {
    if is_ready(node) {
        return None;
    }
    let subject = subject_of(node);
    let name = &subject.name;
    let ready = conditions(node).find(|one| one.type_ == "Ready");
    let (mut message, remedy) = match ready.filter(|ready| ready.status == "False") {
        Some(ready) => (
            format!(
                "It is not ready: {}.",
                ready.message.as_deref().unwrap_or("no reason")
            ),
            format!(
                "Read {}, and `journalctl -u fairlead-agent` on {name}.",
                describe(&subject)
            ),
        ),
        None => (
            "Its agent has no session with the leader.".to_owned(),
            format!(
                "Read `journalctl -u fairlead-agent` on {name}. If the machine is gone, run `kubectl delete node {name}`."
            ),
        ),
    };
    let is_cordoned = node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true);
    if is_cordoned {
        message += " It is cordoned, so this may be maintenance.";
    }
    let changed = ready.and_then(|ready| ready.last_transition_time.as_ref());
    let began = changed.or(node.metadata.creation_timestamp.as_ref());
    let symptom = Symptom::new(Check::NodeNotReady, subject, &message, &remedy);
    Some(symptom.info_if(is_cordoned).began(began.map(|time| time.0)))
}

/// The pods of a node that is not ready have no symptom of their own.
fn with_pods(mut symptom: Symptom, objects: &Cache) -> Symptom {
    let node = symptom.subject.name.clone();
    for pod in objects
        .pods_on(&node)
        .filter(|pod| !pod_state::has_ended(pod))
    {
        symptom = symptom
            .affects(owner_of(pod, objects))
            .affects(subject_of(&**pod));
    }
    symptom
}

pub(super) fn pressures(node: &Node) -> impl Iterator<Item = &NodeCondition> {
    conditions(node).filter(|it| it.type_.ends_with("Pressure") && it.status == "True")
}

fn pressure(node: &Node) -> Option<Symptom> {
    let pressed: Vec<_> = pressures(node).collect();
    let times = pressed
        .iter()
        .map(|one| one.last_transition_time.as_ref().map(|time| time.0));
    let began = times.min()?;
    let names: Vec<_> = pressed.iter().map(|one| one.type_.as_str()).collect();
    let message = format!("It has {}, and evicts pods.", names.join(" and "));
    let remedy =
        "Find the largest pods with `kubectl top pods -A`, set their limits, or add capacity.";
    Some(Symptom::new(Check::NodePressure, subject_of(node), &message, remedy).began(began))
}

fn closed_ports(node: &Node) -> Option<Symptom> {
    let closed = conditions(node).find(|it| it.type_ == PORTS_CLOSED && it.status == "True")?;
    let told = closed.message.as_deref().unwrap_or_default();
    // The node's own commands follow the first sentence.
    let fault = told.split_once(". ").map_or(told, |(fault, _)| fault);
    let (subject, message) = (subject_of(node), format!("It reports: {fault}."));
    let remedy = format!(
        "Open these ports in the firewall of {}. `journalctl -u fairlead-agent` there shows the rules.",
        subject.name
    );
    let symptom = Symptom::new(Check::PortsClosed, subject, &message, &remedy);
    let is_harmless = closed.reason.as_deref() == Some(MONITORING_PORTS_CLOSED);
    let began = closed.last_transition_time.as_ref().map(|time| time.0);
    Some(symptom.info_if(is_harmless).began(began))
}

fn behind(progress: &NodeProgress) -> Option<Symptom> {
    let message = if !progress.connected {
        return None;
    } else if !progress.error.is_empty() {
        format!("It cannot apply its state: {}", progress.error)
    } else if progress.lag_ms > LAG_MS_MAX {
        let wait = span(i64::try_from(progress.lag_ms / 1000).unwrap_or(i64::MAX));
        format!(
            "It has not caught up with its state for {wait}, so it may forward to old backends."
        )
    } else {
        return None;
    };
    let name = &progress.node;
    let remedy = format!("Read `netctl status`, and `journalctl -u fairlead-agent` on {name}.");
    let subject = Subject::new("Node", "", name);
    Some(Symptom::new(Check::NodeBehind, subject, &message, &remedy))
}

fn tables(subject: &Subject, tables: &[Table]) -> Option<Symptom> {
    let filled = tables
        .iter()
        .filter_map(|one| Some((percent(one.used, one.capacity)?, one)));
    let (full, table) = filled
        .max_by_key(|(full, _)| *full)
        .filter(|(full, _)| *full >= 85)?;
    let (name, used, capacity) = (&table.name, table.used, table.capacity);
    let message = format!("Its table `{name}` is {full} % full: {used} of {capacity}.");
    let remedy = "Remove Services, endpoints or routes that you do not need. A full table leaves new ones out.";
    let symptom = Symptom::new(Check::TableFilling, subject.clone(), &message, remedy);
    Some(symptom.critical_if(full >= 98))
}

fn untracked(subject: &Subject, rates: &[Rate]) -> Option<Symptom> {
    let message = format!("It cannot track all flows: {}.", listed(rates.iter())?);
    let remedy = "Unless this is a flood, raise the limits under `[flows]` in its `agent.toml`. \
        Without `capacity` the flow table grows by itself, as far as the node's memory allows.";
    Some(Symptom::new(
        Check::FlowsUntracked,
        subject.clone(),
        &message,
        remedy,
    ))
}

fn drops(subject: &Subject, rates: &[Rate]) -> Option<Symptom> {
    let is_fault = |rate: &&Rate| {
        let name = rate.name.as_str();
        LOSSES.contains(&name)
            || (DISAGREEMENTS.contains(&name) && rate.per_minute >= STEADY_PER_MINUTE)
    };
    let faults = listed(rates.iter().filter(is_fault));
    let is_harmless = faults.is_none();
    let notable = rates
        .iter()
        .filter(|rate| rate.per_minute >= NOTABLE_PER_MINUTE);
    let message = format!("It drops packets: {}.", faults.or_else(|| listed(notable))?);
    let remedy = format!(
        "`netctl drop --node {}` shows their services and senders.",
        subject.name
    );
    let symptom = Symptom::new(Check::PacketsDropped, subject.clone(), &message, &remedy);
    Some(symptom.info_if(is_harmless))
}

/// `None` if there are no rates.
fn listed<'a>(rates: impl Iterator<Item = &'a Rate>) -> Option<String> {
    let texts = rates.map(|rate| format!("{} a minute for {}", rate.per_minute, rate.name));
    texts.reduce(|all, next| format!("{all}, {next}"))
}

fn overlaps(node: &Subject, networks: &[String]) -> Option<Symptom> {
    let message = format!(
        "Its network {} lies in the range of pods or of ClusterIPs. Packets for those addresses go to the wrong side.",
        networks.first()?
    );
    let remedy = "Give that interface another network. For Docker, set `bip` and `default-address-pools` in daemon.json.";
    Some(Symptom::new(
        Check::RangeOverlaps,
        node.clone(),
        &message,
        remedy,
    ))
}

fn mtus(facts: &Facts, found: &mut Vec<Symptom>) {
    let mut by_mtu: BTreeMap<u32, Vec<Subject>> = BTreeMap::new();
    for (subject, reading) in facts.node_readings() {
        if let Some(mtu) = reading.vitals.mtu {
            by_mtu.entry(mtu).or_default().push(subject);
        }
    }
    let counts = by_mtu.iter().map(|(mtu, nodes)| (nodes.len(), *mtu));
    let Some((count, usual)) = counts.max() else {
        return;
    };
    by_mtu.remove(&usual);
    for (mtu, nodes) in by_mtu {
        let message = format!(
            "Its uplink has the MTU {mtu}, and {count} of the others have {usual}. Large packets between them can be lost."
        );
        let remedy = "Give the uplinks of all nodes the same MTU.";
        let symptom = |node| Symptom::new(Check::MtuDiffers, node, &message, remedy).certain();
        found.extend(nodes.into_iter().map(symptom));
    }
}
