//! Clients that read, write and watch, and record every response.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::StreamExt;
use rand::{RngExt, rngs::StdRng};
use tokio::sync::RwLock;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, timeout};

use super::calls::{self, Maps, TIMEOUT};
use crate::history::{Call, Change, Epoch, Event, Key, Operation, Outcome, Version, Watch};
use crate::wire::{NotSent, Request};

/// All clients send at the same moments, so their requests race although they are few.
const TICK: Duration = Duration::from_millis(250);

/// So many keys are in use at a time.
const KEYS: u64 = 3;

/// After this many calls, the clients move on to new keys. That bounds the search for a key's order. Lists go on
/// showing the old keys.
const CALLS_PER_KEYS: u64 = 400;

/// The state that all clients share.
pub(super) struct Clients {
    pub(super) maps: Maps,
    pub(super) began: Instant,
    /// Each request holds it for reading, until its response is recorded.
    pub(super) gate: Arc<RwLock<()>>,
    epochs: Mutex<Vec<Epoch>>,
    calls: AtomicU64,
    /// The last response about each key.
    known: Mutex<BTreeMap<Key, Option<Version>>>,
}

impl Clients {
    pub(super) fn new(maps: Maps) -> Self {
        Self {
            maps,
            began: Instant::now(),
            gate: Arc::default(),
            epochs: Mutex::new(vec![Epoch::default()]),
            calls: AtomicU64::new(0),
            known: Mutex::default(),
        }
    }

    pub(super) fn now_us(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).expect("no run is that long")
    }

    pub(super) fn epochs(&self) -> MutexGuard<'_, Vec<Epoch>> {
        self.epochs.lock().expect("no panic")
    }

    /// Sends random calls to one member, for ever.
    pub(super) async fn call(self: Arc<Self>, member: usize, mut random: StdRng) {
        let mut ticks = interval_at(self.began, TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            ticks.tick().await;
            let _open = self.gate.read().await;
            self.record(member, self.choose(&mut random)).await;
        }
    }

    fn choose(&self, random: &mut StdRng) -> Call {
        let write = self.calls.fetch_add(1, Relaxed);
        let key = Key(write / CALLS_PER_KEYS * KEYS + random.random_range(0..KEYS));
        let known = self.known.lock().expect("no panic").get(&key).copied();
        match (random.random_range(0..100), known) {
            (0..4, _) => Call::List,
            (4..35, _) | (_, None) => Call::Get { key },
            (35..55, _) => Call::Overwrite { key, write },
            (55..60, _) | (_, Some(None)) => Call::Create { key, write },
            (60..70, Some(Some(old))) => Call::Delete { key, old },
            (_, Some(Some(old))) => Call::Swap { key, write, old },
        }
    }

    /// Performs a call, and records it if it was sent. The caller holds the gate.
    pub(super) async fn record(&self, member: usize, call: Call) -> Option<Outcome> {
        let began_us = self.now_us();
        let outcome = match self.maps.perform(member, call).await {
            Ok(outcome) => outcome,
            Err(error) if error.is::<NotSent>() => return None,
            Err(error) => Outcome::Unknown(format!("{error:#}")),
        };
        let operation = Operation {
            began_us,
            ended_us: self.now_us(),
            member,
            call,
            answer: outcome.clone(),
        };
        if let Some(key) = call.key() {
            let mut known = self.known.lock().expect("no panic");
            match outcome {
                Outcome::Object(version) => _ = known.insert(key, Some(version)),
                Outcome::Deleted | Outcome::Missing => _ = known.insert(key, None),
                Outcome::Conflict | Outcome::Unknown(_) | Outcome::Listed(_) => {}
            }
        }
        let mut epochs = self.epochs();
        let epoch = epochs.last_mut().expect("there is a first one");
        epoch.operations.push(operation);
        Some(outcome)
    }

    /// Lists and watches for ever, as an informer does. It resumes through a random member, also after a restore.
    /// `reached` is the revision that it has seen.
    pub(super) async fn inform(self: Arc<Self>, reached: Arc<AtomicU64>, mut random: StdRng) {
        let mut current = None;
        loop {
            let member = random.random_range(0..self.maps.api.members);
            let lasts_s = random.random_range(1..=6);
            let Some(index) = current else {
                current = self.begin_watch(member, &reached).await;
                // The watch begins in the past.
                sleep(TICK).await;
                continue;
            };
            let watching = self.watch(member, lasts_s, index, &reached);
            match timeout(Duration::from_secs(lasts_s) + TIMEOUT, watching).await {
                Ok(Ok(End::Expired)) => current = None,
                Ok(Ok(End::Resumable)) => {}
                Ok(Err(_)) | Err(_) => sleep(TICK).await,
            }
        }
    }

    async fn begin_watch(&self, member: usize, reached: &AtomicU64) -> Option<WatchIndex> {
        let _open = self.gate.read().await;
        let Outcome::Listed(listed) = self.record(member, Call::List).await? else {
            return None;
        };
        reached.store(listed.revision, Relaxed);
        let mut epochs = self.epochs();
        let epoch = epochs.len() - 1;
        let (watch, events) = (epochs[epoch].watches.len(), Vec::new());
        epochs[epoch].watches.push(Watch { listed, events });
        Some(WatchIndex { epoch, watch })
    }

    async fn watch(
        &self,
        member: usize,
        lasts_s: u64,
        index: WatchIndex,
        reached: &AtomicU64,
    ) -> Result<End> {
        let (path, after) = (&self.maps.path, reached.load(Relaxed));
        let request = Request::get(format!(
            "{path}?watch=true&allowWatchBookmarks=true&timeoutSeconds={lasts_s}&resourceVersion={after}"
        ));
        let mut reply = self.maps.api.wire.send(member, request).await?;
        while let Some(event) = reply.documents.next().await {
            let event = event?;
            let object = &event["object"];
            if reply.status == 410 || object["code"] == 410 {
                return Ok(End::Expired);
            }
            ensure!(reply.status == 200 && event["type"] != "ERROR", "{event}");
            if let Some(change) = calls::parse(object)? {
                let is_deletion = event["type"] == "DELETED";
                let event = Event {
                    at_us: self.now_us(),
                    member,
                    change: Change {
                        is_deletion,
                        ..change
                    },
                };
                let mut epochs = self.epochs();
                epochs[index.epoch].watches[index.watch].events.push(event);
            }
            reached.store(calls::revision(object)?, Relaxed);
        }
        Ok(End::Resumable)
    }
}

/// The indexes of a watch in the history.
#[derive(Clone, Copy)]
struct WatchIndex {
    epoch: usize,
    watch: usize,
}

enum End {
    Resumable,
    Expired,
}
