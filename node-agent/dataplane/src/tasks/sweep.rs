//! Sweeps the flow maps periodically, passes the result to the state, and enlarges
//! maps that are nearly full.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use fairlead_plan::sweep::Swept;
use tokio::time::MissedTickBehavior;

use crate::Error;
use crate::kernel::jiffies::Jiffies;
use crate::maps::sweep;
use crate::state::State;
use crate::state::shared::{clear_away, grow_ahead, lock};

/// The interval between sweeps, which also advance slot states and drains.
const SWEEP_PERIOD: Duration = Duration::from_secs(5);

pub(crate) async fn keep_swept(state: Arc<Mutex<State>>, jiffies: Arc<Jiffies>) {
    let mut turn = tokio::time::interval(SWEEP_PERIOD);
    turn.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        turn.tick().await;
        match sweep_once(Arc::clone(&state), Arc::clone(&jiffies)).await {
            Ok(swept) if swept.removed > 0 => {
                let Swept { removed, flows, .. } = swept;
                tracing::debug!(removed, flows, "flows that have ended were cleared away");
            }
            Ok(_) => {}
            Err(error) => {
                let error = &error as &dyn std::error::Error;
                tracing::error!(error, "flows that have ended could not be cleared away");
            }
        }
    }
}

pub(crate) async fn sweep_once(
    state: Arc<Mutex<State>>,
    jiffies: Arc<Jiffies>,
) -> Result<Swept, Error> {
    let sweeping = tokio::task::spawn_blocking(move || {
        let growth = Arc::clone(&lock(&state).flow_growth);
        let mut growth = growth.lock().unwrap_or_else(PoisonError::into_inner);
        let (maps, rules) = {
            let mut state = lock(&state);
            state.follow_source_ports()?;
            let is_whole = state.loaded.has_all_flows()?;
            let rules = state.rules().filter(|_| is_whole);
            (state.loaded.tables.swept.clone(), rules)
        };
        let Some(rules) = rules else {
            return Ok(Swept::default());
        };
        let swept = sweep::sweep(&maps, &rules, &jiffies).map_err(Error::Sweep)?;
        let left = {
            let mut state = lock(&state);
            state.take_sweep(swept.clone())?;
            state.unsettled()
        };
        if let Some(left) = left {
            clear_away(&state, left)?;
        }
        // These handles would keep a replaced table in memory.
        drop(maps);
        for grown in [growth.follow(&state, &swept), grow_ahead(&state)] {
            if let Err(error) = grown {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(error, "the maps are nearly full and could not be enlarged");
            }
        }
        Ok(swept)
    });
    sweeping.await.map_err(|_| Error::Panicked)?
}
