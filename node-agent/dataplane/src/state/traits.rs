//! Follows the traits of pods that change how the programs treat them.

use std::collections::HashMap;

use fairlead_plan::entries::PodEntries;
use fairlead_plan::policies::LocalPod;

use super::State;
use crate::Error;

/// What a pod's object says about its network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PodTraits {
    /// Whether it is a static pod. Such a pod has its network before the control plane knows it.
    pub is_static: bool,
    /// Whether it redirects its own connections to a proxy, which must see their ClusterIPs. With
    /// `None`, a rule for that in the pod's nftables decides.
    pub redirects: Option<bool>,
}

impl State {
    /// Records the pods' traits, by uid.
    pub(crate) fn set_pod_traits(
        &mut self,
        traits: HashMap<String, PodTraits>,
    ) -> Result<(), Error> {
        for pod in self.observed.policies.pods.values_mut() {
            pod.is_static |= traits.get(&pod.uid).is_some_and(|one| one.is_static);
        }
        self.pod_traits = traits;
        self.follow_redirects(|_| false)
    }

    /// Updates the maps for the pods that redirect their own traffic. `has_rule` selects pods that
    /// were found to do so. Such a pod keeps its flag if the rule goes, and when the agent restarts.
    pub(crate) fn follow_redirects(
        &mut self,
        has_rule: impl Fn(&LocalPod) -> bool,
    ) -> Result<(), Error> {
        let mut has_redirects = false;
        for pod in self.observed.policies.pods.values_mut() {
            let stated = self.pod_traits.get(&pod.uid).and_then(|one| one.redirects);
            let redirects = stated.unwrap_or(pod.entries.redirects || has_rule(pod));
            if redirects != pod.entries.redirects {
                let entries = PodEntries {
                    redirects,
                    ..pod.entries
                };
                self.loaded
                    .tables
                    .change(|tables| tables.set_pod(&entries))?;
                pod.entries = entries;
                tracing::info!(
                    pod = pod.uid,
                    redirects,
                    "pod's translation of ClusterIPs changed"
                );
            }
            has_redirects |= redirects;
        }
        self.set_has_redirects(has_redirects)
    }

    /// Tells the programs whether any pod redirects its own traffic.
    pub(super) fn set_has_redirects(&mut self, has_redirects: bool) -> Result<(), Error> {
        if self.local.has_redirects == has_redirects {
            return Ok(());
        }
        self.local.has_redirects = has_redirects;
        self.refresh_local()
    }
}
