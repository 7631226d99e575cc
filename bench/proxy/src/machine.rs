//! The benchmark's own network, and its two CPUs.

use std::{fs, process::Command};

use anyhow::{Context, Result, bail, ensure};
use nix::{
    sched::{CloneFlags, CpuSet, sched_getaffinity, sched_setaffinity, unshare},
    sys::resource::{Resource, getrlimit, setrlimit},
    unistd::Pid,
};

const THIS_THREAD: Pid = Pid::from_raw(0);

#[derive(Clone, Copy)]
pub(crate) struct Cpus {
    /// For the client and the backend.
    load: usize,
    proxy: usize,
}

/// Moves this thread to its CPU, and into a new network that has only a loopback. Children follow it there.
pub(crate) fn prepare() -> Result<Cpus> {
    unshare(CloneFlags::CLONE_NEWNET).context("make a network namespace, which needs root")?;
    let up = Command::new("ip")
        .args(["link", "set", "lo", "up"])
        .status();
    ensure!(up.context("run ip")?.success(), "cannot bring lo up");
    // Otherwise one proxy's closed connections would slow down the search for free ports in the next one's turn.
    fs::write("/proc/sys/net/ipv4/tcp_max_tw_buckets", "0").context("turn TIME-WAIT off")?;
    let (_, files) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, files, files)?;

    let allowed = sched_getaffinity(THIS_THREAD)?;
    let mut allowed = (0..CpuSet::count()).filter(|&cpu| allowed.is_set(cpu) == Ok(true));
    let (Some(load), Some(proxy)) = (allowed.next(), allowed.next_back()) else {
        bail!("the benchmark needs two CPUs");
    };
    pin(load)?;
    Ok(Cpus { load, proxy })
}

impl Cpus {
    /// The processes that `start` starts stay on the proxies' CPU.
    pub(crate) fn for_proxy<T>(self, start: impl FnOnce() -> T) -> Result<T> {
        pin(self.proxy)?;
        let started = start();
        pin(self.load)?;
        Ok(started)
    }
}

fn pin(cpu: usize) -> Result<()> {
    let mut only = CpuSet::new();
    only.set(cpu)?;
    sched_setaffinity(THIS_THREAD, &only).with_context(|| format!("move to CPU {cpu}"))
}
