//! Applies the restart policy: decides whether a container runs again and whether the pod is done.

use fairlead_podspec::Role;
use fairlead_shim::protocol::{ContainerState, Exit, Phase};
use k8s_openapi::api::core::v1::Container;

use super::View;

/// The action of a rule that restarts the whole pod.
pub(super) const RESTART_ALL: &str = "RestartAllContainers";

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

/// The action of the container's first restart rule that matches an exit.
pub(super) fn rule_action<'a>(container: &'a Container, exit: &Exit) -> Option<&'a str> {
    let mut rules = container.restart_policy_rules.iter().flatten();
    let rule = rules.find(|rule| {
        rule.exit_codes.as_ref().is_some_and(|codes| {
            let is_listed = codes.values.iter().flatten().any(|code| *code == exit.code);
            is_listed == (codes.operator == "In")
        })
    });
    rule.map(|rule| &*rule.action)
}

/// Whether a run has ended with a code that restarts the whole pod.
pub(super) fn restarts_all(view: &View<'_>, run: &ContainerState) -> bool {
    let spec = view
        .roles()
        .find(|(_, container)| container.name == run.record.name);
    matches!((spec, &run.phase), (Some((_, container)), Phase::Exited(exit))
        if rule_action(container, exit) == Some(RESTART_ALL))
}

/// Whether an exited container runs again: it was stopped to be replaced, or a rule says so, or its own policy, or its
/// pod's.
pub(crate) fn restarts(view: &View<'_>, role: Role, container: &Container, exit: &Exit) -> bool {
    if view.latest(&container.name).is_some_and(|run| {
        view.replaces(run) || (role != Role::Ephemeral && view.is_superseded(run))
    }) || rule_action(container, exit).is_some()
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
