//! Lets requests wait for the dispatcher's decisions.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use fairlead_access::{Action, User};
use fairlead_api::{
    kinds::{FLOW_SCHEMA, PRIORITY_LEVEL_CONFIGURATION},
    resource::Kind,
};
use fairlead_metrics::Page;
use fairlead_objects::Derived;
use fairlead_store::{Key, Snapshot, Store};
use serde_json::Value;
use tokio::sync::oneshot;

use crate::{
    Rejection,
    configuration::{Configuration, Schema},
    counters::Counters,
    dispatcher::{Arrival, Dispatcher, Slot, Started, Ticket},
    metrics,
};

/// The seats of one member, as in Kubernetes.
pub const SEATS: u32 = 600;
/// The most seats that one request holds.
pub const WIDTH_MAX: u32 = 10;
/// How long a request may wait in a queue.
const QUEUE_WAIT: Duration = Duration::from_secs(15);

/// The seats and queues of one member.
pub struct Fairness {
    configuration: Derived<Configuration>,
    state: Arc<Shared>,
    /// Its keys are random, so that nobody can choose a name with another flow's hand.
    hasher: RandomState,
}

#[derive(Default)]
struct Shared(Mutex<State>);

#[derive(Default)]
struct State {
    dispatcher: Dispatcher,
    waiters: HashMap<u64, oneshot::Sender<Ticket>>,
    /// By schema and level. Counters outlive a change of the configuration, but not their schema.
    counters: HashMap<(String, String), Weak<Counters>>,
}

/// The class of a request.
#[derive(Clone, Debug)]
pub struct Flow {
    schema: Arc<Schema>,
    hash: u64,
}

/// The permission to run. Dropping it gives the seats back.
pub struct Seats {
    counters: Arc<Counters>,
    /// `None` for an exempt request.
    held: Option<(Arc<Shared>, Ticket, Instant)>,
}

/// A request in a queue. Dropping it takes the request out.
struct Waiter<'a> {
    state: &'a Shared,
    counters: &'a Counters,
    slot: Slot,
    receiver: oneshot::Receiver<Ticket>,
    /// `None` once it has its seats.
    rejection: Option<Rejection>,
}

impl Fairness {
    /// Follows the FlowSchemas and priority levels in `store`.
    pub fn new(store: Store) -> Self {
        Self {
            configuration: Derived::new(store, &[&FLOW_SCHEMA, &PRIORITY_LEVEL_CONFIGURATION]),
            state: Arc::default(),
            hasher: RandomState::new(),
        }
    }

    /// Finds a request's schema, level and flow.
    pub fn classify(&self, user: &User, action: &Action<'_>) -> Flow {
        let schema = Arc::clone(self.configuration().classify(user, action));
        let flow = (&schema.name, schema.distinguisher(user, action));
        let hash = self.hasher.hash_one(flow);
        Flow { schema, hash }
    }

    /// Waits for `width` seats, from 1 to [`WIDTH_MAX`].
    ///
    /// # Errors
    /// If the request cannot be queued, or has waited for 15 s.
    pub async fn admit(&self, flow: &Flow, width: u32) -> Result<Seats, Rejection> {
        let Schema {
            level, counters, ..
        } = &*flow.schema;
        if flow.schema.is_exempt {
            return Ok(Seats::new(counters, None, Duration::ZERO));
        }
        let (width, arrived) = (width.min(WIDTH_MAX), Instant::now());
        let seats = |ticket| {
            let now = Instant::now();
            let held = (Arc::clone(&self.state), ticket, now);
            Seats::new(counters, Some(held), now - arrived)
        };
        let mut waiter = {
            let mut state = self.state.lock();
            match state.dispatcher.arrive(level, flow.hash, width) {
                Arrival::Runs(ticket) => return Ok(seats(ticket)),
                Arrival::Rejected(rejection) => {
                    counters.rejected[rejection as usize].fetch_add(1, Relaxed);
                    return Err(rejection);
                }
                Arrival::Waits(slot) => {
                    let (sender, receiver) = oneshot::channel();
                    state.waiters.insert(slot.id, sender);
                    counters.waiting.fetch_add(1, Relaxed);
                    Waiter {
                        state: &self.state,
                        counters,
                        slot,
                        receiver,
                        rejection: Some(Rejection::Cancelled),
                    }
                }
            }
        };
        let Ok(Ok(ticket)) = tokio::time::timeout(QUEUE_WAIT, &mut waiter.receiver).await else {
            waiter.rejection = Some(Rejection::TimeOut);
            return Err(Rejection::TimeOut);
        };
        waiter.rejection = None;
        Ok(seats(ticket))
    }

    /// Writes the `apiserver_flowcontrol_` metrics.
    pub fn write_metrics(&self, page: &mut Page) {
        metrics::write(&self.configuration(), page);
    }

    fn configuration(&self) -> Arc<Configuration> {
        self.configuration.get(|snapshot| {
            let schemas = stored(snapshot, &FLOW_SCHEMA);
            let levels = stored(snapshot, &PRIORITY_LEVEL_CONFIGURATION);
            let mut state = self.state.lock();
            state.counters.retain(|_, known| known.strong_count() > 0);
            let configuration =
                Configuration::compile(&schemas, &levels, SEATS, |schema, level| {
                    let key = (schema.to_owned(), level.to_owned());
                    let known = state.counters.entry(key).or_default();
                    let counters = known.upgrade().unwrap_or_default();
                    *known = Arc::downgrade(&counters);
                    counters
                });
            let started = state.dispatcher.configure(&configuration.levels);
            state.wake(started);
            configuration
        })
    }
}

impl Flow {
    /// The uids of its FlowSchema and its PriorityLevelConfiguration; empty while those are not stored.
    pub fn uids(&self) -> [&str; 2] {
        [&self.schema.uid, &self.schema.level_uid]
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn wake(&mut self, started: Started) {
        for (id, ticket) in started {
            if let Some(waiter) = self.waiters.remove(&id) {
                // A waiter removes its sender under this lock before it drops its receiver.
                let _cannot_fail = waiter.send(ticket);
            }
        }
    }
}

impl Seats {
    fn new(
        counters: &Arc<Counters>,
        held: Option<(Arc<Shared>, Ticket, Instant)>,
        waited: Duration,
    ) -> Self {
        let seats = Self {
            counters: Arc::clone(counters),
            held,
        };
        counters.waits.observe(waited);
        counters.running.fetch_add(1, Relaxed);
        counters.seats.fetch_add(seats.width(), Relaxed);
        seats
    }

    fn width(&self) -> u64 {
        let held = self.held.as_ref();
        held.map_or(1, |(_, ticket, _)| ticket.width.into())
    }
}

impl Drop for Seats {
    fn drop(&mut self) {
        self.counters.running.fetch_sub(1, Relaxed);
        self.counters.seats.fetch_sub(self.width(), Relaxed);
        if let Some((state, ticket, since)) = &self.held {
            let held = since.elapsed();
            let mut state = state.lock();
            let started = state.dispatcher.finish(ticket, held);
            state.wake(started);
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.counters.waiting.fetch_sub(1, Relaxed);
        let Some(rejection) = self.rejection else {
            return;
        };
        self.counters.rejected[rejection as usize].fetch_add(1, Relaxed);
        let mut state = self.state.lock();
        state.waiters.remove(&self.slot.id);
        let started = match self.receiver.try_recv() {
            // Its turn came just as it gave up.
            Ok(ticket) => state.dispatcher.finish(&ticket, Duration::ZERO),
            Err(_) => state.dispatcher.leave(&self.slot),
        };
        state.wake(started);
    }
}

fn stored(snapshot: &Snapshot, kind: &Kind) -> Vec<Value> {
    let entries = snapshot.range(&Key::prefix(&kind.group, &kind.plural, None), None);
    let decoded = entries.filter_map(|entry| {
        let decoded = serde_json::from_slice(&entry.value);
        decoded
            .inspect_err(|error| tracing::error!(key = %entry.key, %error, "undecodable object"))
            .ok()
    });
    decoded.collect()
}
