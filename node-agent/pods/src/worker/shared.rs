//! What all workers of a node share.

use std::path::PathBuf;
use std::sync::Arc;

use fairlead_api::footprint::Amounts;
use fairlead_images::Images;
use fairlead_runtime::{Config, Machine, PodNetwork, Runtimes};
use fairlead_shim::{Mounts, PodCgroups};
use fairlead_volumes::{KeyedLocks, Storage, TokenIssuer};
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::{mpsc, watch};

use super::resize::Resizing;
use super::status::has_ended;
use crate::Availability;
use crate::devices::Devices;
use crate::ledger::Ledger;
use crate::report::Report;

/// The node's services and settings.
pub(crate) struct Shared {
    pub(crate) config: Arc<Config>,
    pub(crate) runtimes: Arc<Runtimes>,
    pub(crate) devices: Devices,
    pub(crate) availability: watch::Sender<Availability>,
    /// What all pods together may request.
    pub(crate) allocatable: Amounts,
    pub(crate) images: Arc<Images>,
    pub(crate) network: Arc<dyn PodNetwork>,
    pub(crate) issuer: Arc<dyn TokenIssuer>,
    pub(crate) storage: Arc<Storage>,
    /// Looks into volumes, which may hang. The key is the volume's path on the node.
    pub(crate) lookups: KeyedLocks<PathBuf>,
    pub(crate) reports: mpsc::Sender<Report>,
    pub(crate) machine: Machine,
    pub(crate) ledger: Ledger,
    pub(crate) layers_dir: PathBuf,
    pub(crate) cgroups: Mounts,
}

impl Shared {
    pub(crate) fn groups_of(&self, uid: &str) -> PodCgroups {
        self.config.groups_among(&self.cgroups, uid)
    }

    /// Enters a pod in the ledger. All pods are entered before any worker starts, so that no resize takes the
    /// resources of a pod that is still being adopted.
    pub(crate) fn reserve(&self, uid: &str, pod: &Pod) {
        if !has_ended(pod) {
            let sizes = Resizing::load(pod, &self.config.pod_data_dir(uid)).sizes;
            self.ledger.hold(uid, &sizes.held(pod));
        }
    }
}
