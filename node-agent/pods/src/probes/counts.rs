//! How often a pod's probes have succeeded and failed, for `/metrics/probes`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use fairlead_metrics::Family;
use k8s_openapi::api::core::v1::Pod;

use crate::pod::ProbeKind;

/// The container's name, the kind of probe, and the result.
type Key = (String, &'static str, &'static str);

/// The counts of one pod, across its containers' restarts. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct ProbeCounts(Arc<Mutex<BTreeMap<Key, u64>>>);

impl ProbeCounts {
    pub(super) fn add(&self, container: &str, kind: ProbeKind, has_succeeded: bool) {
        let result = if has_succeeded {
            "successful"
        } else {
            "failed"
        };
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *counts
            .entry((container.to_owned(), kind.name(), result))
            .or_default() += 1;
    }

    /// Adds the samples of kubelet's `prober_probe_total`.
    pub(crate) fn write(&self, family: &mut Family<'_>, pod: &Pod) {
        let metadata = &pod.metadata;
        let [namespace, name, uid] = [&metadata.namespace, &metadata.name, &metadata.uid]
            .map(|text| text.as_deref().unwrap_or_default());
        let counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for ((container, kind, result), count) in counts.iter() {
            let names = [
                ("container", container.as_str()),
                ("namespace", namespace),
                ("pod", name),
                ("pod_uid", uid),
                ("probe_type", *kind),
                ("result", *result),
            ];
            family.sample(&names, count);
        }
    }
}
