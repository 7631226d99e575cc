//! The clients of a run, as the thread that leads it sees them.

mod calls;
mod clients;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use anyhow::{Result, bail};
use hyper::Method;
use rand::{SeedableRng, rngs::StdRng};
use serde_json::json;
use tokio::sync::OwnedRwLockWriteGuard;
use tokio::task::JoinSet;

use self::calls::Maps;
use self::clients::Clients;
use crate::api::{Api, deadline};
use crate::history::{Call, Epoch, Operation, Outcome, State};
use crate::wire::Request;

const CLIENTS_PER_MEMBER: usize = 2;
const WATCHERS: usize = 3;

/// Clients that run until this value is dropped.
pub(crate) struct Workload {
    clients: Arc<Clients>,
    /// The revision that each watcher has seen.
    watchers: Vec<Arc<AtomicU64>>,
    tasks: JoinSet<()>,
}

/// While it lives, no request is under way, except for watches.
pub(crate) type Pause = OwnedRwLockWriteGuard<()>;

/// When and where a backup was written, and the revision that it names.
pub(crate) struct Saved {
    pub(crate) began_us: u64,
    pub(crate) ended_us: u64,
    pub(crate) member: usize,
    pub(crate) revision: u64,
}

impl Workload {
    /// The namespace must be new.
    pub(crate) fn start(api: &Api, namespace: &str, seed: u64) -> Result<Self> {
        api.create_namespace(namespace)?;
        let clients = Arc::new(Clients::new(Maps {
            api: api.clone(),
            path: format!("/api/v1/namespaces/{namespace}/configmaps"),
        }));
        let mut seeds = StdRng::seed_from_u64(seed);
        let mut random = || StdRng::from_rng(&mut seeds);
        let mut tasks = JoinSet::new();
        for client in 0..api.members * CLIENTS_PER_MEMBER {
            let calling = Arc::clone(&clients).call(client % api.members, random());
            tasks.spawn_on(calling, &api.runtime);
        }
        let watchers = Vec::from_iter((0..WATCHERS).map(|_| Arc::default()));
        for reached in &watchers {
            let informing = Arc::clone(&clients).inform(Arc::clone(reached), random());
            tasks.spawn_on(informing, &api.runtime);
        }
        Ok(Self {
            clients,
            watchers,
            tasks,
        })
    }

    fn api(&self) -> &Api {
        &self.clients.maps.api
    }

    /// The history's clock.
    pub(crate) fn now_us(&self) -> u64 {
        self.clients.now_us()
    }

    pub(crate) fn pause(&self) -> Pause {
        let gate = Arc::clone(&self.clients.gate);
        self.api().runtime.block_on(gate.write_owned())
    }

    pub(crate) fn history(&self) -> Vec<Epoch> {
        let _pause = self.pause();
        self.clients.epochs().clone()
    }

    /// Waits until the clients have so many further acknowledgements.
    pub(crate) fn wait_for_writes(&self, more: usize) -> Result<()> {
        let began_us = self.now_us();
        deadline().until("acknowledged writes", || {
            let epochs = self.clients.epochs();
            let newest = epochs.iter().flat_map(|epoch| &epoch.operations).rev();
            let recent = newest.take_while(|operation| operation.ended_us > began_us);
            let writes = recent.filter(|op| op.began_us > began_us && op.is_acknowledged_write());
            writes.count() >= more
        })
    }

    /// Sends a list to every member, and does not wait. The clients of a member that is paused or cut off wait for
    /// old requests, but only a new one can show that it answers from its old state.
    pub(crate) fn read_everywhere(&mut self) {
        let api = self.api().clone();
        for member in 0..api.members {
            let clients = Arc::clone(&self.clients);
            let read = async move {
                let _open = clients.gate.read().await;
                clients.record(member, Call::List).await;
            };
            self.tasks.spawn_on(read, &api.runtime);
        }
    }

    /// Begins an epoch with what `member` has restored. The old epoch gets that state as the backup's response.
    pub(crate) fn restored(&self, saved: &Saved, member: usize, _pause: Pause) -> Result<()> {
        let initial = deadline().wait_for("the restored keys", || {
            let list = self.clients.maps.list(member);
            self.api().runtime.block_on(list).map(Some)
        })?;
        let mut epochs = self.clients.epochs();
        let old = epochs.last_mut().expect("there is a first one");
        old.operations.push(Operation {
            began_us: saved.began_us,
            ended_us: saved.ended_us,
            member: saved.member,
            call: Call::Backup,
            answer: Outcome::Listed(State {
                revision: saved.revision,
                keys: initial.keys.clone(),
            }),
        });
        epochs.push(Epoch {
            initial,
            ..Epoch::default()
        });
        Ok(())
    }

    /// Reads all keys through every member, and waits until every watcher has passed them.
    pub(crate) fn conclude(&self) -> Result<()> {
        let (api, pause) = (self.api(), self.pause());
        for member in 0..api.members {
            deadline().wait_for("the last list", || {
                match (api.runtime).block_on(self.clients.record(member, Call::LastList)) {
                    Some(Outcome::Listed(_)) => Ok(Some(())),
                    other => bail!("{other:?}"),
                }
            })?;
        }
        drop(pause);
        let marker = json!({"metadata": {"generateName": "end-"}});
        let marker = Request::new(Method::POST, &self.clients.maps.path, marker);
        let end = calls::revision(&api.insist(0, &marker, 201)?)?;
        deadline().until("the watchers' arrival at the last write", || {
            (self.watchers.iter()).all(|reached| reached.load(Relaxed) >= end)
        })
    }
}
