//! The map of probes sent to other nodes, and of the source probes that they send.

use std::collections::BTreeMap;

use aya::maps::MapError;
use fairlead_dataplane_common::source_probe::Tally;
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

    /// Removes the probes of all nodes. The tallies stay.
    pub fn forget_probes(&mut self) -> Result<(), Error> {
        let held: Vec<(u32, ProbeEntry)> = collect(self.probes.iter(), names::PROBES)?;
        held.iter()
            .filter(|(key, _)| Tally::node_of(*key).is_none())
            .try_for_each(|(node, _)| self.forget_probe(*node))
    }

    /// The tallies of source probes, by the id of the sending node.
    pub fn tallies(&self) -> Result<BTreeMap<u32, Tally>, Error> {
        let held: Vec<(u32, ProbeEntry)> = collect(self.probes.iter(), names::PROBES)?;
        let tally = |(key, entry)| Some((Tally::node_of(key)?, Tally::of_entry(entry)));
        Ok(held.into_iter().filter_map(tally).collect())
    }

    /// The tally of a node's source probes, if the programs count them.
    pub fn tally(&self, node: u32) -> Result<Option<Tally>, Error> {
        match self.probes.get(&Tally::key(node), 0) {
            Ok(entry) => Ok(Some(Tally::of_entry(entry))),
            Err(MapError::KeyNotFound) => Ok(None),
            Err(error) => Err(Error::of("read", names::PROBES)(error)),
        }
    }

    /// Makes the programs count a node's source probes from `tally` on, or with `None` ignore them.
    pub fn set_tally(&mut self, node: u32, tally: Option<Tally>) -> Result<(), Error> {
        let key = Tally::key(node);
        match tally {
            Some(tally) => insert(&mut self.probes, names::PROBES, key, tally.entry()),
            None => remove(&mut self.probes, names::PROBES, &key),
        }
    }
}
