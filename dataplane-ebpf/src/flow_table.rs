//! Finds, inserts and removes flow entries by key. [`fairlead_dataplane_common::flow_table`]
//! describes the layout.
//!
//! No entry is ever evicted: it stays until its flow ends or the agent sweeps it. As in the kernel's
//! hash maps, the memory of a removed entry stays readable but may be reused at once.

use aya_ebpf::bindings::BPF_ANY;
use fairlead_dataplane_common::TrackEntry;
use fairlead_dataplane_common::flow_table::spill::Spill;
use fairlead_dataplane_common::flow_table::{FlowCell, FlowHead, Home, WAYS, is_compact, tag_mask};

use crate::config::{flow_capacity, former_capacity};
use crate::maps::{FLOW_CELLS, FLOW_HEADS, FLOW_SPILLS, FLOW_TAGS, FLOWS, FORMER_CELLS};
use crate::{atomic, flow_limits};

/// The entry of `key`, without what its head has counted. It may be that of another flow with the
/// same key.
#[inline(always)]
pub fn get(key: &u64) -> Option<*mut TrackEntry> {
    if let Some(cell) = former_cell_of(*key) {
        // SAFETY: a live map element.
        return Some(unsafe { &raw mut (*cell).entry });
    }
    let home = Home::of(*key, flow_capacity());
    if let Some(cell) = cell_of(home, *key) {
        // SAFETY: a live map element.
        return Some(unsafe { &raw mut (*cell).entry });
    }
    let spill = Spill::of(home);
    match FLOW_SPILLS.get(spill.index) {
        Some(word) if !spill.is_in(*word) => None,
        _ => FLOWS.get_ptr_mut(key),
    }
}

/// The cell that holds `key`. For most new flows this reads only the tags.
#[inline(always)]
fn cell_of(home: Home, key: u64) -> Option<*mut FlowCell> {
    let tagged = home.find(tags_of(home)?.1)?;
    if is_compact(flow_capacity()) {
        return holding(tagged, key);
    }
    // The home cell's address is known without the tags, so the CPU waits for both at once.
    holding(home.cell, key).or_else(|| holding(tagged, key))
}

/// The cell of the former table that holds `key`, while the table grows. It scans the bucket,
/// because the tags would be one more map.
#[inline(always)]
fn former_cell_of(key: u64) -> Option<*mut FlowCell> {
    let capacity = former_capacity();
    if capacity == 0 {
        return None;
    }
    core::hint::cold_path();
    let first = Home::of(key, capacity).bucket() * WAYS;
    for way in 0..WAYS {
        let cell = FORMER_CELLS.get_ptr_mut(first + way)?;
        // SAFETY: a live map element.
        if unsafe { (*cell).key } == key {
            return Some(cell);
        }
    }
    None
}

/// The only head that may be that of `key`.
#[inline(always)]
pub fn head(key: u64) -> Option<*mut FlowHead> {
    let home = Home::of(key, flow_capacity());
    // BPF has no prefetch. This read fetches the head's likely cache line while the tags arrive.
    // SAFETY: a live map element, which begins with an aligned word.
    unsafe { head_of(home.cell)?.cast::<u32>().read_volatile() };
    head_of(home.find(tags_of(home)?.1)?)
}

/// The head of the cell at index `cell`.
#[inline(always)]
fn head_of(cell: u32) -> Option<*mut FlowHead> {
    FLOW_HEADS.get_ptr_mut(FlowHead::index(cell, flow_capacity()))
}

/// Moves the counts of the head of `key` to its cell, and copies the cell's backend to the head.
/// Returns false if the key has no cell. Racing CPUs may miscount.
#[inline(never)]
#[unsafe(export_name = "flow_table_renew_head")]
pub extern "C" fn renew_head(key: u64) -> bool {
    let home = Home::of(key, flow_capacity());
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

/// Inserts an entry for a key that has none, and counts it for the service at `service_index` in
/// `services`. Returns false if there is no space.
#[inline(always)]
pub fn insert(key: &u64, entry: &TrackEntry, service_index: u32) -> bool {
    let cell = claim(*key);
    if cell.is_none() && !spill(key, entry) {
        return false;
    }
    // A locked instruction waits for all earlier writes, and the cell is rarely in a cache. So the
    // cell comes last, and the packet goes on while it is fetched.
    flow_limits::count(service_index);
    if let Some(cell) = cell {
        // SAFETY: a live map element, which this CPU has claimed. On arm64, another CPU may see the
        // key before the entry. Only a packet of the same flow can, and it races for the pick anyway.
        unsafe {
            (*cell).entry = *entry;
            atomic::store(&raw mut (*cell).key, *key);
        }
    }
    true
}

/// Inserts an entry into `flows`. Returns false if that map is full.
#[inline(always)]
fn spill(key: &u64, entry: &TrackEntry) -> bool {
    if FLOWS.insert(key, entry, u64::from(BPF_ANY)).is_err() {
        return false;
    }
    let spill = Spill::of(Home::of(*key, flow_capacity()));
    if let Some(word) = FLOW_SPILLS.get_ptr_mut(spill.index) {
        // SAFETY: a live map element.
        unsafe { atomic::set(word, spill.bits) };
    }
    true
}

/// Removes the entry of `key`. Returns false if there was none.
#[inline(never)]
#[unsafe(export_name = "flow_table_remove")]
pub extern "C" fn remove(key: u64) -> bool {
    remove_inline(key)
}

/// [`remove`] for a caller whose chain has no space for another frame.
#[inline(always)]
pub fn remove_inline(key: u64) -> bool {
    if let Some(cell) = former_cell_of(key) {
        // SAFETY: a live map element. The agent may have copied the entry, so the search goes on.
        unsafe { atomic::replace(&raw mut (*cell).key, key, 0) };
    }
    let home = Home::of(key, flow_capacity());
    if let Some((pointer, tags)) = tags_of(home)
        && let Some(index) = home.find(tags)
        && let Some((cell, head)) = cell_and_head(index, key)
    {
        // SAFETY: all three are live map elements. Only one CPU can clear the key.
        unsafe {
            let is_first = atomic::replace(&raw mut (*cell).key, key, 0);
            if is_first {
                *head = FlowHead::default();
                atomic::clear(pointer, tag_mask(index));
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
    Some((holding(index, key)?, head_of(index)?))
}

/// The address and the value of the bucket's tags.
#[inline(always)]
fn tags_of(home: Home) -> Option<(*mut u64, u64)> {
    let pointer = FLOW_TAGS.get_ptr_mut(home.bucket())?;
    // SAFETY: a live map element, which is read whole.
    Some((pointer, unsafe { pointer.read_volatile() }))
}

/// Takes a free cell for `key`. If another CPU changes the bucket meanwhile, gives up: `flows` has
/// space, and a retry would need a loop.
#[inline(always)]
fn claim(key: u64) -> Option<*mut FlowCell> {
    let home = Home::of(key, flow_capacity());
    let (pointer, tags) = tags_of(home)?;
    let (index, claimed) = home.claim(tags)?;
    let cell = FLOW_CELLS.get_ptr_mut(index)?;
    // SAFETY: a live map element.
    unsafe { atomic::replace(pointer, tags, claimed) }.then_some(cell)
}
