//! Replicated volumes: drives the kernel's DRBD 8.4 as the rules in `fairlead-copies` say.
//!
//! DRBD runs on without the agent. A primary that loses its peer meanwhile stays frozen until an agent answers its call.

mod calls;
mod events;
mod memory;
mod module;
mod plan;
mod replica;
mod resource;
mod status;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use fairlead_api::storage::copies::{Assignment, CopyStatus, PoolVolume, Request};
use tokio::sync::{Mutex as AsyncMutex, OnceCell};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use self::calls::Calls;
use self::events::Events;
use self::memory::Memory;
use self::replica::Replica;
use self::resource::Resource;
use super::pool::lvm::Lvm;
use super::{Storage, locked};

/// With this file in the data directory, a primary goes on without asking. It shows that tests notice that.
pub(super) const NO_FENCING_FILE: &str = "unsafe-no-fencing";
/// How long a mount waits for the promotion, and a growth for the peer's response.
const WAIT_MAX: Duration = Duration::from_secs(10);
const WAIT_PERIOD: Duration = Duration::from_millis(200);

/// Whether the network may carry the data to a peer; or why not, for the user.
type PathCheck = Box<dyn Fn(SocketAddr) -> Result<(), String> + Send + Sync>;
/// Tells the network the port of a removed copy.
type PathRelease = Box<dyn Fn(u16) + Send + Sync>;

/// The node's copies of all such volumes.
pub(super) struct Replication {
    root: PathBuf,
    node: String,
    lvm: Lvm,
    calls: Calls,
    events: Arc<Events>,
    path_check: OnceLock<PathCheck>,
    path_release: OnceLock<PathRelease>,
    /// Follows the kernel's events, from the first volume on.
    follower: OnceCell<JoinSet<()>>,
    replicas: Mutex<BTreeMap<String, Arc<AsyncMutex<Replica>>>>,
}

/// What the node does with a volume.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) is_mounted: bool,
    /// Whether it must be formatted or grown.
    pub(super) needs_device: bool,
}

/// What a copy needs of others.
#[derive(Debug, Default)]
pub(super) struct Tended {
    pub(super) request: Option<Request>,
    /// Whether the pods that have mounted it must end.
    pub(super) ends_pods: bool,
}

impl Replication {
    pub(super) fn new(root: &Path, node: &str, lvm: Lvm) -> Self {
        Self {
            root: root.to_owned(),
            node: node.to_owned(),
            lvm,
            calls: Calls::of_machine(),
            events: Arc::default(),
            path_check: OnceLock::new(),
            path_release: OnceLock::new(),
            follower: OnceCell::new(),
            replicas: Mutex::default(),
        }
    }

    /// Why the node cannot have a copy of a replicated volume; empty if it can. It loads nothing.
    pub(super) async fn problem(&self) -> String {
        module::check(&self.root).await.err().unwrap_or_default()
    }

    /// Takes all steps that are due on a copy whose thin volume exists, and describes it in `copy`.
    pub(super) async fn tend(
        &self,
        assignment: &Assignment,
        usage: Usage,
        copy: &mut CopyStatus,
    ) -> Tended {
        let name = assignment.volume.metadata.name.clone().unwrap_or_default();
        let new = || Arc::new(AsyncMutex::new(Replica::new(&self.root, assignment)));
        let replica = Arc::clone(locked(&self.replicas).entry(name).or_insert_with(new));
        let mut replica = replica.lock().await;
        replica.tend(self, assignment, usage, copy).await
    }

    /// The device, once this node may write to it.
    pub(super) async fn device(&self, assignment: &Assignment) -> Result<PathBuf, String> {
        let (resource, deadline) = (Resource::of(assignment), Instant::now() + WAIT_MAX);
        loop {
            let replica = locked(&self.replicas).get(&resource.name).cloned();
            let allowed = match replica {
                Some(replica) => replica.lock().await.may_mount(self, assignment).await,
                None => Err("the node's copy is not ready: see `netctl volume copies`".to_owned()),
            };
            if allowed.is_ok() || deadline <= Instant::now() {
                return allowed.map(|()| resource.device());
            }
            sleep(WAIT_PERIOD).await;
        }
    }

    /// Grows the primary's device to the size of the thin volumes. DRBD keeps the size while a connected peer is smaller.
    pub(super) async fn resize(&self, assignment: &Assignment) -> Result<(), String> {
        let (resource, bytes) = (Resource::of(assignment), assignment.volume.spec.size_bytes);
        resource.fit_metadata(&self.lvm, bytes).await?;
        let status = resource.status().await?;
        let kernel = status.ok_or("DRBD does not have the volume")?.kernel;
        if kernel.is_frozen {
            return Err("the volume cannot grow while its writes are frozen".to_owned());
        }
        resource.resize(!kernel.is_connected()).await?;
        let deadline = Instant::now() + WAIT_MAX;
        while Instant::now() < deadline {
            let status = resource.status().await?;
            if status.is_none_or(|status| status.size_bytes >= bytes) {
                break;
            }
            sleep(WAIT_PERIOD).await;
        }
        Ok(())
    }

    /// Whether the node has seen a later record than this one.
    pub(super) fn has_seen_later(&self, volume: &PoolVolume) -> bool {
        let name = volume.metadata.name.as_deref().unwrap_or_default();
        let uid = volume.metadata.uid.as_deref().unwrap_or_default();
        Memory::load(&self.root, name, uid).epoch > volume.status.epoch
    }

    /// Takes a volume out of DRBD, and removes all that describes its data.
    pub(super) async fn remove(&self, name: &str, port: Option<u16>) -> Result<(), String> {
        if module::is_ours(&self.root) {
            self.take_down(name).await?;
        }
        locked(&self.replicas).remove(name);
        if let Some((release, port)) = self.path_release.get().zip(port) {
            release(port);
        }
        self.lvm.remove(&resource::metadata_name(name)).await?;
        Memory::forget(&self.root, name)
    }

    /// Waits until a copy may have something to do.
    pub(super) async fn changed(&self) {
        self.events.next().await;
    }

    /// Loads the module, and installs the handler.
    async fn prepare(&self) -> Result<(), String> {
        let prepared = self.follower.get_or_try_init(|| async {
            module::prepare(&self.root, &self.calls).await?;
            let mut tasks = JoinSet::new();
            tasks.spawn(Arc::clone(&self.events).follow(self.calls.clone()));
            Ok::<_, String>(tasks)
        });
        prepared.await.map(|_| ())
    }

    async fn take_down(&self, name: &str) -> Result<(), String> {
        // A promotion holds up every other command until it has the responses to all its calls.
        let refuse = || self.calls.respond(&self.calls.of(name), false);
        let mut down = std::pin::pin!(resource::down(name));
        loop {
            tokio::select! {
                done = &mut down => return done.and_then(|()| refuse()),
                () = sleep(WAIT_PERIOD) => refuse()?,
            }
        }
    }

    /// The volumes that this or an earlier agent has given to the running kernel.
    fn names_in_kernel(&self) -> Vec<String> {
        if module::is_ours(&self.root) {
            Memory::names(&self.root)
        } else {
            Vec::new()
        }
    }
}

impl Storage {
    /// Two copies connect only if `check` allows that for the peer's address. `release` gets the port of each
    /// removed copy. Only the first call counts.
    pub fn guard_replication(
        &self,
        check: impl Fn(SocketAddr) -> Result<(), String> + Send + Sync + 'static,
        release: impl Fn(u16) + Send + Sync + 'static,
    ) {
        let _has_one = self.pool.replication.path_check.set(Box::new(check));
        let _has_one = self.pool.replication.path_release.set(Box::new(release));
    }

    /// Fails the writes that wait for an agent, so that their pods can end. None of them has been acknowledged.
    ///
    /// # Errors
    /// DRBD refuses.
    pub async fn fail_frozen_writes(&self) -> Result<(), String> {
        for name in self.pool.replication.names_in_kernel() {
            let status = resource::status(&name).await?;
            if let Some(status) = status.filter(|status| status.kernel.is_frozen) {
                let minor = status.minor;
                let resource = Resource { name, minor };
                resource.detach().await?;
                resource.resume().await?;
            }
        }
        Ok(())
    }

    /// Takes all volumes out of DRBD, and gives the module back to the machine. Their data stays.
    ///
    /// # Errors
    /// One is still mounted.
    pub async fn stop_replication(&self) -> Result<(), String> {
        let replication = &self.pool.replication;
        for name in replication.names_in_kernel() {
            replication.take_down(&name).await?;
        }
        module::release(&replication.root, &replication.calls)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn node_knows_a_restored_record() {
        let dir = tempfile::tempdir().unwrap();
        let mut memory = Memory::load(dir.path(), "v", "first");
        memory.epoch = 7;
        memory.save(dir.path(), "v").await.unwrap();
        let host = Replication::new(dir.path(), "a", Lvm::default());
        for (uid, epoch, expected) in [
            ("first", 6, true),
            ("first", 7, false),
            ("second", 1, false),
        ] {
            let volume = json!({"metadata": {"name": "v", "uid": uid}, "status": {"epoch": epoch}});
            let volume: PoolVolume = serde_json::from_value(volume).unwrap();
            assert_eq!(host.has_seen_later(&volume), expected, "{uid} {epoch}");
        }
    }
}
