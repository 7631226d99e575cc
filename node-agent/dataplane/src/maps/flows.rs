//! Reads and changes the flow table while the programs use it.
//! [`fairlead_dataplane_common::flow_table`] describes the layout.

mod former;

use std::io;
use std::mem::offset_of;
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use aya::maps::MapData;
use fairlead_dataplane_common::TrackEntry;
use fairlead_dataplane_common::flow_table::spill::{self, Spill};
use fairlead_dataplane_common::flow_table::{FlowCell, FlowHead, Home, WAYS, tag_mask};

use super::entries::Entries;
use crate::kernel::sys::{self, Window};

/// A handle to all maps of the flow table. The entries that it returns include what their heads have
/// counted.
#[derive(Clone, Debug)]
pub struct Flows {
    tags: Arc<Window>,
    spills: Arc<Window>,
    /// These two are mapped only while they are used, because all mapped pages count as the agent's memory.
    cells: Arc<MapData>,
    heads: Arc<MapData>,
    overflow: Entries<u64, TrackEntry>,
    capacity: u32,
    sweeping: Arc<Mutex<()>>,
    /// The smaller table whose entries have yet to [move in](Self::move_in).
    former: Arc<Mutex<Option<Self>>>,
}

impl Flows {
    /// Joins the maps of a table with `capacity` cells.
    pub(crate) fn of(
        tags: &MapData,
        spills: &MapData,
        cells: MapData,
        heads: MapData,
        overflow: Entries<u64, TrackEntry>,
        capacity: u32,
    ) -> io::Result<Self> {
        Ok(Self {
            tags: Arc::new(whole::<u64>(tags, capacity / WAYS)?),
            spills: Arc::new(whole::<u64>(spills, spill::words(capacity))?),
            cells: Arc::new(cells),
            heads: Arc::new(heads),
            overflow,
            capacity,
            sweeping: Arc::default(),
            former: Arc::default(),
        })
    }

    /// The number of cells.
    pub fn capacity(&self) -> u32 {
        self.capacity
    }

    /// The entry of `key`, if there is one.
    pub fn get(&self, key: u64) -> io::Result<Option<TrackEntry>> {
        self.move_in()?;
        match self.occupied(key)? {
            Some((_, entry)) => Ok(Some(entry)),
            None => self.overflow.get(&key),
        }
    }

    /// Calls `visit` with each key and entry. Entries added or removed concurrently may or may not
    /// appear.
    pub fn for_each(&self, mut visit: impl FnMut(u64, &TrackEntry)) -> io::Result<()> {
        self.move_in()?;
        self.for_each_cell(|_, key, entry| visit(key, entry))?;
        self.for_each_spilled(visit)
    }

    /// [`Self::for_each`], which also ages the [`spill`] marks. Waits for any other sweep.
    pub fn sweep(&self, mut visit: impl FnMut(u64, &TrackEntry)) -> io::Result<()> {
        let _alone = self.sweeping.lock().unwrap_or_else(PoisonError::into_inner);
        self.move_in()?;
        self.for_each_cell(|_, key, entry| visit(key, entry))?;
        self.for_each_spilled(|key, entry| {
            self.mark_spilled(key);
            visit(key, entry);
        })?;
        for word in self.spills.u64s() {
            let aged = |word| (word != 0).then(|| spill::aged(word));
            let _ = word.try_update(Ordering::AcqRel, Ordering::Acquire, aged);
        }
        Ok(())
    }

    fn mark_spilled(&self, key: u64) {
        let spill = Spill::of(Home::of(key, self.capacity));
        self.spills.u64s()[spill.index as usize].fetch_or(spill.bits, Ordering::AcqRel);
    }

    /// Makes the programs look into `flows` for every bucket.
    pub(crate) fn mark_all_spilled(&self) {
        for word in self.spills.u64s() {
            word.store(u64::MAX, Ordering::Release);
        }
    }

    /// Calls `visit` with the index, the key and the entry of each cell in use.
    fn for_each_cell(&self, mut visit: impl FnMut(u32, u64, &TrackEntry)) -> io::Result<()> {
        let cells = whole::<FlowCell>(&self.cells, self.capacity)?;
        let heads = whole::<FlowHead>(&self.heads, self.capacity)?;
        for (bucket, tags) in (0..).zip(self.tags.u64s()) {
            let tags = tags.load(Ordering::Acquire);
            if tags == 0 {
                continue;
            }
            let indexes = bucket * WAYS..(bucket + 1) * WAYS;
            for index in indexes.filter(|index| tags & tag_mask(*index) != 0) {
                let mut cell: FlowCell = cells.read(index as usize);
                // A program that has just claimed the cell may not have written it yet.
                if cell.key != 0 {
                    let head: FlowHead = heads.read(self.head_of(index) as usize);
                    head.add_to(&mut cell.entry);
                    visit(index, cell.key, &cell.entry);
                }
            }
        }
        Ok(())
    }

    fn for_each_spilled(&self, mut visit: impl FnMut(u64, &TrackEntry)) -> io::Result<()> {
        self.overflow.for_each_batch(|batch| {
            batch.iter().for_each(|(key, entry)| visit(*key, entry));
        })
    }

    /// All keys and entries, in no order.
    pub fn all(&self) -> io::Result<Vec<(u64, TrackEntry)>> {
        let mut all = Vec::new();
        self.for_each(|key, entry| all.push((key, *entry)))?;
        Ok(all)
    }

    /// Adds or replaces the entry of `key`, in the slot that a program would choose. Fails if
    /// there is no capacity.
    pub fn insert(&self, key: u64, entry: TrackEntry) -> io::Result<()> {
        self.remove_if(key, |_| true)?;
        let home = Home::of(key, self.capacity);
        let tags = self.tags_of(home);
        let held = tags.load(Ordering::Acquire);
        let claimed = home
            .claim(held)
            .filter(|_| key != 0)
            .filter(|(_, claimed)| {
                let swapped =
                    tags.compare_exchange(held, *claimed, Ordering::AcqRel, Ordering::Acquire);
                swapped.is_ok()
            });
        let Some((index, _)) = claimed else {
            self.overflow.add(&key, &entry)?;
            self.mark_spilled(key);
            return Ok(());
        };
        let cell = FlowCell {
            entry,
            key,
            ..FlowCell::default()
        };
        self.write(index, cell)
    }

    /// Removes the entry of `key` if it `is_over`. Returns whether it did.
    pub fn remove_if(&self, key: u64, is_over: impl Fn(&TrackEntry) -> bool) -> io::Result<bool> {
        let map = |index| {
            let offset = index as usize * size_of::<FlowCell>();
            Window::open(self.cells.fd().as_fd(), offset, size_of::<FlowCell>())
        };
        self.remove_with(key, &is_over, |index| {
            self.free(&map(index)?, 0, index, key, &is_over)
        })
    }

    /// Removes each entry that still has the given `seen_jiffies`. Returns how many it removed.
    pub(crate) fn remove_idle(&self, idle: &[(u64, u64)]) -> io::Result<usize> {
        if idle.is_empty() {
            return Ok(0);
        }
        let cells = whole::<FlowCell>(&self.cells, self.capacity)?;
        let mut removed = 0;
        for &(key, seen) in idle {
            let is_over = |entry: &TrackEntry| entry.seen_jiffies == seen;
            let free = |index| self.free(&cells, index, index, key, is_over);
            removed += usize::from(self.remove_with(key, is_over, free)?);
        }
        Ok(removed)
    }

    /// Calls `free` with the index of the cell of `key`, if that is over.
    fn remove_with(
        &self,
        key: u64,
        is_over: impl Fn(&TrackEntry) -> bool,
        free: impl FnOnce(u32) -> io::Result<bool>,
    ) -> io::Result<bool> {
        match self.occupied(key)? {
            Some((index, entry)) if is_over(&entry) => free(index),
            // If two CPUs insert one flow at once, it has an entry in both slots.
            Some(_) | None => self.overflow.remove_if(&key, is_over),
        }
    }

    /// Frees the cell `index`, which is at `position` in `cells`, as the programs do: whoever clears the key owns the
    /// cell until the tag is cleared. A program may have given the cell to another flow since it was read.
    fn free(
        &self,
        cells: &Window,
        position: u32,
        index: u32,
        key: u64,
        is_over: impl Fn(&TrackEntry) -> bool,
    ) -> io::Result<bool> {
        let held = key_in(cells, position);
        if (held.compare_exchange(key, 0, Ordering::AcqRel, Ordering::Acquire)).is_err() {
            return Ok(false);
        }
        // A new connection from the same port has the same key.
        let freed = self.head(index).and_then(|head| {
            let FlowCell { mut entry, .. } = cells.read(position as usize);
            head.add_to(&mut entry);
            if !is_over(&entry) {
                return Ok(false);
            }
            self.clear_head(self.head_of(index)).map(|()| true)
        });
        if matches!(freed, Ok(true)) {
            let tags = self.tags_of(Home::of(key, self.capacity));
            tags.fetch_and(!tag_mask(index), Ordering::AcqRel);
        } else {
            held.store(key, Ordering::Release);
        }
        freed
    }

    /// The index and the entry of the cell that holds `key`.
    fn occupied(&self, key: u64) -> io::Result<Option<(u32, TrackEntry)>> {
        let home = Home::of(key, self.capacity);
        let Some(index) = home.find(self.tags_of(home).load(Ordering::Acquire)) else {
            return Ok(None);
        };
        let cell: Option<FlowCell> = sys::look_up(self.cells.fd().as_fd(), &index)?;
        let Some(mut cell) = cell.filter(|cell| cell.key == key && key != 0) else {
            return Ok(None);
        };
        self.head(index)?.add_to(&mut cell.entry);
        Ok(Some((index, cell.entry)))
    }

    fn head(&self, cell: u32) -> io::Result<FlowHead> {
        let head: Option<FlowHead> = sys::look_up(self.heads.fd().as_fd(), &self.head_of(cell))?;
        Ok(head.unwrap_or_default())
    }

    fn write(&self, index: u32, cell: FlowCell) -> io::Result<()> {
        sys::write_array(self.cells.fd().as_fd(), index, &[cell])
    }

    fn head_of(&self, cell: u32) -> u32 {
        FlowHead::index(cell, self.capacity)
    }

    fn clear_head(&self, index: u32) -> io::Result<()> {
        sys::write_array(self.heads.fd().as_fd(), index, &[FlowHead::default()])
    }

    fn tags_of(&self, home: Home) -> &AtomicU64 {
        &self.tags.u64s()[home.bucket() as usize]
    }
}

/// The key of the cell at `position` in `cells`.
fn key_in(cells: &Window, position: u32) -> &AtomicU64 {
    let offset = position as usize * size_of::<FlowCell>() + offset_of!(FlowCell, key);
    &cells.u64s()[offset / size_of::<u64>()]
}

/// Maps all `length` elements of an array of `V`.
fn whole<V>(array: &MapData, length: u32) -> io::Result<Window> {
    Window::open(array.fd().as_fd(), 0, length as usize * size_of::<V>())
}

#[cfg(test)]
mod tests;
