//! Questions about the Services that may sleep: their traffic, and the sockets of their pods on this node.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::path::Path;

use fairlead_dataplane_common::protocol;
use tokio::sync::watch;

use super::Dataplane;
use crate::Error;
use crate::kernel::netns;
use crate::kernel::socket_diag::SocketDiag;
use crate::state::sleep::SleeperPort;

/// The traffic of all ports of a Service, at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SleeperTraffic {
    /// The shortest time without traffic after which it sleeps.
    pub after_seconds: u32,
    /// Changes with each packet and each socket that this node gives to a backend.
    pub count: u64,
    /// The cookies of the connections at its pods on this node, except those among its own pods.
    pub connections: BTreeSet<u64>,
    /// Whether packets wait for it.
    pub is_wanted: bool,
    /// Whether any of its ports passes new connections.
    pub is_open: bool,
}

/// How many of its Service's ports a pod listens at.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Listeners {
    /// The maps lack the pod.
    Unknown,
    /// It listens at no port.
    None,
    /// It listens at some ports.
    Some,
    /// It listens at all ports.
    All,
}

impl Dataplane {
    /// Subscribes to the Services for which packets wait, as "namespace/name". It repeats them while they do.
    pub fn wakes(&self) -> watch::Receiver<BTreeSet<String>> {
        self.holding.wakes.clone()
    }

    /// The traffic of the Services that may sleep, and for which `is_wanted` holds. The call blocks.
    pub fn sleepers(
        &self,
        is_wanted: impl Fn(&String) -> bool,
    ) -> Result<BTreeMap<String, SleeperTraffic>, Error> {
        let ports = self.state().sleeper_ports(&is_wanted)?;
        let mut sockets = BTreeMap::new();
        let mut all = BTreeMap::<String, SleeperTraffic>::new();
        for SleeperPort {
            service,
            count,
            held,
            local,
        } in &ports
        {
            let mut connections = BTreeSet::new();
            let pods = local.iter().map(|id| &service.backends[id]);
            for pod in pods.filter(|_| service.protocol == protocol::TCP) {
                let Some(namespace) = self.pods.namespace_at(service.vpc.0, pod.address) else {
                    continue;
                };
                if !sockets.contains_key(&namespace) {
                    sockets.insert(namespace.clone(), inspect(&namespace, SocketDiag::serving)?);
                }
                let is_clients = |peer: IpAddr| {
                    peer.is_ipv4() == pod.address.is_ipv4()
                        && !peer.is_loopback()
                        && service.backends.values().all(|own| own.address != peer)
                };
                let of_clients = sockets[&namespace].iter().filter(|socket| {
                    socket.local_port() == pod.port && is_clients(socket.key.address.into())
                });
                connections.extend(of_clients.map(|socket| socket.key.cookie));
            }
            let Some(sleep) = &service.sleep else {
                continue;
            };
            for name in sleep.services.iter().filter(|name| is_wanted(name)) {
                let traffic = all.entry(name.clone()).or_default();
                traffic.after_seconds = sleep.after_seconds;
                traffic.count = traffic.count.wrapping_add(*count);
                traffic.connections.extend(&connections);
                traffic.is_wanted |= held.is_some();
                traffic.is_open |= !sleep.holds;
            }
        }
        Ok(all)
    }

    /// Whether the local pod at `address` listens at the ports of a Service that may sleep. The call blocks.
    pub fn listeners(&self, name: &str, address: IpAddr) -> Result<Listeners, Error> {
        let ports = self.state().sleeper_ports(|own| own == name)?;
        let mut wanted = Vec::new();
        let mut namespace = None;
        for SleeperPort { service, local, .. } in &ports {
            let pods = local.iter().map(|id| &service.backends[id]);
            for pod in pods.filter(|pod| pod.address == address) {
                wanted.push((service.protocol, pod.port));
                namespace = self.pods.namespace_at(service.vpc.0, address);
            }
        }
        let Some(namespace) = namespace else {
            return Ok(Listeners::Unknown);
        };
        let found = inspect(&namespace, SocketDiag::listeners)?;
        Ok(
            match wanted.iter().filter(|port| found.contains(port)).count() {
                0 => Listeners::None,
                count if count < wanted.len() => Listeners::Some,
                _ => Listeners::All,
            },
        )
    }
}

/// Lists sockets in a pod's namespace. A pod that has just been removed has none.
fn inspect<T: Send>(
    namespace: &Path,
    list: fn(&SocketDiag) -> io::Result<Vec<T>>,
) -> Result<Vec<T>, Error> {
    match netns::run(namespace, || list(&SocketDiag::open()?)) {
        Ok(listed) => listed.map_err(Error::Socket),
        Err(_) if !netns::is_pinned(namespace).unwrap_or(true) => Ok(Vec::new()),
        Err(error) => Err(Error::Socket(io::Error::other(error))),
    }
}
