//! Finds or claims the cell of a key.

use aya_ebpf::programs::TcContext;
use fairlead_dataplane_common::history::{CELLS, Cell, Control, Key, PROBES};

use crate::frame::Frame;
use crate::maps::{HISTORY, HISTORY_NOTES};

/// The active bank and the key of the hash.
#[inline(always)]
fn control() -> Option<Control> {
    HISTORY_NOTES.get(0).copied().map(Control)
}

/// This CPU's cell at `index`.
#[inline(always)]
pub(super) fn get(index: u32) -> Option<&'static mut Cell> {
    // SAFETY: the element is this CPU's own, and programs of one CPU do not interleave here.
    Some(unsafe { &mut *HISTORY.get_ptr_mut(index)? })
}

/// Counts the packet in the cell of `ticket`.
#[inline(always)]
pub(super) fn add(ctx: &TcContext, cell: &mut Cell, ticket: u32) {
    let [packets, bytes] = &mut cell.counts[(ticket & 1) as usize];
    *packets += 1;
    *bytes += u64::from(ctx.length());
}

/// The index of the cell that counts for `key`. Most keys are at their home.
#[inline(always)]
pub(super) fn index_of(key: &Key) -> Option<u32> {
    let control = control()?;
    let home = control.index(control.home(key));
    if HISTORY.get(home)?.key.difference(key) == 0 {
        return Some(home);
    }
    Some(find(key.peer[0], key.peer[1], key.rest, control.0))
}

/// [`index_of`] for a key that is not at its home. It may get a summary's cell, or the overflow's.
#[inline(never)]
#[unsafe(export_name = "history_find")]
extern "C" fn find(high: u64, low: u64, rest: u64, control: u64) -> u32 {
    let peer = [high, low];
    let control = Control(control);
    try_find(Key { peer, rest }, control).unwrap_or(control.overflow())
}

#[inline(always)]
fn try_find(key: Key, control: Control) -> Option<u32> {
    let index = probe(key.peer[0], key.peer[1], key.rest, control.0);
    if HISTORY.get(index)?.key.rest != 0 {
        return Some(index);
    }
    let admitted = if index == control.overflow() {
        key.with_any_peer().with_any_port()
    } else {
        let packed = charge(key.peer[0], key.peer[1], key.rest, control.0, 0);
        let claims = |position: u32| u64::from((packed >> (position * u16::BITS)) as u16);
        key.admitted(claims(3), [claims(2), claims(1), claims(0)])
    };
    let index = probe(admitted.peer[0], admitted.peer[1], admitted.rest, control.0);
    let cell = get(index)?;
    if index != control.overflow() && cell.key.rest == 0 {
        cell.key = admitted;
        charge(key.peer[0], key.peer[1], key.rest, control.0, 1);
    }
    Some(index)
}

/// The index of the key's cell, else of the free cell that it would take, else of the overflow.
#[inline(never)]
#[unsafe(export_name = "history_probe")]
extern "C" fn probe(high: u64, low: u64, rest: u64, control: u64) -> u32 {
    let peer = [high, low];
    let (key, control) = (Key { peer, rest }, Control(control));
    let home = control.home(&key);
    for step in 0..PROBES {
        let index = control.index(home + step);
        if let Some(cell) = HISTORY.get(index)
            && (cell.key.rest == 0 || cell.key.difference(&key) == 0)
        {
            return index;
        }
    }
    control.overflow()
}

/// Adds to the number of all taken cells, and to those of the key's three owners. Returns the four sums in
/// 16 bits each, the first at the top.
#[inline(never)]
#[unsafe(export_name = "history_charge")]
extern "C" fn charge(high: u64, low: u64, rest: u64, control: u64, added: u32) -> u64 {
    let (peer, control) = ([high, low], Control(control));
    let [client, server, pod] = Key { peer, rest }.owners();
    let mut packed = add_claims(control.overflow(), added);
    packed = packed << u16::BITS | add_claims(control.index(control.home(&client)), added);
    packed = packed << u16::BITS | add_claims(control.index(control.home(&server)), added);
    packed << u16::BITS | add_claims(control.index(control.home(&pod)), added)
}

#[inline(always)]
fn add_claims(index: u32, added: u32) -> u64 {
    const { assert!(3 * CELLS <= u16::MAX as u32, "a sum must fit 16 bits") };
    let Some(cell) = get(index) else {
        return 0;
    };
    cell.claims += added;
    cell.claims.into()
}
