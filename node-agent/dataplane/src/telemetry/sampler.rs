//! Samples the backends' counters periodically for [`crate::telemetry::rates`].

use std::os::fd::AsFd;
use std::sync::{Arc, Mutex, PoisonError};

use aya::maps::IterableMap;
use fairlead_dataplane_common::BackendStats;
use tokio::time::MissedTickBehavior;

use super::rates::{self, Counted, Rates};
use crate::kernel::sys;
use crate::maps::Tables;
use crate::state::State;

/// Slots per system call. Each slot has one set of counters per CPU.
const BATCH: u32 = 1_024;

/// Samples the counters of the backends that `state` knows, for as long as it is polled.
pub(crate) async fn keep_rates(state: Arc<Mutex<State>>, rates: Arc<Mutex<Rates>>) {
    let mut turn = tokio::time::interval(rates::PERIOD);
    // Do not catch up on missed ticks: the estimator assumes a full period between samples.
    turn.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        turn.tick().await;
        let (state, rates) = (Arc::clone(&state), Arc::clone(&rates));
        let sampled = tokio::task::spawn_blocking(move || {
            // Hold the lock only while listing the backends.
            let (known, tables) = {
                let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
                let backends = state.observed.backends.iter();
                let mut known: Vec<(u32, u32)> =
                    backends.map(|(slot, entry)| (slot, entry.id)).collect();
                known.sort_unstable();
                (known, state.loaded.readers())
            };
            let tables = tables.map_err(std::io::Error::other)?;
            let counters = read(&tables, &known)?;
            rates
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .sample(counters);
            Ok::<(), std::io::Error>(())
        });
        if let Ok(Err(error)) = sampled.await {
            tracing::warn!(%error, "the backends' counters could not be read: rates stand still");
        }
    }
}

/// The counters of the backends in `known`, pairs of slot and id in ascending order.
fn read(tables: &Tables, known: &[(u32, u32)]) -> std::io::Result<Vec<(u32, u32, Counted)>> {
    let (stats, requests) = (tables.backend_stats.map(), tables.requests.map());
    let mut counters = Vec::with_capacity(known.len());
    let mut rest = known;
    while let Some(&(first, _)) = rest.first() {
        let end = first.saturating_add(BATCH);
        let count = rest.partition_point(|(slot, _)| *slot < end);
        let (batch, behind) = rest.split_at(count);
        let last = batch.last().map_or(first, |(slot, _)| *slot);
        let slots = (last - first + 1) as usize;
        let stats = sys::read_per_cpu::<BackendStats>(stats.fd().as_fd(), first, slots)?;
        let requests = sys::read_per_cpu::<u64>(requests.fd().as_fd(), first, slots)?;
        for (slot, id) in batch {
            let index = (slot - first) as usize;
            let of_cpus = stats.of(index).iter();
            let counted = Counted {
                stats: of_cpus.fold(BackendStats::default(), BackendStats::plus),
                requests: requests.of(index).iter().sum(),
            };
            counters.push((*slot, *id, counted));
        }
        rest = behind;
    }
    Ok(counters)
}
