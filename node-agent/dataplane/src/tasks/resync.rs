//! Compares the maps with the desired state periodically, and repairs them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::MissedTickBehavior;

use crate::state::State;
use crate::state::shared::with_state;

/// The interval for comparing the maps with the desired state.
const RESYNC_PERIOD: Duration = Duration::from_secs(600);

/// Repairs the maps periodically, in case another process has written to them.
pub(crate) async fn keep_in_sync(state: Arc<Mutex<State>>) {
    let mut turn = tokio::time::interval(RESYNC_PERIOD);
    turn.set_missed_tick_behavior(MissedTickBehavior::Delay);
    turn.reset();
    loop {
        turn.tick().await;
        if let Err(error) = with_state(Arc::clone(&state), State::resync).await {
            let error = &error as &dyn std::error::Error;
            tracing::error!(
                error,
                "the maps could not be compared with the state in force"
            );
        }
    }
}
