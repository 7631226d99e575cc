//! Where probes start.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::{fmt, thread};

use anyhow::{Result, ensure};
use testbed::cluster::{Cluster, Host};
use testbed::traffic::{Exchange, Probe, Probed};

use super::workloads::web;

/// A host's processes, or the pod `web-N` of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    Host(Host),
    PodOn(Host),
}

impl Origin {
    /// Sends all probes at once. That takes a process, because its cgroup decides how a socket reaches Services.
    pub(super) fn send(self, cluster: &Cluster, probes: &[Probe]) -> Result<Vec<Probed>> {
        let traffic = cluster.workspace().binary("traffic")?;
        let launch = match self {
            Self::Host(host) => cluster.launch(host, traffic)?,
            Self::PodOn(node) => {
                let pod = cluster.process_of("default", &web(node))?;
                cluster.launch_in_pod(&pod, traffic)?
            }
        };
        let arguments = ["probe".to_owned(), serde_json::to_string(probes)?];
        let done = launch.arguments(arguments).command()?.output()?;
        let errors = String::from_utf8_lossy(&done.stderr);
        ensure!(done.status.success(), "probe from {self}: {errors}");
        Ok(serde_json::from_slice(&done.stdout)?)
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Host(host) => write!(f, "{host}"),
            Self::PodOn(node) => write!(f, "pod {}", web(*node)),
        }
    }
}

pub(super) fn probe(address: IpAddr, port: u16, exchange: Exchange) -> Probe {
    let target = SocketAddr::new(address, port);
    Probe { target, exchange }
}

/// Sends probes from all their origins at once, and returns the outcomes in the same order.
pub(super) fn send_all(cluster: &Cluster, probes: &[(Origin, Probe)]) -> Result<Vec<Probed>> {
    let mut by_origin = BTreeMap::<Origin, Vec<Probe>>::new();
    for (origin, probe) in probes {
        by_origin.entry(*origin).or_default().push(probe.clone());
    }
    let mut outcomes = BTreeMap::new();
    thread::scope(|scope| {
        let senders = by_origin.iter().map(|(origin, probes)| {
            let sender = scope.spawn(move || origin.send(cluster, probes));
            (*origin, sender)
        });
        for (origin, sender) in Vec::from_iter(senders) {
            let sent = sender.join().expect("a sender does not panic")?;
            outcomes.insert(origin, sent.into_iter());
        }
        anyhow::Ok(())
    })?;
    let in_order = probes.iter().map(|(origin, _)| {
        let next = outcomes.get_mut(origin).and_then(Iterator::next);
        next.expect("each probe has an outcome")
    });
    Ok(in_order.collect())
}
