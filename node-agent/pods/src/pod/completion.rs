//! Applies the restart policy: decides whether a container runs again and whether the pod is done.

use fairlead_podspec::Role;
use fairlead_shim::protocol::{Exit, Phase};
use k8s_openapi::api::core::v1::Container;

use super::View;

/// How a pod that will do nothing more has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Succeeded,
    Failed,
}

/// How the pod has ended by its containers' own end, if it has.
pub(super) fn ended(view: &View<'_>) -> Option<Outcome> {
    let exit = |name: &str| match &view.latest(name)?.phase {
        Phase::Exited(exit) => Some(exit),
        Phase::Creating | Phase::Running { .. } => None,
    };
    let mut init = view.roles().filter(|(role, _)| *role == Role::Init);
    let init_failed = init.any(|(role, container)| {
        exit(&container.name)
            .is_some_and(|exit| exit.code != 0 && !restarts(view, role, container, exit))
    });
    if init_failed {
        return Some(Outcome::Failed);
    }
    let mut succeeded = true;
    for (role, container) in view.roles().filter(|(role, _)| *role == Role::Main) {
        let exit = exit(&container.name)?;
        if restarts(view, role, container, exit) {
            return None;
        }
        succeeded &= exit.code == 0;
    }
    Some(if succeeded {
        Outcome::Succeeded
    } else {
        Outcome::Failed
    })
}

/// Whether an exited container runs again: it was stopped to be replaced, or its own policy says so, else its pod's.
pub(crate) fn restarts(view: &View<'_>, role: Role, container: &Container, exit: &Exit) -> bool {
    if view
        .latest(&container.name)
        .is_some_and(|run| view.replaces(run))
    {
        return true;
    }
    let pods = view
        .pod
        .spec
        .as_ref()
        .and_then(|spec| spec.restart_policy.as_deref());
    let policy = container.restart_policy.as_deref().or(pods);
    match (role, policy.unwrap_or("Always")) {
        (Role::Ephemeral, _) => false,
        (Role::Sidecar, _) => true,
        (Role::Init, "Never") => false,
        (Role::Init, _) => exit.code != 0,
        (Role::Main, "Never") => false,
        (Role::Main, "OnFailure") => exit.code != 0,
        (Role::Main, _) => true,
    }
}
