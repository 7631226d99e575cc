//! What ends a pod other than its containers' own end.

use fairlead_podspec::Role;
use fairlead_shim::protocol::Phase;
use jiff::{SignedDuration, Timestamp};

use super::View;
use super::completion::ended;
use crate::pressure::SHORTAGE;

/// Why a pod has failed, for its status and its events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
    cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// The node has never taken the pod.
    Rejection,
    /// The node is short of a resource, or shuts down.
    Node,
    /// The pod has exceeded a limit of its own.
    Pod,
}

impl Failure {
    /// The reason of a pod that used too much, or whose node ran short.
    pub(crate) const EVICTED: &str = "Evicted";
    /// The reason of a pod whose node has shut down, or has lost its volume.
    pub(crate) const TERMINATED: &str = "Terminated";
    /// The reason of a pod that has outlived its `activeDeadlineSeconds`.
    pub(crate) const DEADLINE_EXCEEDED: &str = "DeadlineExceeded";

    pub(crate) fn pressure(message: String) -> Self {
        Self {
            reason: Self::EVICTED,
            message,
            cause: Cause::Node,
        }
    }

    /// The pod has written more than its limit.
    pub(crate) fn overuse(message: String) -> Self {
        Self {
            reason: Self::EVICTED,
            message,
            cause: Cause::Pod,
        }
    }

    /// The failure that an earlier agent has written into the pod's status. Any other `reason` than those above is a rejection.
    pub(crate) fn reported(reason: &'static str, message: String) -> Self {
        let cause = match reason {
            Self::TERMINATED => Cause::Node,
            // Both kinds of eviction have kubelet's reason, so only the message tells them apart.
            Self::EVICTED if message.starts_with(SHORTAGE) => Cause::Node,
            Self::EVICTED | Self::DEADLINE_EXCEEDED => Cause::Pod,
            _ => Cause::Rejection,
        };
        Self {
            reason,
            message,
            cause,
        }
    }

    /// The node does not take the pod.
    pub(crate) fn rejection(reason: &'static str, why: &str) -> Self {
        Self {
            reason,
            message: format!("Pod was rejected: {why}"),
            cause: Cause::Rejection,
        }
    }

    pub(crate) fn is_rejection(&self) -> bool {
        self.cause == Cause::Rejection
    }

    pub(crate) fn shutdown() -> Self {
        Self {
            reason: Self::TERMINATED,
            message: "Pod was terminated in response to imminent node shutdown.".to_owned(),
            cause: Cause::Node,
        }
    }

    pub(crate) fn lost_volume() -> Self {
        Self {
            reason: Self::TERMINATED,
            message: "Pod was terminated because its volume may be in use on another node: see `netctl volume copies`.".to_owned(),
            cause: Cause::Node,
        }
    }

    /// Whether the node is to blame, and not the pod. A Job need not count such a failure.
    pub(super) fn is_disruption(&self) -> bool {
        self.cause == Cause::Node
    }
}

/// Why the pod has failed, if that is not for its containers to say.
pub(crate) fn failure(view: &View<'_>) -> Option<Failure> {
    view.evicted.cloned().or_else(|| {
        let deadline = deadline(view).filter(|deadline| *deadline <= view.now)?;
        let had_ended = ended(view).is_some() && last_exit(view).is_some_and(|at| at <= deadline);
        (!had_ended).then(|| Failure {
            reason: Failure::DEADLINE_EXCEEDED,
            message: "Pod was active on the node longer than the specified deadline".to_owned(),
            cause: Cause::Pod,
        })
    })
}

/// When the pod is over by `activeDeadlineSeconds`.
pub(super) fn deadline(view: &View<'_>) -> Option<Timestamp> {
    let seconds = view.pod.spec.as_ref()?.active_deadline_seconds?;
    let deadline = view
        .start_time
        .checked_add(SignedDuration::from_secs(seconds));
    deadline.ok()
}

fn last_exit(view: &View<'_>) -> Option<Timestamp> {
    let own = view.roles().filter(|(role, _)| *role != Role::Sidecar);
    let exits = own.filter_map(
        |(_, container)| match &view.latest(&container.name)?.phase {
            Phase::Exited(exit) => Some(exit.finished_at),
            Phase::Creating | Phase::Running { .. } => None,
        },
    );
    exits.max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_agent_finds_the_cause_in_the_status() {
        for failure in [
            Failure::pressure("The node was low on resource: memory.".to_owned()),
            Failure::overuse("Usage of EmptyDir volume exceeds the limit.".to_owned()),
            Failure::rejection("OutOfcpu", "Node didn't have enough resource"),
            Failure::shutdown(),
        ] {
            let reported = Failure::reported(failure.reason, failure.message.clone());
            assert_eq!(reported, failure);
        }
    }
}
