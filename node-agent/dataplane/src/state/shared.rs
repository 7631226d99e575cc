//! Access to the [`State`] from several tasks. Blocking work runs outside the async threads.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fairlead_plan::capacity::TableSizes;
use fairlead_plan::desired::Changes;
use fairlead_types::{Generation, NodeName};

use super::{Attempt, State};
use crate::Error;
use crate::kernel::sys;

pub(crate) fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    // Each map change is recorded right after it is made, so a panic leaves at most one call
    // unrecorded. The next start rereads the maps.
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) async fn with_state<T: Send + 'static>(
    state: Arc<Mutex<State>>,
    work: impl FnOnce(&mut State) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let working = tokio::task::spawn_blocking(move || work(&mut lock(&state)));
    working.await.map_err(|_| Error::Panicked)?
}

/// Starts [`clear_away`] in the background if the previous state still has entries.
pub(crate) fn settle_soon(state: &Arc<Mutex<State>>) {
    let Some(left) = lock(state).unsettled() else {
        return;
    };
    let state = Arc::clone(state);
    tokio::task::spawn_blocking(move || {
        if let Err(error) = clear_away(&state, left) {
            let error = &error as &dyn std::error::Error;
            tracing::error!(error, "the state before could not be cleared away");
        }
    });
}

/// Removes the entries of the previous state `left` once no program reads them, and drops unneeded
/// base tables. Does not hold the lock while it waits.
pub(crate) fn clear_away(state: &Mutex<State>, left: u64) -> Result<(), Error> {
    let mut left = Some(left);
    while let Some(named) = left {
        sys::wait_for_programs();
        let mut state = lock(state);
        state.clear_away(named)?;
        if state.unsettled().is_none() {
            state.rest()?;
        }
        left = state.unsettled();
    }
    Ok(())
}

/// Applies `changes`, and returns the number of actions. If the maps must grow first, it does not
/// hold the lock while the kernel verifies the programs: that takes longer than a node may be silent.
pub(crate) async fn apply(
    state: Arc<Mutex<State>>,
    changes: Arc<Changes>,
    own: NodeName,
    generation: Generation,
) -> Result<usize, Error> {
    let applying = tokio::task::spawn_blocking(move || {
        lock(&state).note_removals(&changes);
        loop {
            let attempt = lock(&state).apply(&changes, &own, generation)?;
            let growth = match attempt {
                Attempt::Applied { actions } => return Ok(actions),
                Attempt::TooSmall(growth) => growth,
            };
            let enlarged = growth.clone().load();
            let loaded = &mut lock(&state).loaded;
            // A growth of the flow table may have moved the pins under that load.
            if enlarged.is_ok() || !loaded.has_overtaken(&growth) {
                loaded.switch_to(enlarged?)?;
            }
        }
    });
    applying.await.map_err(|_| Error::Panicked)?
}

/// Enlarges the maps that are nearly full, so that no plan has to wait for that. Does not hold the
/// lock while the kernel verifies the programs.
pub(crate) fn grow_ahead(state: &Mutex<State>) -> Result<(), Error> {
    let growth = {
        let state = lock(state);
        state
            .loaded
            .growth_for(TableSizes::used_in(&state.observed))
    };
    if let Some(growth) = growth {
        let enlarged = growth.load()?;
        lock(state).loaded.switch_to(enlarged)?;
    }
    Ok(())
}
