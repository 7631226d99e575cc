//! Writes at a fixed rate. None waits for another, so one that hangs does not hide the cluster's return.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Result;
use serde_json::{Value, json};
use testbed::NetNs;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::{Call, Connection, Login};

/// The ConfigMaps that are written.
pub const MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// With its metadata, a ConfigMap with so much data takes about 1 KB.
pub const SMALL_BYTES: usize = 600;
/// A request that takes longer has failed.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The connections to each member that are opened ahead. A handshake would add to a stall.
const CONNECTIONS: usize = 32;

/// Clients in the members' network namespace, for a caller outside it.
pub struct Clients(Runtime);

/// Writes that go on until [`finish`](Self::finish).
pub struct Load<'a> {
    clients: &'a Clients,
    writes: Arc<Mutex<Vec<Write>>>,
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

/// One write of a load.
#[derive(Clone, Copy)]
pub struct Write {
    /// When it was sent.
    pub begun: Instant,
    /// When it was answered, or given up.
    pub ended: Instant,
    /// Whether it has succeeded.
    pub is_acknowledged: bool,
}

/// A member, and the idle connections to it.
struct Pool(Login, Mutex<Vec<Connection>>);

/// The creation of a ConfigMap.
pub fn create(data_bytes: usize) -> Call {
    let data = json!({"data": "x".repeat(data_bytes)});
    Call::post(
        MAPS,
        json!({"metadata": {"generateName": "load-"}, "data": data}),
    )
}

impl Clients {
    /// They have one thread of their own.
    pub fn new(host: &NetNs) -> Result<Self> {
        // The worker inherits the namespace of the thread that starts it.
        let build = || {
            Builder::new_multi_thread()
                .worker_threads(1)
                .enable_all()
                .build()
        };
        Ok(Self(host.run(build)??))
    }

    /// Sends one request on a new connection.
    pub fn text(&self, login: &Login, call: Call) -> Result<String> {
        let login = login.clone();
        let ask = async move { Connection::open(&login).await?.text(call).await };
        self.run(async move { timeout(RESPONSE_TIMEOUT, ask).await? })
    }

    /// As [`text`](Self::text), and parses the response.
    pub fn json(&self, login: &Login, call: Call) -> Result<Value> {
        Ok(serde_json::from_str(&self.text(login, call)?)?)
    }

    /// Creates a ConfigMap with `bytes` of data each `period`, through these members in turn.
    pub fn load(&self, logins: Vec<Login>, period: Duration, bytes: usize) -> Result<Load<'_>> {
        let pools = self.run(async move {
            let mut pools = Vec::new();
            for login in logins {
                let mut idle = Vec::new();
                for _ in 0..CONNECTIONS {
                    idle.push(Connection::open(&login).await?);
                }
                pools.push(Arc::new(Pool(login, Mutex::new(idle))));
            }
            Ok(pools)
        })?;
        let (writes, (stop, mut stopped)) = (Arc::<Mutex<Vec<_>>>::default(), oneshot::channel());
        let record = Arc::clone(&writes);
        let task = self.0.spawn(async move {
            let (mut turn, mut under_way, call) = (interval(period), JoinSet::new(), create(bytes));
            turn.set_missed_tick_behavior(MissedTickBehavior::Skip);
            for pool in pools.iter().cycle() {
                tokio::select! {
                    _ = turn.tick() => {}
                    _ = &mut stopped => break,
                }
                let (pool, record, call) = (Arc::clone(pool), Arc::clone(&record), call.clone());
                under_way.spawn(async move {
                    let write = pool.write(call).await;
                    lock(&record).push(write);
                });
            }
            under_way.join_all().await;
        });
        Ok(Load {
            clients: self,
            writes,
            stop,
            task,
        })
    }

    fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        self.0.block_on(self.0.spawn(work))?
    }
}

impl Load<'_> {
    /// The first acknowledgement of a write that began after `time`.
    pub fn acknowledged_after(&self, time: Instant) -> Option<Instant> {
        let writes = lock(&self.writes);
        let later = writes
            .iter()
            .filter(|it| it.is_acknowledged && it.begun > time);
        later.map(|write| write.ended).min()
    }

    /// Waits for the writes under way, and returns all.
    pub fn finish(self) -> Result<Vec<Write>> {
        drop(self.stop);
        self.clients.0.block_on(self.task)?;
        Ok(std::mem::take(&mut *lock(&self.writes)))
    }
}

impl Write {
    /// How long it took.
    pub fn time(&self) -> Duration {
        self.ended - self.begun
    }
}

impl Pool {
    async fn write(&self, call: Call) -> Write {
        let begun = Instant::now();
        let write = async {
            let idle = lock(&self.1).pop();
            let mut connection = match idle {
                Some(connection) => connection,
                None => Connection::open(&self.0).await?,
            };
            connection.send(call).await?;
            lock(&self.1).push(connection);
            anyhow::Ok(())
        };
        let is_acknowledged = matches!(timeout(RESPONSE_TIMEOUT, write).await, Ok(Ok(())));
        Write {
            begun,
            ended: Instant::now(),
            is_acknowledged,
        }
    }
}

/// The time, in ms, that `percent` of `times` do not exceed.
pub fn percentile_ms(times: impl IntoIterator<Item = Duration>, percent: usize) -> f64 {
    let mut times = Vec::from_iter(times);
    times.sort();
    let rank = (times.len() * percent).div_ceil(100).saturating_sub(1);
    times
        .get(rank)
        .map_or(f64::NAN, |time| time.as_secs_f64() * 1e3)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
