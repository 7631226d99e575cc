//! What ends a pod other than its containers' own end.

use fairlead_podspec::Role;
use fairlead_shim::protocol::Phase;
use jiff::{SignedDuration, Timestamp};

use super::View;
use super::completion::ended;

/// The message of a rejected pod begins with this.
const REJECTED: &str = "Pod was rejected: ";

/// Why a pod has failed, for its status and its events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl Failure {
    /// The reason of a pod that used too much, or whose node ran short.
    pub(crate) const EVICTED: &str = "Evicted";
    /// The reason of a pod whose node has shut down.
    pub(crate) const TERMINATED: &str = "Terminated";
    /// The reason of a pod that has outlived its `activeDeadlineSeconds`.
    pub(crate) const DEADLINE_EXCEEDED: &str = "DeadlineExceeded";

    pub(crate) fn pressure(message: String) -> Self {
        Self {
            reason: Self::EVICTED,
            message,
        }
    }

    /// The node does not take the pod.
    pub(crate) fn rejection(reason: &'static str, why: &str) -> Self {
        Self {
            reason,
            message: format!("{REJECTED}{why}"),
        }
    }

    pub(crate) fn is_rejection(&self) -> bool {
        self.message.starts_with(REJECTED)
    }

    pub(crate) fn shutdown() -> Self {
        Self {
            reason: Self::TERMINATED,
            message: "Pod was terminated in response to imminent node shutdown.".to_owned(),
        }
    }

    /// Whether the node is to blame, and not the pod. A Job need not count such a failure.
    pub(super) fn is_disruption(&self) -> bool {
        self.reason == Self::TERMINATED || self.message.starts_with("The node was low")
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
