//! Which pods leave a node before it is disturbed, and which volumes hold that up. An Upgrade and
//! `netctl node upgrade` decide alike.

use k8s_openapi::api::core::v1::Pod;

use crate::storage::{
    self,
    copies::{PoolVolume, VolumeState},
};

/// What a drain does with a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It is evicted, and its controller replaces it.
    Evicted,
    /// It has ended, or serves only its own node.
    Ignored,
    /// It stays, because nothing would replace it.
    HasNoController,
    /// It stays, because an eviction would delete its data.
    HasEmptyDir,
}

impl Fate {
    /// The fate of a pod in a drain that may or may not delete the data of emptyDir volumes.
    pub fn of(pod: &Pod, deletes_empty_dirs: bool) -> Self {
        let mut owners = pod.metadata.owner_references.iter().flatten();
        let controller = owners.find(|owner| owner.controller == Some(true));
        let phase = pod.status.as_ref().and_then(|it| it.phase.as_deref());
        let has_data = storage::volumes(pod).any(|volume| volume.empty_dir.is_some());
        match (phase, controller.map(|owner| owner.kind.as_str())) {
            // A mirror pod belongs to its Node.
            (Some("Succeeded" | "Failed"), _) | (_, Some("DaemonSet" | "Node")) => Self::Ignored,
            (_, None) => Self::HasNoController,
            (_, Some(_)) if has_data && !deletes_empty_dirs => Self::HasEmptyDir,
            (_, Some(_)) => Self::Evicted,
        }
    }
}

/// What is wrong with a volume, if it has one of its two copies on this node and is not healthy.
pub fn unhealthy_copies(volume: &PoolVolume, node: &str) -> Option<String> {
    use VolumeState::{Degraded, Syncing, Unavailable};
    let (nodes, state) = (&volume.spec.nodes, volume.status.state);
    let is_shared = nodes.len() == 2 && nodes.iter().any(|own| own == node);
    let (name, why) = (volume.metadata.name.as_ref()?, &volume.status.message);
    let is_at_risk = is_shared && matches!(state, Syncing | Degraded | Unavailable);
    is_at_risk.then(|| format!("volume {name} is {state:?} ({why})"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn drain_evicts_only_what_comes_back_whole() {
        use Fate::*;
        let (none, scratch) = (&Value::Null, &json!([{"name": "v", "emptyDir": {}}]));
        for (owner, volumes, phase, deletes, expected) in [
            (Some("ReplicaSet"), none, "Running", false, Evicted),
            (Some("ReplicaSet"), scratch, "Running", false, HasEmptyDir),
            (Some("ReplicaSet"), scratch, "Running", true, Evicted),
            (Some("Job"), none, "Succeeded", false, Ignored),
            (Some("DaemonSet"), none, "Running", false, Ignored),
            (Some("Node"), none, "Running", false, Ignored),
            (None, none, "Running", false, HasNoController),
        ] {
            let owners =
                Vec::from_iter(owner.map(|kind| json!({"kind": kind, "controller": true})));
            let pod = json!({"metadata": {"ownerReferences": owners}, "spec": {"volumes": volumes}, "status": {"phase": phase}});
            let fate = Fate::of(&from_value(pod.clone()).unwrap(), deletes);
            assert_eq!(fate, expected, "{pod}");
        }
    }

    #[test]
    fn node_waits_only_for_its_own_volumes_with_two_copies() {
        for (nodes, state, waits) in [
            (&["a", "b"][..], "Syncing", true),
            (&["a", "b"][..], "Healthy", false),
            (&["b", "c"][..], "Degraded", false),
            (&["a"][..], "Unavailable", false),
        ] {
            let volume = json!({"metadata": {"name": "v"}, "spec": {"nodes": nodes}, "status": {"state": state}});
            let obstacle = unhealthy_copies(&from_value(volume.clone()).unwrap(), "a");
            assert_eq!(obstacle.is_some(), waits, "{volume}");
        }
    }
}
