//! The process: its start, the agent's requests, and its end.

use std::{
    net::IpAddr,
    num::NonZero,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use fairlead_privileges::{self as privileges, Calls, Identity, users};
use fairlead_proto_proxy::{Fault, Reply, Request, Traffic, Update, request};
use fairlead_supervisor::Listener;
use prost::Message;
use tokio::{
    net::UnixListener,
    sync::{Mutex, Notify},
    time::sleep,
};

use crate::{
    access_log::AccessLog,
    admission::Admission,
    allowances::Allowances,
    dial::Dialer,
    handover::{self, Predecessors},
    shedding::MemoryLimit,
    sockets::Sockets,
    spool::Spool,
    state::Compiler,
    store::{Saver, Store},
    termination,
    worker::Common,
    workers::Workers,
};

/// The default is one thread for each CPU, up to this.
const THREADS_DEFAULT_MAX: usize = 8;
/// How often a changed state is saved, and a port that was taken is tried again.
const UPKEEP_PERIOD: Duration = Duration::from_millis(500);
/// How long a proxy that its successor has dismissed still waits for the agent's order to stop.
const STOP_WAIT: Duration = Duration::from_secs(10);

/// A node's proxy for Ingresses and Gateways. The node's agent starts it.
#[derive(Debug, clap::Parser)]
#[command(name = "fairlead-proxy", version)]
pub struct Options {
    /// The Unix socket at which the agent sends the state.
    #[arg(long, value_name = "PATH")]
    socket: PathBuf,
    /// The folder for the last state, which includes private keys.
    #[arg(long, value_name = "DIR")]
    state: PathBuf,
    /// An address of the node to listen at. May be repeated.
    #[arg(long = "address", value_name = "IP", required = true)]
    addresses: Vec<IpAddr>,
    /// The user and group to become, if started as root.
    #[arg(long, value_name = "UID", default_value_t = users::PROXY, value_parser = clap::value_parser!(u32).range(1..i64::from(u32::MAX)))]
    user: u32,
    /// The threads that serve clients [default: one for each CPU, at most 8].
    #[arg(long, value_name = "N")]
    threads: Option<NonZero<usize>>,
    /// The file for the access log. It is written only if the settings ask for it.
    #[arg(long, value_name = "FILE")]
    access_log: Option<PathBuf>,
    /// The folder of the sockets through which the VPCs are reached [default: dial from this network namespace].
    #[arg(long = "legs", value_name = "DIR")]
    connectors: Option<PathBuf>,
    /// How long open connections may continue after their listener was removed, or after this process was told to stop.
    #[arg(long, value_name = "SECONDS", default_value_t = 900)]
    drain_seconds: u32,
    /// If the proxy uses more memory than this, it closes connections of the clients that use the most memory
    /// [default: a quarter of the machine's, or more on a small one].
    #[arg(long, value_name = "MIB")]
    memory_mib: Option<u32>,
}

/// The state that the agent's requests act on.
struct Process {
    compiler: Compiler,
    sockets: Sockets,
    workers: Workers,
    predecessors: Predecessors,
    saver: Arc<Saver>,
    common: Arc<Common>,
    is_stopped: bool,
}

/// Serves until the agent or a successor stops the proxy, and then until its connections have drained.
///
/// # Errors
/// The proxy cannot start.
pub fn run(options: &Options) -> Result<()> {
    fairlead_supervisor::detach();
    // The agent's cleanup must find the process while it drains, too.
    let _mark = fairlead_supervisor::mark_life(&options.socket)
        .with_context(|| format!("cannot listen beside {}", options.socket.display()))?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let (common, threads) = runtime.block_on(async {
        let (process, agents, successors, threads) = start(options)?;
        let common = Arc::clone(&process.common);
        serve(process, agents, successors).await;
        anyhow::Ok((common, threads))
    })?;
    // This closes the agent's connection, which it takes for the end of the process.
    drop(runtime);
    tracing::info!("draining");
    for thread in threads {
        let _panic_is_logged = thread.join();
    }
    if let Some(log) = &common.access_log {
        log.flush();
    }
    tracing::info!("stopped");
    Ok(())
}

fn start(
    options: &Options,
) -> Result<(Process, Listener, UnixListener, Vec<thread::JoinHandle<()>>)> {
    let user = privileges::user_to_become(options.user);
    privileges::raise_file_limit()?;
    let store = Store::open(&options.state, user)
        .with_context(|| format!("cannot use the folder {}", options.state.display()))?;
    // The process can no longer create these files once it has given up root.
    let group = user.map(u32::from);
    let access_log = (options.access_log.as_deref())
        .map(|path| AccessLog::open(path, group))
        .transpose()
        .context("cannot open the access log")?;
    let cpus = thread::available_parallelism().map_or(1, NonZero::get);
    let count = (options.threads).map_or(cpus.min(THREADS_DEFAULT_MAX), NonZero::get);
    let memory_kib = options.memory_mib.map(|mib| u64::from(mib) << 10);
    let common = Arc::new(Common {
        access_log: access_log.map(Arc::new),
        allowances: Allowances::default(),
        spool: Spool::new(store.folder()?),
        unmatched: AtomicU64::new(0),
        rebuffs: Default::default(),
        dialer: Dialer::open(options.connectors.as_deref())
            .context("cannot open the VPC connectors' folder")?,
        drain_max: Duration::from_secs(options.drain_seconds.into()),
        admission: Admission::default(),
        memory: MemoryLimit {
            kib: memory_kib.unwrap_or_else(MemoryLimit::default_kib),
            workers: count as u64,
        },
    });
    let socket = std::path::absolute(&options.socket)?;
    let (predecessors, inherited) = Predecessors::ask(&socket);
    let cannot_bind = || format!("cannot listen at {}", socket.display());
    let agents = Listener::bind(&socket).with_context(cannot_bind)?;
    let successors = handover::listen(&socket).with_context(cannot_bind)?;
    privileges::give_up(Identity::User(options.user), &[], &[Calls::Network])?;
    if let Some(log) = &common.access_log {
        termination::complete_at_sigterm(Arc::clone(log)).context("cannot wait for SIGTERM")?;
    }

    let mut compiler = Compiler::new()?;
    if let Some(last) = store.load() {
        compiler.apply(last);
    }
    let (workers, threads) =
        Workers::start(count, &common, compiler.state()).context("cannot start the workers")?;
    let process = Process {
        compiler,
        sockets: Sockets::new(&options.addresses, inherited),
        workers,
        predecessors,
        saver: Arc::new(Saver::new(store)),
        common,
        is_stopped: false,
    };
    Ok((process, agents, successors, threads))
}

async fn serve(mut process: Process, agents: Listener, successors: UnixListener) {
    process.publish().await;
    tracing::info!(generation = process.compiler.generation(), "serving");
    let saver = Arc::clone(&process.saver);
    let process = Arc::new(Mutex::new(process));
    let obeying = Arc::clone(&process);
    let obey = move |request| {
        let process = Arc::clone(&obeying);
        async move { process.lock().await.obey(request).await }
    };
    tokio::select! {
        () = agents.serve(obey) => {}
        () = keep_up(&process, &saver) => {}
        () = async {
            hand_over(&process, &saver, successors).await;
            process.lock().await.stop().await;
            sleep(STOP_WAIT).await;
        } => {}
    }
    process.lock().await.stop().await;
    saver.save().await;
}

async fn keep_up(process: &Mutex<Process>, saver: &Arc<Saver>) {
    loop {
        sleep(UPKEEP_PERIOD).await;
        if saver.has_unsaved() {
            saver.save().await;
        }
        let mut process = process.lock().await;
        if !process.sockets.faults.is_empty() {
            process.publish().await;
        }
    }
}

/// Returns when a successor has taken over.
async fn hand_over(process: &Mutex<Process>, saver: &Arc<Saver>, successors: UnixListener) {
    let taken_over = Arc::new(Notify::new());
    loop {
        let successor = tokio::select! {
            accepted = successors.accept() => accepted,
            () = taken_over.notified() => return,
        };
        let Ok((successor, _)) = successor else {
            sleep(UPKEEP_PERIOD).await;
            continue;
        };
        saver.save().await;
        let sockets = process.lock().await.sockets.for_successor();
        let taken_over = Arc::clone(&taken_over);
        tokio::spawn(async move {
            if handover::give(successor, sockets).await.is_ok() {
                taken_over.notify_one();
            }
        });
    }
}

impl Process {
    async fn obey(&mut self, request: Bytes) -> Reply {
        let mut reply = Reply::default();
        match Request::decode(request).map(|request| request.request) {
            Ok(Some(request::Request::Update(update))) => self.update(update).await,
            Ok(Some(request::Request::ReadTraffic(_))) => reply.traffic = Some(self.traffic()),
            // From a newer agent.
            Ok(None) => {}
            Err(error) => reply.faults.push(Fault {
                key: String::new(),
                reason: error.to_string(),
            }),
        }
        reply.generation = self.compiler.generation();
        reply.faults.extend(self.compiler.faults());
        let unbound = self.sockets.faults.iter().map(|(key, reason)| Fault {
            key: key.to_string(),
            reason: reason.clone(),
        });
        reply.faults.extend(unbound);
        reply
    }

    async fn update(&mut self, update: Update) {
        // A change of the generation alone is not worth a write.
        if self.compiler.apply(update) {
            self.saver.note(self.compiler.snapshot());
        }
        self.publish().await;
        self.sockets.inherited.clear();
        self.predecessors.dismiss();
    }

    fn traffic(&self) -> Traffic {
        let state = self.compiler.state();
        let upstreams = state.upstreams.iter();
        let (strays, rebuffed) = self.common.rebuffs.list(std::time::Instant::now());
        Traffic {
            endpoints: (upstreams.flat_map(|(key, upstream)| upstream.traffic(key))).collect(),
            open_connections: self.common.admission.open_connections() as u64,
            unmatched: self.common.unmatched.load(Relaxed),
            strays,
            rebuffed,
            ..state.table.traffic()
        }
    }

    /// Returns when every worker serves the compiler's state.
    async fn publish(&mut self) {
        if !self.is_stopped {
            let state = self.compiler.state();
            self.sockets.follow(&state.table);
            self.workers.publish(state, &self.sockets.open).await;
        }
    }

    /// Returns when no worker accepts connections any more.
    async fn stop(&mut self) {
        self.is_stopped = true;
        self.sockets = Sockets::new(&[], Vec::new());
        self.workers.stop().await;
    }
}
