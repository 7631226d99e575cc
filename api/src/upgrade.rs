//! `net.fairlead.io/v1alpha1` Upgrade, typed.

pub mod drain;
mod status;
pub mod window;

use std::collections::BTreeMap;

use fairlead_cel::{Budget, Kind, Program, Variables};
use k8s_openapi::{ClusterResourceScope, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::status::{MachineStep, UpgradeMachine, UpgradePhase, UpgradeStatus};
pub use self::window::UpgradeWindow;
use crate::network::{GROUP, VERSION, is_default, kind};

/// The annotation of a Node that an Upgrade has cordoned, and will uncordon.
pub const CORDONED: &str = "net.fairlead.io/cordoned-for-reboot";
/// The value of `spec.reboot` that chooses only the machines that need one.
pub const IF_REQUIRED: &str = "IfRequired";
/// The value of `spec.reboot` that chooses every machine.
pub const ALWAYS: &str = "Always";

kind! {
    /// Installs a release of Fairlead on the cluster's machines, or reboots them, one at a time. An Upgrade runs once,
    /// and only one Upgrade runs at a time. To cancel an Upgrade, delete it.
    /// [topic: docs/reference/cluster/upgrades.md]
    Upgrade, "upgrades", UpgradeSpec, UpgradeStatus
}

/// What to do, where and when.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UpgradeSpec {
    /// The release to install, such as 0.4.0. Each machine gets it from its own package repository. Set this, reboot
    /// or both. It cannot be changed.
    #[serde(skip_serializing_if = "is_default")]
    pub version: String,
    /// `IfRequired` reboots the machines that have /var/run/reboot-required when the Upgrade begins. `Always` reboots
    /// all. The reboots begin after the release is installed on the last machine. This field cannot be changed.
    #[serde(skip_serializing_if = "is_default")]
    pub reboot: String,
    /// The names of the members and nodes to include. Defaults to all. It cannot be changed.
    #[serde(skip_serializing_if = "is_default")]
    pub machines: Vec<String>,
    /// Includes only the machines whose nodes have these labels. Set this or machines. It cannot be changed.
    #[serde(skip_serializing_if = "is_default")]
    pub node_selector: BTreeMap<String, String>,
    /// When an installation or a reboot may begin. Defaults to any time.
    #[serde(skip_serializing_if = "is_default")]
    pub window: Option<UpgradeWindow>,
    /// Whether the Upgrade is paused, so that it starts no further step. A machine finishes an installation or a reboot
    /// that it has begun.
    #[serde(skip_serializing_if = "is_default")]
    pub paused: bool,
    /// Whether the Upgrade only queries the machines and lists them in its status, without installing or rebooting
    /// anything. This field cannot be changed.
    #[serde(skip_serializing_if = "is_default")]
    pub dry_run: bool,
    /// Whether the installations begin without a new backup of the control plane.
    #[serde(skip_serializing_if = "is_default")]
    pub skip_backup: bool,
    /// Whether a drain also evicts pods with emptyDir volumes, whose data is then lost. If false, these pods stay on
    /// the node, and are down during the reboot.
    #[serde(skip_serializing_if = "is_default")]
    pub delete_empty_dir_data: bool,
    /// Conditions of your own. All must be true before the Upgrade starts on the next machine. [key: name]
    #[serde(skip_serializing_if = "is_default")]
    pub checks: Vec<UpgradeCheck>,
    /// How long the Upgrade waits after a machine has come back, before it starts on the next machine. Defaults to 10.
    #[serde(skip_serializing_if = "is_default")]
    pub settle_seconds: Option<i32>,
    /// Time limits for the steps. If a step exceeds its limit, the Upgrade fails.
    #[serde(skip_serializing_if = "is_default")]
    pub limits: UpgradeLimits,
}

/// A condition about the objects of one resource.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UpgradeCheck {
    /// Required. The check's name, as the Upgrade's status shows it.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// Required. The resource whose objects the check reads, given by its plural name and its API group, such as `pods`
    /// or `statefulsets.apps`.
    #[serde(skip_serializing_if = "is_default")]
    pub resource: String,
    /// The objects' namespace. Defaults to all.
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
    /// Required. An expression in CEL that must be true. `objects` is the list of the objects, in their stored
    /// version. `machine` is the name of the machine whose turn is next.
    #[serde(skip_serializing_if = "is_default")]
    pub expression: String,
}

/// See [`UpgradeSpec::limits`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UpgradeLimits {
    /// The time limit for a machine's download. Defaults to 1800.
    #[serde(skip_serializing_if = "is_default")]
    pub download_seconds: Option<i32>,
    /// The time limit for each of these waits: for the backup, for the checks before the next machine, and for the
    /// leader of the control plane to hand its role to another member. Defaults to 1800.
    #[serde(skip_serializing_if = "is_default")]
    pub wait_seconds: Option<i32>,
    /// The time limit for the new programs to become healthy. If they take longer, the machine goes back to its former
    /// release. Defaults to 300.
    #[serde(skip_serializing_if = "is_default")]
    pub healthy_seconds: Option<i32>,
    /// The time limit for draining a node. Defaults to 900.
    #[serde(skip_serializing_if = "is_default")]
    pub drain_seconds: Option<i32>,
    /// The time limit for a machine to come back from its reboot. Defaults to 900.
    #[serde(skip_serializing_if = "is_default")]
    pub reboot_seconds: Option<i32>,
}

impl Upgrade {
    /// Whether it still has machines to change. A dry run changes none.
    pub fn is_under_way(&self) -> bool {
        !self.spec.dry_run && !self.status.phase.is_final()
    }
}

impl UpgradeCheck {
    /// The group and the plural of its resource.
    pub fn group_and_plural(&self) -> (&str, &str) {
        let (plural, group) = self
            .resource
            .split_once('.')
            .unwrap_or((&self.resource, ""));
        (group, plural)
    }

    /// Evaluates it for a list of objects. An error is the compiler's or the evaluation's.
    pub fn holds(&self, objects: &Value, machine: &str) -> Result<bool, String> {
        let machine = Value::from(machine);
        let variables = Variables::new()
            .bind("objects", objects)
            .bind("machine", &machine);
        let result = compile(&self.expression)?.evaluate(&variables, &mut Budget::for_request());
        let result = result.map_err(|error| error.to_string())?.as_bool();
        result.ok_or_else(|| "its result is neither true nor false".to_owned())
    }
}

/// Compiles a check's expression.
pub fn compile(source: &str) -> Result<Program, String> {
    let program = Program::compile(source, &["objects", "machine"])
        .map_err(|error| format!("compilation failed: {error}"))?;
    let result = program.result_type();
    if !matches!(result.kind, Kind::Bool | Kind::Dyn) {
        return Err(format!("must evaluate to bool, not {result}"));
    }
    Ok(program)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn check_sees_the_objects_and_the_machine() {
        let objects = json!([{"node": "a"}]);
        for (expression, expected) in [
            ("objects.all(it, it.node == machine)", Some(true)),
            ("objects.size() == 0", Some(false)),
            ("objects[0].missing", None),
            ("objects[0].node", None),
        ] {
            let check = UpgradeCheck {
                expression: expression.to_owned(),
                ..UpgradeCheck::default()
            };
            assert_eq!(check.holds(&objects, "a").ok(), expected, "{expression}");
        }
    }
}
