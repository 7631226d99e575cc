//! Turns the test process into a node, to test programs at their hooks. Tests of one process take turns.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};

use fairlead_dataplane::Tc;
use fairlead_dataplane::loader::{Loaded, Location};
use fairlead_dataplane_common::maps;
use nix::sched::{CloneFlags, unshare};
use testbed::Deadline;

use crate::{CAPACITIES, is_root_missing};

/// A node's location in the kernel, removed when dropped. The process is in its cgroup, and the thread in its namespace.
pub struct Node {
    /// What is its own.
    pub location: Location,
    _turn: MutexGuard<'static, ()>,
}

impl Node {
    /// Enters a new namespace and cgroup. Without root, prints the reason and returns `None`.
    pub fn new() -> Option<Self> {
        if is_root_missing() {
            return None;
        }
        // All threads are in one cgroup.
        static TURN: Mutex<()> = Mutex::new(());
        let turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
        unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace of our own");
        ip("link set lo up");
        ip("link add uplink type veth peer name other");
        ip("link set uplink up");
        ip("link set other up");
        let name = format!("fairlead-test-{}", std::process::id());
        let cgroup = cgroup_root().join(&name);
        fs::create_dir(&cgroup).expect("a cgroup of our own");
        fs::write(cgroup.join("cgroup.procs"), "0").expect("enter the cgroup");
        let location = Location {
            bpffs: Path::new("/sys/fs/bpf").join(&name),
            uplinks: vec!["uplink".to_owned()],
            cgroup,
            tc: Tc::of_kernel(),
            xdp: true,
            capacities: CAPACITIES,
            version: maps::SCHEMA_VERSION,
        };
        Some(Self {
            location,
            _turn: turn,
        })
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // Programs that other tests have started meanwhile are in the cgroup too, and would keep it from going.
        let cgroup = &self.location.cgroup;
        let removed = Deadline::seconds(30).until("the test's cgroup is removed", || {
            let processes = fs::read_to_string(cgroup.join("cgroup.procs")).unwrap_or_default();
            for process in processes.lines() {
                let _ = fs::write(cgroup_root().join("cgroup.procs"), process);
            }
            fs::remove_dir(cgroup).is_ok() || !cgroup.exists()
        });
        if let Err(error) = removed {
            eprintln!("{error}");
        }
        if let Err(error) = Loaded::remove(&self.location) {
            eprintln!("{error}");
        }
    }
}

/// Where cgroup v2 is mounted.
fn cgroup_root() -> PathBuf {
    let mounts = fs::read_to_string("/proc/self/mounts").expect("read the mounts");
    mounts
        .lines()
        .map(|line| line.split(' ').collect::<Vec<_>>())
        .find(|fields| fields.get(2) == Some(&"cgroup2"))
        .and_then(|fields| fields.get(1).map(PathBuf::from))
        .expect("cgroup v2 is mounted")
}

/// Runs `ip` in the namespace.
pub fn ip(arguments: &str) {
    let status = Command::new("ip")
        .args(arguments.split(' '))
        .status()
        .expect("run ip");
    assert!(status.success(), "ip {arguments}");
}
