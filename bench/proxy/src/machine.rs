//! A benchmark's own network, its two CPUs, and the usage of a measured process.
//!
//! Refuses to know: what is measured.

mod process;

use std::{fs, process::Command};

use anyhow::{Context, Result, bail, ensure};
use nix::{
    sched::{CloneFlags, CpuSet, sched_getaffinity, sched_setaffinity, unshare},
    sys::resource::{Resource, getrlimit, setrlimit},
    unistd::Pid,
};
use tokio::signal::unix::{SignalKind, signal};

pub use process::{cpu_time, memory_kib};

const THIS_THREAD: Pid = Pid::from_raw(0);

/// The first allowed CPU for the benchmark itself, and the last ones for the programs that it measures.
#[derive(Clone, Copy)]
pub struct Cpus {
    allowed: CpuSet,
    measured_count: usize,
}

/// Runs `measure` on this thread, which stays on one CPU and in a new network from then on.
///
/// # Errors
/// Root or a second CPU is missing, a signal has come, or `measure` has failed.
pub fn run<T>(measure: impl AsyncFnOnce(Cpus) -> Result<T>) -> Result<T> {
    let cpus = prepare()?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        // Dropping the measurement ends its programs. They have process groups of their own, and miss the signal.
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            measured = measure(cpus) => measured,
            _ = interrupt.recv() => bail!("interrupted"),
            _ = terminate.recv() => bail!("terminated"),
        }
    })
}

/// Moves this thread to its CPU, and into a new network that has only a loopback. Children follow it there.
fn prepare() -> Result<Cpus> {
    unshare(CloneFlags::CLONE_NEWNET).context("make a network namespace, which needs root")?;
    let up = Command::new("ip")
        .args(["link", "set", "lo", "up"])
        .status();
    ensure!(up.context("run ip")?.success(), "cannot bring lo up");
    // Otherwise one program's closed connections would slow down the search for free ports in the next one's turn.
    fs::write("/proc/sys/net/ipv4/tcp_max_tw_buckets", "0").context("turn TIME-WAIT off")?;
    let (_, files) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, files, files)?;

    let allowed = sched_getaffinity(THIS_THREAD)?;
    let cpus = Cpus {
        allowed,
        measured_count: 1,
    };
    ensure!(cpus.all().count() >= 2, "the benchmark needs two CPUs");
    pin(cpus.all().take(1))?;
    Ok(cpus)
}

impl Cpus {
    /// Gives the measured programs `count` CPUs instead of one. If the machine has no more, the benchmark shares its own.
    #[must_use]
    pub fn measuring_on(self, count: usize) -> Self {
        Self {
            measured_count: count,
            ..self
        }
    }

    /// The processes that `start` starts stay on the measured programs' CPUs.
    ///
    /// # Errors
    /// This thread may not use those CPUs any more.
    pub async fn for_measured<T>(self, start: impl Future<Output = T>) -> Result<T> {
        pin(self.all().rev().take(self.measured_count))?;
        let started = start.await;
        pin(self.all().take(1))?;
        Ok(started)
    }

    fn all(self) -> impl DoubleEndedIterator<Item = usize> {
        (0..CpuSet::count()).filter(move |&cpu| self.allowed.is_set(cpu) == Ok(true))
    }
}

fn pin(cpus: impl Iterator<Item = usize>) -> Result<()> {
    let (cpus, mut only) = (Vec::from_iter(cpus), CpuSet::new());
    cpus.iter().try_for_each(|&cpu| only.set(cpu))?;
    sched_setaffinity(THIS_THREAD, &only).with_context(|| format!("move to the CPUs {cpus:?}"))
}
