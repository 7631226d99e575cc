//! Reads the tallies of source probes, and switches services to nat while one shows a filter.

use std::collections::BTreeMap;
use std::net::IpAddr;

use fairlead_dataplane_common::source_probe::Tally;
use fairlead_plan::Mac;
use fairlead_plan::desired::{Desired, Scope, Surroundings};
use fairlead_plan::source_probing;

use super::State;
use crate::Error;

/// A network that drops packets whose source is not the sending node's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceFilter {
    /// The addresses of other nodes. Such packets are lost between each of them and this node.
    pub nodes: Vec<IpAddr>,
    /// The names of the service ports that lose replies, because they cannot use nat.
    pub without_fallback: Vec<String>,
    /// The names of those whose outside clients pass for this node in another node's own network.
    pub disguised: Vec<String>,
}

/// One round's probes for one node.
pub(crate) struct Volley {
    /// The index of the interface that leads to the node.
    pub(crate) interface: u32,
    /// The next hop's MAC address; zero on an interface without Ethernet.
    pub(crate) mac: Mac,
    /// IP packets, of which the last is the control.
    pub(crate) packets: [Vec<u8>; 3],
}

impl State {
    /// Adopts the previous agent's verdict. Another would end the connections that use nat.
    pub(super) fn adopt_tallies(&mut self) -> Result<(), Error> {
        self.tallies = self.loaded.tables.tallies()?;
        self.surroundings.filters_sources = self.has_filter();
        Ok(())
    }

    /// The filter that probes have found, if any.
    pub(crate) fn source_filter(&self) -> Option<SourceFilter> {
        if !self.surroundings.filters_sources {
            return None;
        }
        let filtered = self.tallies.iter().filter(|(_, it)| it.shows_filter());
        let slots = filtered.filter_map(|(id, _)| self.observed.node_ids.get(id));
        let entries = slots.filter_map(|slot| self.observed.nodes.get(*slot));
        let desired = self.desired.iter();
        Some(SourceFilter {
            nodes: entries.map(|entry| entry.address.into()).collect(),
            disguised: desired.clone().flat_map(Desired::disguised).collect(),
            without_fallback: desired.flat_map(Desired::without_fallback).collect(),
        })
    }

    /// Follows the tallies, and returns the probes of this round.
    pub(crate) fn probe_sources(&mut self, round: u8) -> Result<Vec<Volley>, Error> {
        let Some(desired) = self.desired.clone() else {
            return Ok(Vec::new());
        };
        let (partners, token) = (
            source_probing::partners(&desired),
            source_probing::token(&desired),
        );
        let (tables, own) = (&mut self.loaded.tables, self.local.address);
        let (mut tallies, mut volleys) = (BTreeMap::new(), Vec::new());
        for node in partners {
            let held = tables.tally(node.id)?.filter(|it| it.token == token);
            let tally = held.unwrap_or_else(|| Tally::new(token));
            if held.is_none() {
                tables.set_tally(node.id, Some(tally))?;
            }
            tallies.insert(node.id, tally);
            if let Some(path) = self.local.paths.get(&node.address)
                && (path.mac.is_some() || self.bare.contains(&path.interface))
                && node.address.is_ipv4() == own.is_ipv4()
            {
                let complains = tally.is_filtered();
                volleys.push(Volley {
                    interface: path.interface,
                    mac: path.mac.unwrap_or_default(),
                    packets: source_probing::packets(&desired, own, node.address, round, complains),
                });
            }
        }
        for gone in self.tallies.keys().filter(|id| !tallies.contains_key(id)) {
            tables.set_tally(*gone, None)?;
        }
        self.tallies = tallies;
        self.follow_tallies(desired)?;
        Ok(volleys)
    }

    fn has_filter(&self) -> bool {
        self.tallies.values().any(|tally| tally.shows_filter())
    }

    /// Plans all services again if the verdict has changed.
    fn follow_tallies(&mut self, mut desired: Desired) -> Result<(), Error> {
        let surroundings = Surroundings {
            filters_sources: self.has_filter(),
            ..self.surroundings
        };
        if surroundings == self.surroundings {
            return Ok(());
        }
        desired.set_surroundings(surroundings);
        self.settle()?;
        self.follow_cookies(&desired, &Scope::Everything);
        self.enter(&desired, Scope::Everything, self.observed.generation)?;
        self.desired = Some(desired);
        self.surroundings = surroundings;
        Ok(())
    }
}
