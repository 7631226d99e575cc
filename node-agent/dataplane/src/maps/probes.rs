//! The map of probes sent to other nodes.

use aya::maps::MapError;
use fairlead_dataplane_common::{ProbeEntry, maps as names};

use super::Tables;
use super::access::{collect, insert, remove};
use super::error::Error;

impl Tables {
    /// Registers a probe, so that the programs record the node's reply if it carries `nonce`.
    pub fn await_reply(&mut self, node: u32, nonce: u32) -> Result<(), Error> {
        let entry = ProbeEntry {
            nonce,
            has_reply: 0,
        };
        insert(&mut self.probes, names::PROBES, node, entry)
    }

    /// Whether a node has replied to its latest probe.
    pub fn has_probe_reply(&self, node: u32) -> Result<bool, Error> {
        match self.probes.get(&node, 0) {
            Ok(entry) => Ok(entry.has_reply != 0),
            Err(MapError::KeyNotFound) => Ok(false),
            Err(error) => Err(Error::of("read", names::PROBES)(error)),
        }
    }

    /// Removes a node's probe, so that the programs ignore its replies.
    pub fn forget_probe(&mut self, node: u32) -> Result<(), Error> {
        remove(&mut self.probes, names::PROBES, &node)
    }

    /// Removes the probes of all nodes.
    pub fn forget_probes(&mut self) -> Result<(), Error> {
        let held: Vec<(u32, ProbeEntry)> = collect(self.probes.iter(), names::PROBES)?;
        held.iter()
            .try_for_each(|(node, _)| self.forget_probe(*node))
    }
}
