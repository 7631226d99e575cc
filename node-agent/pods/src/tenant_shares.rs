//! Keeps the pods of each tenant within its share of the machine's processes and CPU, through their common cgroup.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use fairlead_podspec::Objects;
use fairlead_runtime::{limit_processes, share_processes, weigh_tenant};
use fairlead_shim::PodCgroups;
use k8s_openapi::api::core::v1::Pod;

use crate::worker::Shared;

/// The namespaces of tenants' pods, by the pods' uids. The lock also keeps two divisions apart.
#[derive(Default)]
pub(crate) struct Tenants(Mutex<BTreeMap<String, String>>);

impl Tenants {
    pub(crate) fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    pub(crate) fn uids(&self) -> Vec<String> {
        self.lock().keys().cloned().collect()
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
        let before = BTreeSet::from_iter(known.values().cloned());
        known.retain(|uid, _| named.contains_key(uid) || self.config.pod_data_dir(uid).exists());
        known.append(&mut named);
        // Only here, because no pod of such a tenant can be making its groups now.
        for namespace in &before {
            if !known.values().any(|own| own == namespace) {
                self.config.remove_tenants_groups(&self.cgroups, namespace);
            }
        }
    }

    /// Gives a pod its limit before its first container starts. Blocks.
    pub(crate) fn limit_processes(&self, uid: &str) -> io::Result<()> {
        limit_processes(&self.groups_of(uid), &self.config.settings)?;
        let tenants = self.tenants.lock();
        let own = tenants.get(uid);
        own.map_or(Ok(()), |namespace| self.divide(&tenants, namespace))
    }

    /// Sets each tenant's shares anew, by what the machine leaves and by what its pods request. Blocks.
    pub(crate) fn renew_shares(&self) {
        let tenants = self.tenants.lock();
        for namespace in BTreeSet::from_iter(tenants.values()) {
            if let Err(error) = self.divide(&tenants, namespace) {
                tracing::warn!(namespace, %error, "cannot limit a tenant's processes or CPU weight");
            }
        }
    }

    fn divide(&self, tenants: &BTreeMap<String, String>, namespace: &str) -> io::Result<()> {
        let (mut below, mut outside) = (Vec::new(), Vec::new());
        for (uid, _) in tenants.iter().filter(|(_, own)| *own == namespace) {
            let groups = self.groups_of(uid);
            if self.config.is_below_tenant(uid) {
                below.push((groups.parents(), self.ledger.cpu_millis(uid)));
            } else {
                outside.push(groups);
            }
        }
        // A tenant has two if only some of its pods are in systemd's slices.
        let mut parents = Vec::<PodCgroups>::new();
        for (parent, _) in &below {
            if !parents.contains(parent) {
                parents.push(parent.clone());
            }
        }
        share_processes(&parents, &outside, &self.config.settings)?;
        parents.iter().try_for_each(|parent| {
            let own = below.iter().filter(|(other, _)| other == parent);
            weigh_tenant(parent, own.map(|(_, cpu_millis)| cpu_millis).sum())
        })
    }
}
