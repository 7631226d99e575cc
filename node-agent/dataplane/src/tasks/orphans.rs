//! Aborts sockets that are connected to a removed backend, so that their owners reconnect to the
//! service instead of hanging.
//!
//! UDP sockets are aborted at once, because nothing else would notify them. A TCP connection may
//! continue, since a pod that is merely unready still replies. It is aborted once its segments go
//! unanswered.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs::{self, File};
use std::io;
use std::mem;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use fairlead_dataplane_common::{SocketKey, SocketOrigin, protocol};
use nix::sched::{CloneFlags, setns};
use tokio::task::JoinHandle;

use crate::kernel::socket_diag::{PROTOCOLS, SocketDiag};
use crate::state::State;
use crate::state::shared::lock;

/// The interval for rechecking TCP connections that were left open.
const PERIOD: Duration = Duration::from_secs(2);
/// The minimum pause between scans. One scan handles all changes made during the pause.
const PAUSE: Duration = Duration::from_secs(1);
/// The number of consecutive retransmissions after which the peer counts as dead: about 1.5 s.
const RETRANSMISSIONS_MAX: u8 = 2;

/// Aborts orphaned sockets until dropped.
pub(crate) struct Orphans(JoinHandle<()>);

impl Drop for Orphans {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Orphans {
    /// Starts the task for the backends in `state`.
    pub(crate) fn end(state: Arc<Mutex<State>>) -> Self {
        Self(tokio::spawn(keep_ending(state)))
    }
}

/// Network namespaces, by inode.
type Namespaces = BTreeSet<u64>;

async fn keep_ending(state: Arc<Mutex<State>>) {
    let left = Arc::clone(&lock(&state).backends_left);
    // The namespaces with TCP connections that were left open.
    let mut waiting = Namespaces::new();
    loop {
        let among = if waiting.is_empty() {
            left.notified().await;
            None
        } else {
            tokio::select! {
                () = left.notified() => None,
                () = tokio::time::sleep(PERIOD) => Some(mem::take(&mut waiting)),
            }
        };
        let state = Arc::clone(&state);
        let looked = tokio::task::spawn_blocking(move || end_all(&state, among.as_ref()));
        match looked.await {
            Ok(Ok(left)) => waiting = left,
            Ok(Err(error)) => {
                tracing::warn!(%error, "sockets of backends that are gone could not be ended");
            }
            Err(error) => {
                tracing::error!(%error, "the search for sockets of gone backends has died")
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Aborts orphaned sockets in the namespaces `among`, or in all if it is `None`. Returns the
/// namespaces with connections that were left open.
fn end_all(state: &Mutex<State>, among: Option<&Namespaces>) -> io::Result<Namespaces> {
    let origins = lock(state).loaded.tables.swept.origins.clone();
    let mut sockets = Vec::new();
    origins.for_each_batch(|batch| {
        sockets.extend(batch.iter().map(|(key, origin)| (*key, origin.backend)));
    })?;
    let orphans: HashSet<SocketKey> = {
        let state = lock(state);
        let is_gone = |backend: &u32| {
            *backend != SocketOrigin::NO_BACKEND
                && !state.observed.backend_ids.contains_key(backend)
        };
        let gone = sockets.iter().filter(|(_, backend)| is_gone(backend));
        gone.map(|(key, _)| *key).collect()
    };
    if orphans.is_empty() {
        return Ok(Namespaces::new());
    }
    let mut found = namespaces()?;
    if let Some(among) = among {
        found.retain(|inode, _| among.contains(inode));
    }
    // Use a temporary thread, because it stays in the last namespace that it enters.
    let (waiting, kept) = thread::scope(|scope| {
        let worker = scope.spawn(|| end_in(&found, &orphans));
        worker.join().unwrap_or_default()
    });
    if among.is_none() {
        // The other sockets are closed, or are unconnected and get a backend for each datagram.
        for key in orphans.difference(&kept) {
            origins.remove(key)?;
        }
    }
    Ok(waiting)
}

/// Aborts orphaned sockets. Returns the namespaces and keys of the connections left open.
fn end_in(
    namespaces: &BTreeMap<u64, PathBuf>,
    orphans: &HashSet<SocketKey>,
) -> (Namespaces, HashSet<SocketKey>) {
    let (mut waiting, mut kept) = (Namespaces::new(), HashSet::new());
    for (inode, path) in namespaces {
        // The namespace may be gone, and its sockets with it.
        let Ok(namespace) = File::open(path) else {
            continue;
        };
        match end_in_one(&namespace, orphans) {
            Ok(going_on) if going_on.is_empty() => {}
            Ok(going_on) => {
                waiting.insert(*inode);
                kept.extend(going_on);
            }
            Err(error) => {
                let namespace = path.display();
                tracing::warn!(%namespace, %error, "its sockets could not be looked at");
            }
        }
    }
    (waiting, kept)
}

fn end_in_one(namespace: &File, orphans: &HashSet<SocketKey>) -> io::Result<Vec<SocketKey>> {
    setns(namespace, CloneFlags::CLONE_NEWNET)?;
    let diag = SocketDiag::open()?;
    let mut going_on = Vec::new();
    for of in PROTOCOLS {
        for socket in diag.connected(of)? {
            if !orphans.contains(&socket.key) {
                continue;
            }
            if of == protocol::TCP && socket.retransmissions < RETRANSMISSIONS_MAX {
                going_on.push(socket.key);
            } else {
                diag.destroy(&socket)?;
                let peer = std::net::IpAddr::from(socket.key.address);
                tracing::debug!(%peer, "a socket of a backend that is gone was ended");
            }
        }
    }
    Ok(going_on)
}

/// A path to each network namespace that has a process or a pin, by inode.
fn namespaces() -> io::Result<BTreeMap<u64, PathBuf>> {
    let mut found = BTreeMap::new();
    let mut add = |path: PathBuf| {
        // A process may exit during the scan.
        if let Ok(metadata) = fs::metadata(&path) {
            found.entry(metadata.ino()).or_insert(path);
        }
    };
    let mounts = fs::read_to_string("/proc/thread-self/mountinfo")?;
    mounts.lines().filter_map(pinned).for_each(&mut add);
    for process in fs::read_dir("/proc")? {
        let process = process?;
        let name = process.file_name();
        if name
            .to_string_lossy()
            .bytes()
            .all(|byte| byte.is_ascii_digit())
        {
            add(process.path().join("ns/net"));
        }
    }
    Ok(found)
}

/// The mount point in a line of `mountinfo` (proc_pid_mountinfo(5)), if it pins a network
/// namespace.
fn pinned(line: &str) -> Option<PathBuf> {
    let mut fields = line.split(' ').skip(3);
    let (root, point) = (fields.next()?, fields.next()?);
    root.starts_with("net:[").then(|| point.into())
}
