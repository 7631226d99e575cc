//! Flips, reads and clears the counters of flow history.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::os::fd::{AsFd, OwnedFd};

use aya::maps::{Array, MapData, PerCpuArray, PerCpuValues};
use fairlead_dataplane_common::history::{Cell, Control, Key};
use fairlead_dataplane_common::maps::{HISTORY, HISTORY_NOTES};
use fairlead_views::history::Counts;

use super::Tables;
use super::error::Error;
use crate::kernel::sys;

/// Cells per system call: 2 MiB with 128 CPUs.
const BATCH: u32 = 256;

/// The maps for flow history.
pub struct HistoryMaps {
    pub(crate) cells: PerCpuArray<MapData, Cell>,
    /// `cells` again.
    pub(crate) batches: OwnedFd,
    pub(crate) notes: Array<MapData, u64>,
}

/// The counts of one bank, summed over the CPUs.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Bank {
    /// The counts of each key.
    pub counts: HashMap<Key, Counts>,
    /// The packets that found no cell.
    pub lost_packets: u64,
}

impl HistoryMaps {
    /// Makes the programs count in the other bank, and returns the one that they leave. The new epoch
    /// ends the shortcuts that name its cells.
    pub fn flip(&mut self, tables: &mut Tables) -> Result<Control, Error> {
        let left = self.notes.get(&0, 0);
        let left = Control(left.map_err(Error::of("read", HISTORY_NOTES))?);
        let next = left.flipped(RandomState::new().hash_one(()));
        tables.change(|_| {
            let written = self.notes.set(0, &next.0, 0);
            written.map_err(Error::of("write", HISTORY_NOTES))
        })?;
        Ok(left)
    }

    /// Reads and clears a bank in which no program counts any more.
    pub fn take(&mut self, left: Control) -> Result<Bank, Error> {
        let mut bank = Bank::default();
        // The overflow's element counts the taken cells, so an idle node reads nothing else.
        let last = self.cells.get(&left.overflow(), 0);
        let last = last.map_err(Error::of("read", HISTORY))?;
        if last.iter().all(|cell| *cell == Cell::default()) {
            return Ok(bank);
        }
        let end = left.overflow() + 1;
        for first in (left.first()..end).step_by(BATCH as usize) {
            let count = BATCH.min(end - first);
            let read = sys::read_per_cpu::<Cell>(self.batches.as_fd(), first, count as usize);
            let read = read.map_err(Error::of("read", HISTORY))?;
            for offset in 0..count {
                let of_cpus = read.of(offset as usize);
                if of_cpus.iter().all(|cell| *cell == Cell::default()) {
                    continue;
                }
                of_cpus.iter().for_each(|cell| bank.add(cell));
                let empty = PerCpuValues::try_from(vec![Cell::default(); of_cpus.len()]);
                let empty = empty.map_err(Error::of("clear", HISTORY))?;
                let cleared = self.cells.set(first + offset, empty, 0);
                cleared.map_err(Error::of("clear", HISTORY))?;
            }
        }
        Ok(bank)
    }
}

impl Bank {
    fn add(&mut self, cell: &Cell) {
        let [[packets, bytes], [reply_packets, reply_bytes]] = cell.counts;
        if cell.key == Key::default() {
            self.lost_packets += packets + reply_packets;
            return;
        }
        let sum = self.counts.entry(cell.key).or_default();
        *sum = sum.plus(Counts {
            packets,
            bytes,
            reply_packets,
            reply_bytes,
        });
    }
}
