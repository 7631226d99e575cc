//! Chooses the nodes to probe from the maps and known paths, and writes the results to the maps.

use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasher;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use fairlead_dataplane_common::{NODE_SERVER, NodeEntry, Probe};
use fairlead_plan::action::Action;
use fairlead_plan::probing::{Proofs, Reach, Target};

use super::State;
use crate::Error;

/// One round of probes.
pub(crate) struct Round {
    /// The frames to send, each with its interface's index.
    pub(crate) probes: Vec<(u32, Vec<u8>)>,
    /// The time until the next round.
    pub(crate) pause: Duration,
}

impl State {
    /// Adopts the previous agent's probe results from the maps.
    pub(super) fn adopt_proofs(&mut self) -> Result<(), Error> {
        self.loaded.tables.forget_probes()?;
        let mut proofs = Proofs::default();
        let now = Instant::now();
        for entry in self.observed.nodes.values() {
            if is_node(entry) && entry.takes_frames() {
                let target = Target {
                    interface: entry.ifindex,
                    mac: entry.mac,
                };
                proofs.adopt(entry.id, target, now);
            }
        }
        self.local.proved = proofs.proved().collect();
        self.proofs = proofs;
        Ok(())
    }

    /// Collects probe replies, writes the results to the maps, and returns the probes now due.
    pub(crate) fn probe(&mut self, now: Instant) -> Result<Round, Error> {
        for node in self.proofs.awaited() {
            if self.loaded.tables.has_probe_reply(node)? {
                self.proofs.record_reply(node, now);
            }
        }
        let targets = self.targets();
        for gone in self.proofs.set_targets(&targets, now) {
            self.loaded.tables.forget_probe(gone)?;
        }
        let mut probes = Vec::new();
        for (node, target) in self.proofs.take_due(now) {
            let Some(uplink) = self.uplinks.get(&target.interface) else {
                continue;
            };
            self.asked += 1;
            let nonce = self.nonces.hash_one(self.asked) as u32;
            self.loaded.tables.await_reply(node, nonce)?;
            let own = self.observed.config.node_id;
            let frame = Probe::request(own, node, uplink.mac, nonce).frame(target.mac);
            probes.push((target.interface, frame.to_vec()));
        }
        self.write_proofs()?;
        let pause = self.proofs.pause(now);
        Ok(Round { probes, pause })
    }

    /// Whether dr reaches the node of `entry`, and why.
    pub(crate) fn reach(&self, entry: &NodeEntry) -> Reach {
        match self.local.paths.get(&IpAddr::from(entry.address)) {
            _ if entry.tunnel().is_some() => Reach::Encrypted,
            _ if self.surroundings.filters_sources => Reach::Filtered,
            Some(path) if !path.direct => Reach::Routed,
            Some(path) if !self.uplinks.contains_key(&path.interface) => Reach::NoUplink,
            Some(path) if path.mac.is_none() => Reach::Unresolved,
            Some(_) | None => self.proofs.reach(entry.id, Instant::now()),
        }
    }

    /// The nodes to probe, by id. A node's target is `None` while its path is unresolved.
    fn targets(&self) -> BTreeMap<u32, Option<Target>> {
        let mut targets = BTreeMap::new();
        // A probe carries this node's id, which is unknown before the first state.
        if self.observed.config.node_id == 0 {
            return targets;
        }
        // These probes are no IP packets, so they would pass a filter that drops pods' frames.
        if self.surroundings.filters_sources {
            return targets;
        }
        for entry in self.observed.nodes.values().filter(|entry| is_node(entry)) {
            match self.local.paths.get(&IpAddr::from(entry.address)) {
                Some(path) if !path.direct || !self.uplinks.contains_key(&path.interface) => {}
                Some(path) => {
                    let interface = path.interface;
                    let target = path.mac.map(|mac| Target { interface, mac });
                    targets.insert(entry.id, target);
                }
                None => {
                    targets.insert(entry.id, None);
                }
            }
        }
        targets
    }

    /// Enables dr for exactly the nodes that probes have confirmed.
    fn write_proofs(&mut self) -> Result<(), Error> {
        let proved: HashMap<u32, Target> = self.proofs.proved().collect();
        if proved == self.local.proved {
            return Ok(());
        }
        self.local.proved = proved;
        let mut actions = Vec::new();
        for (slot, before) in self.observed.nodes.iter() {
            if !is_node(before) {
                continue;
            }
            let address = before.address.into();
            let entry = self.local.node_entry(before.id, address, Some(before));
            if entry != *before {
                let takes_frames = entry.takes_frames();
                tracing::info!(node = %address, takes_frames, "probes have shown how a node is reached");
                actions.push(Action::WriteNode { slot, entry });
            }
        }
        self.execute(&actions)
    }
}

fn is_node(entry: &NodeEntry) -> bool {
    entry.flags & NODE_SERVER == 0
}
