//! Looks after the packets that wait for sleeping services, whenever one arrives or a state comes into force.

use std::collections::BTreeSet;
use std::error::Error as AnyError;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aya::maps::{Map, MapData, RingBuf};
use fairlead_dataplane_common::maps;
use fairlead_types::Generation;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::kernel::sys;
use crate::state::State;
use crate::state::shared::{lock, with_state};

/// How often the request to wake is repeated, in case the leader has changed.
const REPEAT: Duration = Duration::from_millis(500);
/// A pass that took longer than this is followed by a pause, so that a flood leaves the state's lock to others.
const LONG_PASS: Duration = Duration::from_millis(5);

/// Runs until dropped. The packets stay in their map, for the next agent.
pub(crate) struct Holding {
    task: JoinHandle<()>,
    /// The Services that must wake. It is sent again and again while there are any.
    pub(crate) wakes: watch::Receiver<BTreeSet<String>>,
}

impl Drop for Holding {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Holding {
    pub(crate) fn start(state: Arc<Mutex<State>>, in_force: watch::Receiver<Generation>) -> Self {
        let (sender, wakes) = watch::channel(BTreeSet::new());
        let pin = lock(&state).loaded.map_pins().join(maps::WAKES);
        let task = tokio::spawn(async move {
            if let Err(error) = keep(&pin, &state, in_force, &sender).await {
                let error: &dyn AnyError = &*error;
                tracing::error!(
                    error,
                    "this node wakes no Service any more: restart the agent"
                );
            }
        });
        Self { task, wakes }
    }
}

async fn keep(
    pin: &Path,
    state: &Arc<Mutex<State>>,
    mut in_force: watch::Receiver<Generation>,
    wakes: &watch::Sender<BTreeSet<String>>,
) -> Result<(), Box<dyn AnyError + Send + Sync>> {
    let mut ring: RingBuf<MapData> = Map::RingBuf(MapData::from_pin(pin)?).try_into()?;
    let bell = sys::register_readable(ring.as_fd().try_clone_to_owned()?)?;
    let mut sent = Instant::now();
    loop {
        while ring.next().is_some() {}
        let began = Instant::now();
        let is_waiting = match with_state(Arc::clone(state), State::tend_held).await {
            Ok(wanted) => {
                let is_waiting = !wanted.is_empty();
                if *wakes.borrow() != wanted || is_waiting && sent.elapsed() >= REPEAT {
                    wakes.send_replace(wanted);
                    sent = Instant::now();
                }
                is_waiting
            }
            Err(error) => {
                let error = &error as &dyn AnyError;
                tracing::warn!(error, "held packets cannot be handed back; trying again");
                true
            }
        };
        if began.elapsed() > LONG_PASS {
            sleep(LONG_PASS).await;
        }
        tokio::select! {
            rung = bell.readable() => rung?.clear_ready(),
            Ok(()) = in_force.changed() => {}
            () = sleep(REPEAT), if is_waiting => {}
        }
    }
}
