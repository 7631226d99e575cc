//! An Upgrade's progress. It holds all that a new leader needs to continue.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use serde::{Deserialize, Serialize};

use crate::network::is_default;

/// How far it is, and what it waits for.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UpgradeStatus {
    /// The generation of the spec that the leader has last acted on.
    #[serde(skip_serializing_if = "is_default")]
    pub observed_generation: i64,
    /// Pending, Preparing, Downloading, BackingUp, Installing, Rebooting, Succeeded or Failed.
    #[serde(skip_serializing_if = "is_default")]
    pub phase: UpgradePhase,
    /// What it waits for, or why it has failed.
    #[serde(skip_serializing_if = "is_default")]
    pub message: String,
    /// When it began.
    #[serde(skip_serializing_if = "is_default")]
    pub start_time: Option<Time>,
    /// When it succeeded or failed.
    #[serde(skip_serializing_if = "is_default")]
    pub completion_time: Option<Time>,
    /// Where the backup from before the installations is: the member of the control plane, and the file.
    #[serde(skip_serializing_if = "is_default")]
    pub backup: String,
    /// The machines, in the order that was planned. Whichever member is the leader of the control plane at the time is
    /// handled after the other members.
    #[serde(skip_serializing_if = "is_default")]
    pub machines: Vec<UpgradeMachine>,
    /// Complete and Ready: True once it has succeeded. Failed and Stalled: True once it has stopped for good.
    #[serde(skip_serializing_if = "is_default")]
    pub conditions: Vec<Condition>,
}

/// See [`UpgradeStatus::phase`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpgradePhase {
    /// It has not begun.
    #[default]
    Pending,
    /// It asks each machine whether it can take part.
    Preparing,
    /// All machines download and verify the packages.
    Downloading,
    /// The leader writes a backup.
    BackingUp,
    /// The machines install in turn.
    Installing,
    /// The machines reboot in turn.
    Rebooting,
    /// All machines are done.
    Succeeded,
    /// It has stopped for good.
    Failed,
}

impl UpgradePhase {
    /// Whether nothing follows it.
    pub fn is_final(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed)
    }
}

/// One machine. It runs a member, a node or both.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UpgradeMachine {
    /// The machine's node name. If the machine is not a node, this is its name as a member of the control plane.
    pub name: String,
    /// The machine's name as a member of the control plane, if it is a member.
    #[serde(skip_serializing_if = "is_default")]
    pub member: String,
    /// Whether it is a node.
    #[serde(skip_serializing_if = "is_default")]
    pub is_node: bool,
    /// Pending, Prepared, Downloading, Downloaded, Checking, HandingOver, Installing, Installed, Cordoning, Draining,
    /// Rebooting, Settling, Done, WentBack or Failed.
    pub step: MachineStep,
    /// When that step began.
    #[serde(skip_serializing_if = "is_default")]
    pub since: Option<Time>,
    /// What the step waits for, or why it has failed.
    #[serde(skip_serializing_if = "is_default")]
    pub message: String,
    /// The release that it ran at the beginning.
    #[serde(skip_serializing_if = "is_default")]
    pub from_version: String,
    /// Whether the Upgrade reboots it.
    #[serde(skip_serializing_if = "is_default")]
    pub reboots: bool,
    /// For a machine that is to reboot, its boot id when the Upgrade began. A different id later shows that the machine
    /// has rebooted.
    #[serde(skip_serializing_if = "is_default")]
    pub boot_id: String,
    /// The pods that the machine's reboot interrupts, each with the reason. The list shows the state when the Upgrade
    /// began.
    #[serde(skip_serializing_if = "is_default")]
    pub down_pods: Vec<String>,
}

/// See [`UpgradeMachine::step`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MachineStep {
    /// It has not answered yet.
    #[default]
    Pending,
    /// It can take part.
    Prepared,
    /// It has the order to download.
    Downloading,
    /// It waits for its turn to install.
    Downloaded,
    /// Its turn waits for the cluster's health and the user's checks.
    Checking,
    /// Its member passes the lead on.
    HandingOver,
    /// It has the order to install.
    Installing,
    /// It waits for its turn to reboot.
    Installed,
    /// Its node stops taking pods.
    Cordoning,
    /// Its pods are evicted.
    Draining,
    /// It has the order to reboot.
    Rebooting,
    /// It is back, and runs for a while before the next turn.
    Settling,
    /// Nothing is left to do.
    Done,
    /// The new programs were not healthy, and it runs the former ones.
    WentBack,
    /// It has stopped the Upgrade.
    Failed,
}
