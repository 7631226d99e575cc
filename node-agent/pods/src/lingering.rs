//! Counts the deleted pods that are still on the node. They hold addresses and volumes, which no quota may count.

use std::sync::{Mutex, MutexGuard, PoisonError};

use fairlead_runtime::PodState;
use jiff::Timestamp;
use tokio::sync::watch;

use crate::worker::Desired;

/// With this many of a tenant's, the node starts no more of its pods.
const LINGERING_MAX: usize = 16;

/// The channels of a worker. The state's channel closes when nothing is left of the pod.
type Channels = (watch::Receiver<Desired>, watch::Receiver<PodState>);

/// Follows all workers, because a pod that an earlier agent has left may not be known as a tenant's.
#[derive(Default)]
pub(crate) struct Lingering(Mutex<Vec<Channels>>);

impl Lingering {
    pub(crate) fn follow(&self, worker: Channels) {
        self.workers().push(worker);
    }

    /// Whether a pod of this tenant may start. The error is a sentence for its owner.
    pub(crate) fn check(&self, namespace: &str) -> Result<(), String> {
        let now = Timestamp::now();
        let lingers = |(desired, _): &&Channels| {
            let Desired { pod, removed, .. } = &*desired.borrow();
            let due = pod.metadata.deletion_timestamp.as_ref();
            pod.metadata.namespace.as_deref() == Some(namespace)
                && (*removed || due.is_some_and(|due| due.0 < now))
        };
        let count = self.workers().iter().filter(lingers).count();
        if count < LINGERING_MAX {
            return Ok(());
        }
        Err(format!(
            "{count} deleted pods of this namespace are still on the node, and this pod waits until fewer than \
             {LINGERING_MAX} are: if that lasts, delete the pods that share pipes or volumes with them"
        ))
    }

    /// Those that have not ended.
    fn workers(&self) -> MutexGuard<'_, Vec<Channels>> {
        let mut workers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        workers.retain(|(_, state)| state.has_changed().is_ok());
        workers
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use k8s_openapi::api::core::v1::Pod;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

    use super::*;

    #[test]
    fn tenant_waits_while_too_many_of_its_deleted_pods_are_here() {
        for (removed, due, waits) in [
            (true, None, true),
            (false, Some(Timestamp::UNIX_EPOCH), true),
            (false, Some(Timestamp::MAX), false),
            (false, None, false),
        ] {
            let lingering = Lingering::default();
            // As little as is known of a pod that an earlier agent has left.
            let mut pod = Pod::default();
            pod.metadata.namespace = Some("a".to_owned());
            let desired = watch::Sender::new(Desired::new(pod, Arc::default()));
            let mut workers = Vec::new();
            for _ in 0..LINGERING_MAX {
                let (worker, state) = watch::channel(PodState::default());
                lingering.follow((desired.subscribe(), state));
                workers.push(worker);
            }
            desired.send_modify(|desired| {
                desired.removed = removed;
                Arc::make_mut(&mut desired.pod).metadata.deletion_timestamp = due.map(Time);
            });
            assert_eq!(lingering.check("a").is_err(), waits, "{removed} {due:?}");
            assert_eq!(lingering.check("b"), Ok(()));
            workers.pop();
            assert_eq!(lingering.check("a"), Ok(()));
        }
    }
}
