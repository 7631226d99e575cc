//! Reads and writes the filter of recent flows. See [`fairlead_dataplane_common::recent`].

use aya_ebpf::Global;
use fairlead_dataplane_common::flow_limits::has_capacity;
use fairlead_dataplane_common::recent::{Mark, period, periods_per_jiffy};
use fairlead_dataplane_common::{Counter, FlowCount, ServiceEntry};

use crate::maps::{RECENT, RECENT_COUNTS};
use crate::{atomic, config, kernel, stats};

/// The loader sets it, see
/// [`maps::PERIODS_PER_JIFFY`](fairlead_dataplane_common::maps::PERIODS_PER_JIFFY).
#[unsafe(no_mangle)]
static PERIODS_PER_JIFFY: Global<u32> = Global::new(periods_per_jiffy(1_000));

/// Whether the flow with this key already has its mark for the current period.
#[inline(always)]
pub fn is_marked(key: u64) -> bool {
    has_mark(key, now())
}

/// Returns 1 if the flow with this key has sent a datagram in this period or the one before.
#[inline(never)]
#[unsafe(export_name = "recent_contains")]
pub extern "C" fn contains(key: u64) -> u32 {
    let now = now();
    u32::from(has_mark(key, now) || has_mark(key, now.wrapping_sub(1)))
}

/// Marks a flow of the service at `service_index` in `services`, unless that service has used its
/// share of the filter. Returns true if it marked a new flow.
#[inline(always)]
pub fn mark(key: u64, service_index: u32) -> bool {
    try_mark(key, service_index).unwrap_or(false)
}

#[inline(always)]
fn try_mark(key: u64, service_index: u32) -> Option<bool> {
    let now = now();
    let mark = Mark::of(key, now, config::flow_capacity());
    let pointer = RECENT.get_ptr_mut(mark.index)?;
    // SAFETY: a live map element, which is read whole.
    let word = unsafe { pointer.read_volatile() };
    if mark.is_in(word) {
        return None;
    }
    let marked = mark.added_to(word);
    let is_new = !has_mark(key, now.wrapping_sub(1));
    let all = count(FlowCount::OF_ALL, now, is_new)?;
    let own = FlowCount::of_service(ServiceEntry::slot(service_index));
    let own = count(own, now, is_new)?;
    let share = u32::from(config::get().ok()?.service_share_percent);
    // SAFETY: all three are aligned words of live map elements. Momentary counts suffice.
    unsafe {
        if share != 0 && !has_capacity(config::flow_capacity(), *all, *own, share) {
            stats::count(Counter::FlowShareFull);
            return None;
        }
        atomic::fetch_add(all, 1);
        atomic::fetch_add(own, 1);
        // If another CPU has changed the word meanwhile, the flow's next datagram tries again.
        atomic::replace(pointer, word, marked).then_some(is_new)
    }
}

#[inline(always)]
fn now() -> u32 {
    period(kernel::jiffies(), periods_in_a_jiffy())
}

/// This kernel's [`periods_per_jiffy`].
#[inline(always)]
pub fn periods_in_a_jiffy() -> u32 {
    PERIODS_PER_JIFFY.load()
}

#[inline(always)]
fn has_mark(key: u64, period: u32) -> bool {
    let mark = Mark::of(key, period, config::flow_capacity());
    RECENT.get(mark.index).is_some_and(|word| mark.is_in(*word))
}

/// The count of new or of renewed marks at `index` of `recent_counts`. CPUs that race at the start
/// of a period may lose a few counts.
#[inline(always)]
fn count(index: u32, now: u32, is_new: bool) -> Option<*mut u32> {
    // SAFETY: a live map element; words are read and written whole.
    let counts = unsafe { &mut *RECENT_COUNTS.get_ptr_mut(index)? };
    if counts.period != now {
        (counts.period, counts.new, counts.renewed) = (now, 0, 0);
    }
    Some(if is_new {
        &raw mut counts.new
    } else {
        &raw mut counts.renewed
    })
}
