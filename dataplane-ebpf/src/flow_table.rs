//! Finds, inserts and removes flow entries by key. [`fairlead_dataplane_common::flow_table`]
//! describes the layout.
//!
//! No entry is ever evicted: it stays until its flow ends or the agent sweeps it. As in the kernel's
//! hash maps, the memory of a removed entry stays readable but may be reused at once.

use aya_ebpf::Global;
use aya_ebpf::bindings::BPF_ANY;
use fairlead_dataplane_common::TrackEntry;
use fairlead_dataplane_common::flow_table::{FlowCell, FlowHead, Home, tag_mask};
use fairlead_dataplane_common::maps::FLOW_CAPACITY_DEFAULT;

use crate::atomic;
use crate::maps::{FLOW_CELLS, FLOW_HEADS, FLOW_TAGS, FLOWS};

/// The loader sets it, see [`maps::FLOW_CAPACITY`](fairlead_dataplane_common::maps::FLOW_CAPACITY).
#[unsafe(no_mangle)]
static FLOW_CAPACITY: Global<u32> = Global::new(FLOW_CAPACITY_DEFAULT);

/// The number of cells.
#[inline(always)]
pub fn capacity() -> u32 {
    FLOW_CAPACITY.load()
}

/// The entry of `key`, without what its head has counted. It may be that of another flow with the
/// same key.
#[inline(always)]
pub fn get(key: &u64) -> Option<*mut TrackEntry> {
    in_cell(*key).or_else(|| FLOWS.get_ptr_mut(key))
}

/// Like [`get`], but misses the few entries in `flows`.
#[inline(always)]
fn in_cell(key: u64) -> Option<*mut TrackEntry> {
    let home = Home::of(key, capacity());
    // The tags are read first, so that the CPU waits for them and for the home cell at once.
    let (_, tags) = tags_of(home)?;
    let cell = holding(home.cell, key).or_else(|| holding(home.find(tags)?, key))?;
    // SAFETY: a live map element.
    Some(unsafe { &raw mut (*cell).entry })
}

/// The only head that may be that of `key`.
#[inline(always)]
pub fn head(key: u64) -> Option<*mut FlowHead> {
    let home = Home::of(key, capacity());
    // BPF has no prefetch. This read fetches the head's likely cache line while the tags arrive.
    // SAFETY: a live map element, which begins with an aligned word.
    unsafe { FLOW_HEADS.get_ptr(home.cell)?.cast::<u32>().read_volatile() };
    FLOW_HEADS.get_ptr_mut(home.find(tags_of(home)?.1)?)
}

/// Moves the counts of the head of `key` to its cell, and copies the cell's backend to the head.
/// Returns false if the key has no cell. Racing CPUs may miscount.
#[inline(never)]
#[unsafe(export_name = "flow_table_renew_head")]
pub extern "C" fn renew_head(key: u64) -> bool {
    let home = Home::of(key, capacity());
    let Some((cell, head)) =
        tags_of(home).and_then(|(_, tags)| cell_and_head(home.find(tags)?, key))
    else {
        return false;
    };
    // SAFETY: both are live map elements.
    unsafe {
        (*head).add_to(&mut (*cell).entry);
        *head = FlowHead::of(key, &(*cell).entry);
    }
    true
}

/// Inserts an entry for a key that has none. Returns false if there is no room.
#[inline(always)]
pub fn insert(key: &u64, entry: &TrackEntry) -> bool {
    let Some(cell) = claim(*key) else {
        return FLOWS.insert(key, entry, u64::from(BPF_ANY)).is_ok();
    };
    // SAFETY: a live map element, which this CPU has claimed. The exchange orders the two writes,
    // so a CPU that finds the key also finds the entry.
    unsafe {
        (*cell).entry = *entry;
        atomic::swap(&raw mut (*cell).key, *key);
    }
    true
}

/// Removes the entry of `key`. Returns false if there was none.
#[inline(never)]
#[unsafe(export_name = "flow_table_remove")]
pub extern "C" fn remove(key: u64) -> bool {
    let home = Home::of(key, capacity());
    if let Some((place, tags)) = tags_of(home)
        && let Some(index) = home.find(tags)
        && let Some((cell, head)) = cell_and_head(index, key)
    {
        // SAFETY: all three are live map elements. Only one CPU can clear the key.
        unsafe {
            let is_first = atomic::replace(&raw mut (*cell).key, key, 0);
            if is_first {
                *head = FlowHead::default();
                atomic::clear(place, tag_mask(index));
            }
            return is_first;
        }
    }
    FLOWS.remove(&key).is_ok()
}

/// The cell at `index`, if it holds `key`.
#[inline(always)]
fn holding(index: u32, key: u64) -> Option<*mut FlowCell> {
    // SAFETY: a live map element.
    FLOW_CELLS
        .get_ptr_mut(index)
        .filter(|cell| unsafe { (**cell).key } == key)
}

/// The cell at `index` and its head, if the cell holds `key`.
#[inline(always)]
fn cell_and_head(index: u32, key: u64) -> Option<(*mut FlowCell, *mut FlowHead)> {
    Some((holding(index, key)?, FLOW_HEADS.get_ptr_mut(index)?))
}

/// The place and the value of the bucket's tags.
#[inline(always)]
fn tags_of(home: Home) -> Option<(*mut u64, u64)> {
    let place = FLOW_TAGS.get_ptr_mut(home.bucket())?;
    // SAFETY: a live map element, which is read whole.
    Some((place, unsafe { place.read_volatile() }))
}

/// Takes a free cell for `key`. If another CPU changes the bucket meanwhile, gives up: `flows` has
/// room, and a retry would need a loop.
#[inline(always)]
fn claim(key: u64) -> Option<*mut FlowCell> {
    let home = Home::of(key, capacity());
    let (place, tags) = tags_of(home)?;
    let (index, claimed) = home.claim(tags)?;
    let cell = FLOW_CELLS.get_ptr_mut(index)?;
    // SAFETY: a live map element.
    unsafe { atomic::replace(place, tags, claimed) }.then_some(cell)
}
