//! Drains the counters of flow history.

use std::sync::PoisonError;

use fairlead_views::history::{Counts, Flow};

use super::Dataplane;
use crate::Error;
use crate::kernel::sys;
use crate::view::history::Namer;

/// The traffic of the node's pods since the last drain.
#[derive(Debug, Default)]
pub struct Drained {
    /// A flow appears once for each pair of addresses.
    pub flows: Vec<(Flow, Counts)>,
    /// The packets that found no cell.
    pub lost_packets: u64,
}

impl Dataplane {
    /// Takes the counts of flow history. `None` if that is off, or until a state has arrived that names the
    /// pods; the counts then wait in the maps. The call blocks for a grace period of the kernel.
    pub fn drain_history(&self) -> Result<Option<Drained>, Error> {
        let Some(maps) = &self.history else {
            return Ok(None);
        };
        let mut maps = maps.lock().unwrap_or_else(PoisonError::into_inner);
        let left = {
            let mut state = self.state();
            if state.desired.is_none() {
                return Ok(None);
            }
            maps.flip(&mut state.loaded.tables)?
        };
        sys::wait_for_programs();
        let bank = maps.take(left)?;
        let directory = self.state().take_directory(bank.counts.keys());
        let mut namer = Namer::new(&directory);
        let counts = bank.counts.iter();
        let flows = counts.filter_map(|(key, counts)| Some((namer.flow(key)?, *counts)));
        Ok(Some(Drained {
            flows: flows.collect(),
            lost_packets: bank.lost_packets,
        }))
    }
}
