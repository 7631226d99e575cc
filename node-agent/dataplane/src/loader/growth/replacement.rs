//! Carries the contents of an array over to a larger one.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;
use std::sync::atomic::Ordering;

use aya::maps::{Map, MapData, PerCpuArray, PerCpuValues};
use aya::{Ebpf, Pod};
use fairlead_dataplane_common::recent::RecentCount;
use fairlead_dataplane_common::{
    BackendEntry, BackendStats, FlowCount, LoadEntry, ServiceStats, maps,
};

use crate::kernel::sys::{self, Window};
use crate::loader::error::{Error, files, of};
use crate::loader::open_maps::data_of;
use crate::loader::pins::{open_pinned, replace_pin};

/// A pinned array and its larger successor.
pub(super) struct Replacement {
    name: &'static str,
    old: MapData,
    new: MapData,
    /// The elements of `old`.
    count: usize,
    /// For a map of counters: the sums over all CPUs that `new` has received, word by word.
    carried: Vec<u64>,
}

impl Replacement {
    /// Pairs the map `name` in the directory `pins` with that of `ebpf`.
    pub(super) fn new(name: &'static str, pins: &Path, ebpf: &Ebpf) -> Result<Self, Error> {
        let old = open_pinned(pins, name)?.ok_or(Error::Absent { name })?;
        let new = ebpf.map(name).and_then(data_of);
        let new = duplicate(new.ok_or(Error::Absent { name })?);
        Ok(Self {
            name,
            count: old.info().map_err(of(name))?.max_entries() as usize,
            old,
            new: new.map_err(files("duplicate the descriptor of", Path::new(name)))?,
            carried: Vec::new(),
        })
    }

    /// Copies the old map's contents.
    ///
    /// Programs also write `loads`, `turns`, `noted`, `recent` and `recent_counts`, so the copies miss
    /// the few milliseconds until the switch. These maps only steer choices and limits, and later
    /// sweeps, datagrams or periods correct them. The flow table's entries [move later](super::flows).
    pub(super) fn fill(&mut self) -> Result<(), Error> {
        let copied = match self.name {
            maps::LUT | maps::GUARDS => self.copy_mapped(),
            maps::BACKENDS => self.copy::<BackendEntry>(),
            maps::LOADS => self.copy::<LoadEntry>(),
            maps::TURNS => self.copy::<u32>(),
            maps::FLOW_COUNTS => self.copy::<FlowCount>(),
            maps::RECENT_COUNTS => self.copy::<RecentCount>(),
            maps::RECENT => self.stretch(),
            _ => return self.add_counts(),
        };
        copied.map_err(files("copy map", Path::new(self.name)))
    }

    /// Adds what a map of counters has counted since the last call. Other maps stay as they are.
    pub(super) fn add_counts(&mut self) -> Result<(), Error> {
        let added = match self.name {
            maps::BACKEND_STATS => self.add::<{ size_of::<BackendStats>() / 8 }>(),
            maps::SERVICE_STATS => self.add::<{ size_of::<ServiceStats>() / 8 }>(),
            maps::REQUESTS => self.add::<1>(),
            _ => Ok(()),
        };
        added.map_err(files("copy map", Path::new(self.name)))
    }

    /// Pins the larger map in the directory `pins`, in place of the old one.
    pub(super) fn pin(&self, pins: &Path) -> Result<(), Error> {
        replace_pin(fd(&self.new), pins, self.name)
    }

    fn copy<V: Pod>(&self) -> io::Result<()> {
        let values = sys::read_array::<V>(fd(&self.old), 0, self.count)?;
        sys::write_array(fd(&self.new), 0, &values)
    }

    /// Repeats each word of `recent`. A key's word in the larger filter is then a copy of its old one.
    fn stretch(&self) -> io::Result<()> {
        let count = self.new.info().map_err(io::Error::other)?.max_entries() as usize;
        let old = sys::read_array::<u64>(fd(&self.old), 0, self.count)?;
        let words = (0..count).map(|index| old[index / (count / self.count)]);
        sys::write_array(fd(&self.new), 0, &Vec::from_iter(words))
    }

    fn copy_mapped(&self) -> io::Result<()> {
        let open = |map| Window::open(fd(map), 0, self.count * size_of::<u64>());
        let (old, new) = (open(&self.old)?, open(&self.new)?);
        for (old, new) in old.u64s().iter().zip(new.u64s()) {
            new.store(old.load(Ordering::Relaxed), Ordering::Relaxed);
        }
        Ok(())
    }

    /// [`Self::add_counts`] for elements of `WORDS` counters. Readers sum over all CPUs, so the first
    /// CPU gets everything.
    fn add<const WORDS: usize>(&mut self) -> io::Result<()> {
        /// Elements per system call.
        const BATCH: usize = 1_024;
        let new = Map::PerCpuArray(duplicate(&self.new)?);
        let mut new = PerCpuArray::<_, [u64; WORDS]>::try_from(new).map_err(io::Error::other)?;
        self.carried.resize(self.count * WORDS, 0);
        let (carried, _) = self.carried.as_chunks_mut::<WORDS>();
        for (first, carried) in (0..).step_by(BATCH).zip(carried.chunks_mut(BATCH)) {
            let old = sys::read_per_cpu::<[u64; WORDS]>(fd(&self.old), first, carried.len())?;
            for (offset, carried) in carried.iter_mut().enumerate() {
                let sum = |word: usize| old.of(offset).iter().map(|cpu| cpu[word]).sum();
                let sums: [u64; WORDS] = std::array::from_fn(sum);
                if sums == *carried {
                    continue;
                }
                let slot = first + offset as u32;
                let mut cpus = new.get(&slot, 0).map_err(io::Error::other)?.to_vec();
                for (word, count) in cpus[0].iter_mut().enumerate() {
                    *count += sums[word].saturating_sub(carried[word]);
                }
                let written = new.set(slot, PerCpuValues::try_from(cpus)?, 0);
                written.map_err(io::Error::other)?;
                *carried = sums;
            }
        }
        Ok(())
    }
}

fn fd(map: &MapData) -> BorrowedFd<'_> {
    map.fd().as_fd()
}

fn duplicate(map: &MapData) -> io::Result<MapData> {
    MapData::from_fd(fd(map).try_clone_to_owned()?).map_err(io::Error::other)
}
