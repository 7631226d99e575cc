//! Running the probes of a pod's containers and keeping their verdicts.

mod grpc;
mod http;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fairlead_runtime::Runtime;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Probe};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::pod::{ProbeCounter, ProbeFailure, ProbeKind, Verdict};

/// Called with the kind of a probe and why it failed, each time it does.
pub(crate) type OnFailure = Arc<dyn Fn(ProbeKind, &str) + Send + Sync>;

/// The probes of one pod: a task for each running container that has any.
pub(crate) struct Probes {
    uid: String,
    runtime: Arc<dyn Runtime>,
    board: Arc<Board>,
    tasks: BTreeMap<String, JoinHandle<()>>,
    on_failure: OnFailure,
    /// Whether nobody asks any more but whether containers are ready.
    only_readiness: watch::Sender<bool>,
}

/// Verdicts by container id.
struct Board {
    verdicts: Mutex<BTreeMap<String, Verdict>>,
    changed: watch::Sender<()>,
}

impl Board {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Verdict>> {
        // Each change is one insertion: a panic elsewhere leaves no half of one.
        self.verdicts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update(&self, id: &str, change: impl FnOnce(&mut Verdict)) {
        let mut verdicts = self.lock();
        let Some(verdict) = verdicts.get_mut(id) else {
            return;
        };
        let before = verdict.clone();
        change(verdict);
        if *verdict != before {
            self.changed.send_replace(());
        }
    }
}

/// A running container, as its probes see it.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) uid: String,
    pub(crate) id: String,
    pub(crate) container: Container,
    pub(crate) address: IpAddr,
    pub(crate) started_at: Timestamp,
}

impl Probes {
    pub(crate) fn new(uid: &str, runtime: Arc<dyn Runtime>, on_failure: OnFailure) -> Self {
        Self {
            uid: uid.to_owned(),
            runtime,
            board: Arc::new(Board {
                verdicts: Mutex::new(BTreeMap::new()),
                changed: watch::Sender::new(()),
            }),
            tasks: BTreeMap::new(),
            on_failure,
            only_readiness: watch::Sender::new(false),
        }
    }

    /// Changes whenever a verdict does.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.board.changed.subscribe()
    }

    /// All verdicts.
    pub(crate) fn verdicts(&self) -> BTreeMap<String, Verdict> {
        self.board.lock().clone()
    }

    /// Begins to probe a running container, if it has probes and is not probed yet. `known` is
    /// what was said of this very run before the agent was restarted.
    pub(crate) fn begin(
        &mut self,
        id: &str,
        container: &Container,
        address: IpAddr,
        started_at: Timestamp,
        known: Option<(bool, bool)>,
    ) {
        let has_probes = container.startup_probe.is_some()
            || container.liveness_probe.is_some()
            || container.readiness_probe.is_some();
        if !has_probes || self.tasks.contains_key(id) {
            return;
        }
        let (started, ready) = known.unwrap_or((
            container.startup_probe.is_none(),
            container.readiness_probe.is_none(),
        ));
        let verdict = Verdict {
            started,
            ready,
            failed: None,
        };
        self.board.lock().insert(id.to_owned(), verdict);
        let target = Target {
            uid: self.uid.clone(),
            id: id.to_owned(),
            container: container.clone(),
            address,
            started_at,
        };
        let (runtime, board) = (Arc::clone(&self.runtime), Arc::clone(&self.board));
        let on_failure = Arc::clone(&self.on_failure);
        let only_readiness = self.only_readiness.subscribe();
        let task = tokio::spawn(async move {
            let run = |kind, probe| run(kind, probe, &target, &*runtime, &board, &on_failure);
            let leaving = || async {
                // An error is the end of the pod's worker, and with it of this task.
                let _ = only_readiness.clone().wait_for(|only| *only).await;
            };
            if let (Some(probe), false) = (&target.container.startup_probe, started) {
                tokio::select! {
                    () = run(ProbeKind::Startup, probe) => {}
                    // It never started, and is never asked whether it is ready.
                    () = leaving() => return,
                }
            }
            let liveness = async {
                if let Some(probe) = &target.container.liveness_probe {
                    tokio::select! {
                        () = run(ProbeKind::Liveness, probe) => {}
                        () = leaving() => {}
                    }
                }
            };
            let readiness = async {
                if let Some(probe) = &target.container.readiness_probe {
                    run(ProbeKind::Readiness, probe).await;
                }
            };
            tokio::join!(liveness, readiness);
        });
        self.tasks.insert(id.to_owned(), task);
    }

    /// The pod is leaving: its containers end anyway, and until then clients want to know whether they are ready.
    pub(crate) fn only_readiness(&self) {
        self.only_readiness.send_replace(true);
    }

    /// Stops probing every container but these.
    pub(crate) fn keep(&mut self, running: &[&str]) {
        self.tasks.retain(|id, task| {
            let keep = running.contains(&id.as_str());
            if !keep {
                task.abort();
                self.board.lock().remove(id);
            }
            keep
        });
    }
}

impl Drop for Probes {
    fn drop(&mut self) {
        self.tasks.values().for_each(JoinHandle::abort);
    }
}

/// Probes until the container is to be ended, or, for a startup probe, until it has started.
async fn run(
    kind: ProbeKind,
    probe: &Probe,
    target: &Target,
    runtime: &dyn Runtime,
    board: &Board,
    on_failure: &OnFailure,
) {
    let seconds = |value: Option<i32>, default: u64| {
        let value = value
            .and_then(|value| u64::try_from(value).ok())
            .filter(|v| *v > 0);
        Duration::from_secs(value.unwrap_or(default))
    };
    let timeout = seconds(probe.timeout_seconds, 1);
    let mut counter = ProbeCounter::new(probe);
    let first = target.started_at + seconds(probe.initial_delay_seconds, 0);
    let until_first = Timestamp::now()
        .until(first)
        .ok()
        .and_then(|d| d.try_into().ok());
    tokio::time::sleep(until_first.unwrap_or(Duration::ZERO)).await;
    let mut ticks = tokio::time::interval(seconds(probe.period_seconds, 10));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let answer = match tokio::time::timeout(timeout, ask(probe, target, runtime, timeout)).await
        {
            Ok(answer) => answer,
            Err(_) => Err(format!("no answer within {}s", timeout.as_secs())),
        };
        if let Err(message) = &answer {
            on_failure(kind, message);
        }
        match (kind, counter.observe(answer.is_ok())) {
            (_, None) | (ProbeKind::Liveness, Some(true)) => {}
            (ProbeKind::Readiness, Some(ready)) => {
                board.update(&target.id, |verdict| verdict.ready = ready);
            }
            (ProbeKind::Startup, Some(true)) => {
                board.update(&target.id, |verdict| verdict.started = true);
                return;
            }
            (ProbeKind::Startup | ProbeKind::Liveness, Some(false)) => {
                let grace_s = probe.termination_grace_period_seconds;
                board.update(&target.id, |verdict| {
                    verdict.failed = Some(ProbeFailure { kind, grace_s });
                });
                return;
            }
        }
    }
}

/// Asks once.
pub(crate) async fn ask(
    probe: &Probe,
    target: &Target,
    runtime: &dyn Runtime,
    timeout: Duration,
) -> Result<(), String> {
    if let Some(http) = &probe.http_get {
        let address = address(http.host.as_deref(), &http.port, target).await?;
        return http::get(http, address).await;
    }
    if let Some(tcp) = &probe.tcp_socket {
        let address = address(tcp.host.as_deref(), &tcp.port, target).await?;
        return match TcpStream::connect(address).await {
            Ok(_) => Ok(()),
            Err(error) => Err(format!("dial tcp {address}: {error}")),
        };
    }
    if let Some(grpc) = &probe.grpc {
        let address = address(None, &IntOrString::Int(grpc.port), target).await?;
        return grpc::check(grpc.service.as_deref().unwrap_or_default(), address).await;
    }
    if let Some(exec) = &probe.exec {
        let argv = exec.command.clone().unwrap_or_default();
        let timeout_ms = timeout.as_millis() as u64;
        let executed = runtime
            .exec(&target.uid, &target.id, &argv, timeout_ms)
            .await
            .map_err(|error| error.to_string())?;
        return match executed.code {
            0 => Ok(()),
            code => Err(format!("exit code {code}: {}", executed.output.trim())),
        };
    }
    Err("this kind of probe is not offered by the node".to_owned())
}

/// Where to dial: the pod, unless the probe names another host; ports may be named.
async fn address(
    host: Option<&str>,
    port: &IntOrString,
    target: &Target,
) -> Result<SocketAddr, String> {
    let number = match port {
        IntOrString::Int(number) => Some(*number),
        IntOrString::String(name) => target
            .container
            .ports
            .iter()
            .flatten()
            .find(|port| port.name.as_deref() == Some(name))
            .map(|port| port.container_port)
            .or_else(|| name.parse().ok()),
    };
    let port = number
        .and_then(|number| u16::try_from(number).ok())
        .filter(|port| *port > 0)
        .ok_or_else(|| format!("probe port {port:?} is neither a number nor a port's name"))?;
    let Some(host) = host.filter(|host| !host.is_empty()) else {
        return Ok(SocketAddr::new(target.address, port));
    };
    if let Ok(address) = host.parse() {
        return Ok(SocketAddr::new(address, port));
    }
    let found = tokio::net::lookup_host((host, port)).await;
    let mut found = found.map_err(|error| format!("probe host {host:?}: {error}"))?;
    let first = found.next();
    first.ok_or_else(|| format!("probe host {host:?} has no address"))
}
