//! The proxy's state, for the rest of the agent.

use std::{collections::BTreeMap, io, time::Duration};

use fairlead_proto_node::ProxyStatus;
use fairlead_proto_proxy::Fault;
use tokio::{sync::watch, time::Instant};

use crate::wanted::Wanted;

/// A shorter fault is not reported: an item may arrive a moment before one that it refers to.
const FAULT_AGE_MIN: Duration = Duration::from_secs(1);
/// Each becomes an event, and every node may have the same.
const FAULTS_MAX: usize = 32;
/// A reason may quote a user's text, and all of them must fit into one report.
const REASON_BYTES_MAX: usize = 2048;

#[derive(Clone, Copy, Default)]
pub(crate) struct Progress {
    /// That of the last [`Wanted`] that is in force.
    pub(crate) serial: u64,
    /// Whether the proxy is broken, so that nothing should wait for it.
    pub(crate) is_away: bool,
}

#[derive(Default)]
pub(crate) struct Outlet {
    pub(crate) progress: watch::Sender<Progress>,
    pub(crate) status: watch::Sender<Option<ProxyStatus>>,
    /// When each present fault appeared, by key and reason.
    faults: BTreeMap<(String, String), Instant>,
}

impl Outlet {
    /// `wanted` is in force, but for these faults.
    pub(crate) fn serves(&mut self, wanted: &Wanted, faults: Vec<Fault>) {
        let listeners = wanted.listeners.iter();
        let sound = listeners.filter(|(key, _)| faults.iter().all(|fault| fault.key != **key));
        let ports = sound.map(|(_, port)| *port).collect();
        let before = std::mem::take(&mut self.faults);
        for Fault { key, reason } in faults {
            let fault = (key, reason);
            let since = before.get(&fault).copied().unwrap_or_else(Instant::now);
            self.faults.insert(fault, since);
        }
        let faults = self.faults.iter();
        let lasting = faults.filter(|(_, since)| since.elapsed() >= FAULT_AGE_MIN);
        let faults = fair_share(lasting.map(|((key, reason), _)| Fault {
            key: key.clone(),
            reason: reason.clone(),
        }));
        // The ports of a state from disk are unknown, and the control plane still has the last report.
        if wanted.items.is_some() {
            self.report(ports, faults);
        }
        self.progress.send_replace(Progress {
            serial: wanted.serial,
            is_away: false,
        });
    }

    /// Takes the node out of the VIPs, and ends all waits.
    pub(crate) fn give_up(&self, error: &io::Error) {
        let fault = Fault {
            key: String::new(),
            reason: error.to_string(),
        };
        self.report(Vec::new(), vec![fault]);
        self.progress
            .send_modify(|progress| progress.is_away = true);
    }

    fn report(&self, ports: Vec<u32>, faults: Vec<Fault>) {
        let status = Some(ProxyStatus { ports, faults });
        if *self.status.borrow() != status {
            self.status.send_replace(status);
        }
    }
}

/// At most [`FAULTS_MAX`] of `faults`. Namespaces take turns, so that one cannot hide the faults of others.
fn fair_share(faults: impl Iterator<Item = Fault>) -> Vec<Fault> {
    let mut counts = BTreeMap::<String, usize>::new();
    let mut turns = Vec::new();
    for mut fault in faults {
        let end = fault.reason.floor_char_boundary(REASON_BYTES_MAX);
        fault.reason.truncate(end);
        let count = counts.entry(namespace(&fault.key).to_owned()).or_default();
        *count += 1;
        turns.push((*count, fault));
    }
    turns.sort_by_key(|(turn, _)| *turn);
    turns.truncate(FAULTS_MAX);
    turns.into_iter().map(|(_, fault)| fault).collect()
}

/// The namespace in an item's key, or the name of its IngressClass. Empty for the cluster's other items.
fn namespace(key: &str) -> &str {
    let mut parts = key.split('/');
    let found = match parts.next() {
        Some("listener" | "site" | "route") => parts.nth(1),
        // The key of a host outside the cluster names its Ingress.
        Some("upstream" | "certificate") => parts.find(|part| *part != "Ingress"),
        _ => None,
    };
    found.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_namespace_cannot_hide_the_faults_of_another() {
        let mut keys = Vec::new();
        for number in 0..FAULTS_MAX {
            keys.push(format!("certificate/loud/{number}"));
            keys.push(format!("route/Ingress/loud/web-{number}/0"));
        }
        keys.push("route/Ingress/quiet/web/0".to_owned());
        let shared = fair_share(keys.into_iter().map(|key| Fault {
            key,
            reason: "ä".repeat(100_000),
        }));
        assert_eq!(shared[0].reason.len(), REASON_BYTES_MAX);
        assert_eq!(shared.len(), FAULTS_MAX);
        assert_eq!(shared[1].key, "route/Ingress/quiet/web/0");
    }
}
