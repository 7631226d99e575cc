//! Keeps the pods of each tenant within its share of the machine's processes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use fairlead_podspec::Objects;
use fairlead_runtime::{limit_processes, share_processes};
use k8s_openapi::api::core::v1::Pod;

use crate::worker::Shared;

/// The namespaces of tenants' pods, by the pods' uids. The lock also keeps two divisions apart.
#[derive(Default)]
pub(crate) struct Tenants(Mutex<BTreeMap<String, String>>);

impl Tenants {
    pub(crate) fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shared {
    /// A pod that is no longer named counts until it is gone, or a tenant could leave its share by deleting pods.
    pub(crate) fn set_tenants(&self, pods: &[Pod], objects: &Objects) {
        let named = pods.iter().filter_map(|pod| {
            let namespace = objects.tenant_of(pod)?.to_owned();
            Some((pod.metadata.uid.clone()?, namespace))
        });
        let mut named = BTreeMap::from_iter(named);
        let mut known = self.tenants.lock();
        known.retain(|uid, _| named.contains_key(uid) || self.config.pod_data_dir(uid).exists());
        known.append(&mut named);
    }

    /// Gives a pod its limit before its first container starts. Blocks.
    pub(crate) fn limit_processes(&self, uid: &str) -> io::Result<()> {
        limit_processes(&self.groups_of(uid), &self.config.settings)?;
        let tenants = self.tenants.lock();
        let own = tenants.get(uid);
        own.map_or(Ok(()), |namespace| self.divide(&tenants, namespace))
    }

    /// Divides each tenant's share anew, by what its pods use now. Blocks.
    pub(crate) fn share_processes(&self) {
        let tenants = self.tenants.lock();
        for namespace in BTreeSet::from_iter(tenants.values()) {
            if let Err(error) = self.divide(&tenants, namespace) {
                tracing::warn!(namespace, %error, "cannot limit a tenant's processes");
            }
        }
    }

    fn divide(&self, tenants: &BTreeMap<String, String>, namespace: &str) -> io::Result<()> {
        let pods = tenants.iter().filter(|(_, own)| *own == namespace);
        let groups = Vec::from_iter(pods.map(|(uid, _)| self.groups_of(uid)));
        share_processes(&groups, &self.config.settings)
    }
}
