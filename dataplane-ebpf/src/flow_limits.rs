//! Limits on new flow entries. See [`fairlead_dataplane_common::flow_limits`].

use fairlead_dataplane_common::flow_limits::{has_capacity, window};
use fairlead_dataplane_common::maps::SERVICES_MAX;
use fairlead_dataplane_common::{Counter, FlowCount, SERVICE_NAT};

use crate::maps::{FLOW_COUNTS, SERVICES};
use crate::{atomic, config, kernel, recent, stats};

/// The entry counters of all services together, and of the service at `index` in `services`.
#[inline(always)]
fn counters(index: u32) -> Option<[*mut FlowCount; 2]> {
    Some([
        FLOW_COUNTS.get_ptr_mut(FlowCount::OF_ALL)?,
        FLOW_COUNTS.get_ptr_mut(FlowCount::of_service(index % SERVICES_MAX))?,
    ])
}

/// Whether the service at `index` in `services` may add a flow entry. Counts a refusal. A service
/// beyond its share of the table writes no shared counter, so CPUs do not contend during a flood.
#[inline(always)]
pub fn is_admitted(index: u32) -> bool {
    limit(index).map(stats::count).is_none()
}

#[inline(always)]
fn limit(index: u32) -> Option<Counter> {
    let config = config::get().ok()?;
    let [all, own] = counters(index)?;
    let share = u32::from(config.service_share_percent);
    // SAFETY: both are live map elements. Other CPUs update them, and a momentary value suffices.
    let (all_flows, own_flows) = unsafe { ((*all).flows, (*own).flows) };
    if share != 0 && !has_capacity(config::flow_capacity(), all_flows, own_flows, share) {
        return Some(Counter::FlowShareFull);
    }
    // A table that has grown no longer keeps one service from filling `nat`.
    if share != 0
        && !has_capacity(config::nat_capacity(), own_flows, own_flows, share)
        && SERVICES.get(index)?.flags & SERVICE_NAT != 0
    {
        return Some(Counter::FlowShareFull);
    }
    if config.entries_per_window == 0 {
        return None;
    }
    let now = current_window();
    let (all, own) = (in_window(all, now), in_window(own, now));
    let share = if share == 0 { 100 } else { share };
    if has_capacity(config.entries_per_window, all, own, share) {
        None
    } else {
        Some(Counter::FlowRateExceeded)
    }
}

/// The number of the current [`window`].
#[inline(always)]
pub fn current_window() -> u32 {
    window(kernel::jiffies(), recent::periods_in_a_jiffy())
}

/// Counts a new flow entry of the service at `index` in `services`.
#[inline(always)]
pub fn count(index: u32) {
    let Some(counters) = counters(index) else {
        return;
    };
    for counter in counters {
        // SAFETY: both pointers are to aligned words of a live map element.
        unsafe {
            atomic::fetch_add(&raw mut (*counter).flows, 1);
            atomic::fetch_add(&raw mut (*counter).in_window, 1);
        }
    }
}

/// The number of entries added in the window `now`. CPUs that race at the start of a window may
/// lose a few counts.
#[inline(always)]
fn in_window(entry: *mut FlowCount, now: u32) -> u32 {
    // SAFETY: a live map element; words are read and written whole.
    unsafe {
        if (*entry).window != now {
            (*entry).window = now;
            (*entry).in_window = 0;
        }
        (*entry).in_window
    }
}
