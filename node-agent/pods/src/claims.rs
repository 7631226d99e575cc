//! The node's half of dynamic resource allocation: has the drivers prepare a pod's claims, and release them again.
//!
//! A pod's directory records its claims before any driver hears of them. So a later agent releases them even if the pod
//! and the claims have been deleted meanwhile. Source: `k8s.io/kubernetes/pkg/kubelet/cm/dra`.

mod absences;
mod drivers;
mod held;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fairlead_files::{Survives, remove_file_if_any, write_atomically};
use fairlead_podspec::LatestObjects;
use fairlead_runtime::Config;
use fairlead_volumes::{DeviceDriver, KeyedLocks};
use k8s_openapi::api::core::v1::{Container, Pod};
use tokio::sync::{OwnedMutexGuard, watch};
use tokio::time::timeout;

pub(crate) use self::absences::report_absences;
use self::drivers::Drivers;
use self::held::Held;
pub(crate) use self::held::unknown_requests;
pub use self::held::{ClaimedDevice, PreparedClaim};

/// In a pod's data directory: what it has [`Held`].
const HELD_FILE: &str = "claims.json";
/// After this wait for a claim's lock, a pod that leaves looks again whether it is the last holder.
const LOCK_WAIT: Duration = Duration::from_secs(1);
const STOPPED: &str = "the pod is being stopped";

pub(crate) struct Claims {
    config: Arc<Config>,
    drivers: Drivers,
    /// By the pod's uid.
    held: Mutex<BTreeMap<String, Held>>,
    /// One operation at a time on a claim, by its namespace and name.
    locks: KeyedLocks<(String, String)>,
}

impl Claims {
    /// Reads what the pods of an earlier agent hold.
    pub(crate) fn open(config: &Arc<Config>, drivers: watch::Receiver<Vec<DeviceDriver>>) -> Self {
        let pods = fs::read_dir(config.data_dir.join("pods"));
        let held = pods.into_iter().flatten().flatten().filter_map(|pod| {
            let path = pod.path().join(HELD_FILE);
            let read =
                serde_json::from_slice::<Held>(&fs::read(&path).ok()?).inspect_err(|error| {
                    tracing::error!(path = %path.display(), %error, "cannot read a pod's claims");
                });
            Some((pod.file_name().into_string().ok()?, read.ok()?))
        });
        Self {
            held: Mutex::new(held.collect()),
            config: Arc::clone(config),
            drivers: Drivers(drivers),
            locks: KeyedLocks::default(),
        }
    }

    /// Changes when a driver comes or goes.
    pub(crate) fn driver_changes(&self) -> watch::Receiver<Vec<DeviceDriver>> {
        self.drivers.0.clone()
    }

    /// Prepares the claims of a pod whose containers do not run. Its data directory must exist.
    /// `ending` interrupts the waits for other pods and for the drivers.
    pub(crate) async fn prepare(
        &self,
        pod: &Pod,
        objects: &LatestObjects,
        ending: impl Future<Output = ()>,
    ) -> Result<(), String> {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let mut wanted = held::wanted(pod, objects, self.config.node_name.as_str())?;
        if wanted.is_empty() {
            return Ok(());
        }
        let is_outdated = |(alias, old): (&String, &PreparedClaim)| {
            wanted.get(alias).is_none_or(|new| !new.is_same(old))
        };
        if self.of_pod(uid).iter().any(is_outdated) {
            // A claim was replaced by force since the last attempt.
            self.release(uid).await?;
        }
        let mut ending = pin!(ending);
        let _guards = tokio::select! {
            biased;
            () = &mut ending => return Err(STOPPED.to_owned()),
            guards = self.lock(&wanted) => guards,
        };
        held::share(&mut wanted, self.held().values().flat_map(Held::values))?;
        let due = Vec::from_iter(wanted.values().filter(|claim| !claim.is_prepared));
        // First, so that a pod whose driver was never here can be deleted without it.
        self.drivers.require(&due)?;
        self.record(uid, &wanted).await?;
        if due.is_empty() {
            return Ok(());
        }
        let devices = tokio::select! {
            () = ending => return Err(STOPPED.to_owned()),
            devices = self.drivers.prepare(&due) => devices?,
        };
        for claim in wanted.values_mut().filter(|claim| !claim.is_prepared) {
            claim.devices = devices.get(&claim.uid).cloned().unwrap_or_default();
            claim.is_prepared = true;
        }
        self.record(uid, &wanted).await
    }

    /// Lets go of the claims of a pod in which nothing runs any more. The drivers release those that no other pod holds.
    pub(crate) async fn release(&self, uid: &str) -> Result<(), String> {
        if !self.held().contains_key(uid) {
            return Ok(());
        }
        // Pods that wait for a hung driver take the lock in turns. Once one of them holds the claim, this pod needs none.
        let _guards = loop {
            let own = self.leave_shared(uid);
            if let Ok(guards) = timeout(LOCK_WAIT, self.lock(&own)).await {
                break guards;
            }
        };
        let own = self.leave_shared(uid);
        let due = Vec::from_iter(own.values());
        let released = self.drivers.release(&due).await;
        released.map_err(|why| format!("unprepare dynamic resources: {why}"))?;
        remove_file_if_any(&self.config.pod_data_dir(uid).join(HELD_FILE))
            .map_err(|error| format!("cannot forget the pod's claims: {error}"))?;
        self.held().remove(uid);
        Ok(())
    }

    /// Leaves the claims that other pods hold too to those. Returns the rest.
    fn leave_shared(&self, uid: &str) -> Held {
        let mut held = self.held();
        let mut own = held.remove(uid).unwrap_or_default();
        own.retain(|_, claim| {
            !held
                .values()
                .flat_map(Held::values)
                .any(|it| it.uid == claim.uid)
        });
        // If a call fails, nobody knows how far it got.
        own.values_mut().for_each(|claim| claim.is_prepared = false);
        held.insert(uid.to_owned(), own.clone());
        own
    }

    /// The claims that a container names, each with only the devices of its requests.
    pub(crate) fn of_container(
        &self,
        pod: &Pod,
        container: &Container,
    ) -> Result<Vec<PreparedClaim>, String> {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        held::of_container(&self.of_pod(uid), pod, container)
    }

    fn of_pod(&self, uid: &str) -> Held {
        self.held().get(uid).cloned().unwrap_or_default()
    }

    /// In one order for all pods, or two could wait for each other.
    async fn lock(&self, claims: &Held) -> Vec<OwnedMutexGuard<()>> {
        let keys = claims
            .values()
            .map(|it| (it.namespace.clone(), it.name.clone()));
        let (keys, mut guards) = (BTreeSet::from_iter(keys), Vec::new());
        for key in keys {
            guards.push(self.locks.take(key).await);
        }
        guards
    }

    async fn record(&self, uid: &str, claims: &Held) -> Result<(), String> {
        // Most retries change nothing.
        if self.held().get(uid) == Some(claims) {
            return Ok(());
        }
        let path = self.config.pod_data_dir(uid).join(HELD_FILE);
        let bytes = serde_json::to_vec(claims).expect("claims are plain data");
        // A driver's own record survives a loss of power too.
        let write = move || write_atomically(&path, &bytes, Survives::PowerLoss);
        let written = tokio::task::spawn_blocking(write).await;
        let written = written.map_err(io::Error::other).flatten();
        written.map_err(|error| format!("cannot record the pod's claims: {error}"))?;
        self.held().insert(uid.to_owned(), claims.clone());
        Ok(())
    }

    fn held(&self) -> MutexGuard<'_, BTreeMap<String, Held>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
