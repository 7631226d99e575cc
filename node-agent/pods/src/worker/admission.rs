//! Whether the node takes a pod that is bound to it. A pod that has begun to run here is never rejected, so that
//! a restart of the agent with other settings ends none.

use std::collections::BTreeMap;

use fairlead_podspec::is_critical;
use fairlead_runtime::check_sysctls;
use k8s_openapi::api::core::v1::Pod;

use super::Shared;
use super::resize::Resizing;
use super::status::has_ended;
use crate::ledger::OUT_OF;
use crate::pod::Failure;

const OTHER_OS: &str = "PodOSNotSupported";
const FORBIDDEN_SYSCTL: &str = "SysctlForbidden";
/// The reason of a pod whose host port is taken.
pub(super) const HOST_PORT_TAKEN: &str = "NodePorts";

/// The reasons of rejected pods. They are kubelet's.
pub(super) fn reasons() -> impl Iterator<Item = &'static str> {
    [OTHER_OS, FORBIDDEN_SYSCTL, HOST_PORT_TAKEN]
        .into_iter()
        .chain(OUT_OF)
}

impl Shared {
    /// Enters the pods that have no worker yet in the ledger, and returns by uid those that do not fit. Call it
    /// before any worker gets news, so that no resize takes the resources of a pod that is new or being adopted.
    pub(crate) fn reserve<'a>(
        &self,
        pods: impl Iterator<Item = &'a Pod>,
    ) -> BTreeMap<String, Failure> {
        let mut new = Vec::new();
        for pod in pods.filter(|pod| !has_ended(pod)) {
            let uid = uid_of(pod);
            let requests = Resizing::load(pod, &self.config.pod_data_dir(uid))
                .sizes
                .held(pod);
            if self.config.settings.overcommit_requests || is_critical(pod) || self.has_begun(pod) {
                self.ledger.hold(uid, &requests);
            } else if pod.metadata.deletion_timestamp.is_none() && self.unsupported(pod).is_none() {
                new.push((pod, requests));
            }
        }
        new.sort_by_key(|(pod, _)| pod.metadata.creation_timestamp.as_ref().map(|time| time.0));
        let rejected = new.into_iter().filter_map(|(pod, requests)| {
            let failure = self.ledger.admit(uid_of(pod), &requests).err()?;
            Some((uid_of(pod).to_owned(), failure))
        });
        rejected.collect()
    }

    /// Why the node does not run such a pod, however much capacity it has.
    pub(super) fn unsupported(&self, pod: &Pod) -> Option<Failure> {
        let os = pod.spec.as_ref()?.os.as_ref();
        let failure = if os.is_some_and(|os| !matches!(os.name.as_str(), "" | "linux")) {
            Failure::rejection(
                OTHER_OS,
                "Failed to admit pod as the OS field doesn't match node OS",
            )
        } else {
            let why = check_sysctls(pod, &self.config.settings.allowed_unsafe_sysctls).err()?;
            Failure::rejection(FORBIDDEN_SYSCTL, &format!("forbidden sysctl: {why}"))
        };
        (!self.has_begun(pod)).then_some(failure)
    }

    /// A pod gets its data directory when its first sandbox starts.
    fn has_begun(&self, pod: &Pod) -> bool {
        self.config.pod_data_dir(uid_of(pod)).exists()
    }
}

fn uid_of(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}
