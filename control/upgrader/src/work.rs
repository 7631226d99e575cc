//! What a stored status asks of the cluster.

use fairlead_api::upgrade::{MachineStep, Upgrade, UpgradeMachine, UpgradePhase, UpgradeSpec};
use fairlead_upgrade::{Order, Step, relay::Request};
use jiff::Timestamp;

const HEALTHY_SECONDS: i32 = 300;
const WAIT_SECONDS: i32 = 1800;

/// A round's work, beside the machines' [requests](request) and the [cordon](cordoned).
#[derive(Debug, PartialEq)]
pub(crate) enum Task<'a> {
    BackUp,
    /// Evaluate the user's checks.
    Check(&'a UpgradeMachine),
    HandOver(&'a UpgradeMachine),
    Drain(&'a UpgradeMachine),
}

pub(crate) fn task(upgrade: &Upgrade, now: Timestamp) -> Option<Task<'_>> {
    if !upgrade.is_under_way() || hold(&upgrade.spec, now).is_some() {
        return None;
    }
    if upgrade.status.phase == UpgradePhase::BackingUp {
        return (!upgrade.spec.skip_backup).then_some(Task::BackUp);
    }
    let mut machines = upgrade.status.machines.iter();
    machines.find_map(|machine| match machine.step {
        MachineStep::Checking => Some(Task::Check(machine)),
        MachineStep::HandingOver => Some(Task::HandOver(machine)),
        MachineStep::Draining => Some(Task::Drain(machine)),
        _ => None,
    })
}

/// Why nothing may begin to disturb a machine now.
pub(crate) fn hold(spec: &UpgradeSpec, now: Timestamp) -> Option<String> {
    if spec.paused {
        return Some("paused".to_owned());
    }
    let closed = spec.window.as_ref().filter(|it| !it.is_open(now))?;
    Some(format!("waits for the window, {closed}"))
}

/// The request for a machine whose reply the plan needs.
pub(crate) fn request(upgrade: &Upgrade, machine: &UpgradeMachine) -> Option<Request> {
    use MachineStep::*;
    let step = match machine.step {
        _ if upgrade.status.phase.is_final() => return None,
        Prepared | Downloaded | Installed | Done | WentBack | Failed => return None,
        Pending | Checking | HandingOver | Cordoning | Draining | Settling => None,
        Downloading => Some(Step::Download),
        Installing => Some(Step::Install),
        Rebooting => Some(Step::Reboot),
    };
    let order = step.filter(|_| upgrade.is_under_way()).map(|step| Order {
        id: order_id(upgrade, step),
        step,
        version: upgrade.spec.version.parse().ok(),
        healthy_within_seconds: healthy_seconds(&upgrade.spec).unsigned_abs(),
        // The relay fills it in.
        boot_id: String::new(),
    });
    let boot_id = machine.boot_id.clone();
    Some(Request { order, boot_id })
}

/// It is the same under every leader, and a runner obeys each id once.
pub(crate) fn order_id(upgrade: &Upgrade, step: Step) -> String {
    let uid = upgrade.metadata.uid.as_deref().unwrap_or_default();
    format!("{uid}/{step:?}")
}

pub(crate) fn healthy_seconds(spec: &UpgradeSpec) -> i32 {
    spec.limits.healthy_seconds.unwrap_or(HEALTHY_SECONDS)
}

pub(crate) fn wait_seconds(spec: &UpgradeSpec) -> i32 {
    spec.limits.wait_seconds.unwrap_or(WAIT_SECONDS)
}

/// The node that must take no pods now. A cluster's only node is never drained.
pub(crate) fn cordoned(upgrade: &Upgrade, nodes: usize) -> Option<&str> {
    use MachineStep::{Cordoning, Draining, Rebooting};
    let mut machines = upgrade.status.machines.iter();
    let machine = machines.find(|it| matches!(it.step, Cordoning | Draining | Rebooting))?;
    (upgrade.is_under_way() && machine.is_node && nodes > 1).then_some(&machine.name)
}
