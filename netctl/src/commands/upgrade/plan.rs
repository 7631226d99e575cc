//! The decisions of an upgrade: which versions may meet, and which pods leave a node.

use std::{fmt, net::IpAddr, str::FromStr};

use serde_json::Value;

/// `MAJOR.MINOR.PATCH` of Fairlead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Version([u32; 3]);

impl FromStr for Version {
    type Err = String;

    /// Also reads a node's `v0.2.0-fairlead` and the API's `v1.37.0+fairlead-0.2.0`.
    fn from_str(text: &str) -> Result<Self, String> {
        let own = text.split_once("+fairlead-").map_or(text, |(_, own)| own);
        let numbers = own
            .trim_start_matches('v')
            .trim_end_matches("-fairlead")
            .split('.');
        let numbers: Option<Vec<u32>> = numbers.map(|number| number.parse().ok()).collect();
        let numbers = numbers.and_then(|numbers| numbers.try_into().ok());
        numbers
            .map(Self)
            .ok_or_else(|| format!("{text:?} is not a version such as 0.2.0"))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.0;
        write!(f, "{major}.{minor}.{patch}")
    }
}

impl Version {
    /// An agent has the members' minor release, or the one before it. The one before `X.0` cannot be told from older ones.
    pub(super) fn check_against(self, members: Self) -> Result<(), String> {
        let ([major, minor, _], [their_major, their_minor, _]) = (self.0, members.0);
        if (major, minor) > (their_major, their_minor) {
            Err(format!(
                "the control plane has version {members}: upgrade its members to {self} first"
            ))
        } else if their_major - major > u32::from(their_minor == 0)
            || minor.saturating_add(1) < their_minor
        {
            Err(format!(
                "{self} is more than one minor release behind the control plane's {members}"
            ))
        } else {
            Ok(())
        }
    }
}

/// What is wrong with a PoolVolume, if it has one of its two copies on this node and is not healthy.
pub(super) fn unhealthy_copies(volume: &Value, node: &str) -> Option<String> {
    let (nodes, status) = (volume["spec"]["nodes"].as_array()?, &volume["status"]);
    let is_shared = nodes.len() == 2 && nodes.iter().any(|own| own == node);
    let (name, state) = (
        volume["metadata"]["name"].as_str()?,
        status["state"].as_str()?,
    );
    let why = status["message"].as_str().unwrap_or_default();
    let is_at_risk = is_shared && matches!(state, "Syncing" | "Degraded" | "Unavailable");
    is_at_risk.then(|| format!("volume {name} is {state} ({why})"))
}

/// A Node's first `InternalIP`. The node has written that text, and a shell would split it into options of `ssh`.
pub(super) fn address(node: &Value) -> Option<IpAddr> {
    let mut addresses = node["status"]["addresses"].as_array()?.iter();
    let internal = addresses.find(|address| address["type"] == "InternalIP")?;
    internal["address"].as_str()?.parse().ok()
}

/// Whether a drain evicts a pod. The others go on running while their agent restarts.
pub(super) fn is_evicted(pod: &Value, deletes_empty_dirs: bool) -> bool {
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    // Nothing would replace a pod without a controller. A mirror pod belongs to its Node.
    let is_replaced = items(&pod["metadata"]["ownerReferences"])
        .iter()
        .any(|owner| {
            owner["controller"] == true && owner["kind"] != "DaemonSet" && owner["kind"] != "Node"
        });
    let has_data = items(&pod["spec"]["volumes"])
        .iter()
        .any(|volume| volume["emptyDir"].is_object());
    let has_ended = matches!(
        pod["status"]["phase"].as_str(),
        Some("Succeeded" | "Failed")
    );
    is_replaced && !has_ended && (deletes_empty_dirs || !has_data)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn command_gets_only_an_ip_address() {
        for (text, is_valid) in [
            ("192.0.2.1", true),
            ("2001:db8::1", true),
            ("192.0.2.1 -v", false),
            ("n1.example", false),
        ] {
            let addresses = json!([{"type": "Hostname", "address": "n1"}, {"type": "InternalIP", "address": text}]);
            let found = address(&json!({"status": {"addresses": addresses}}));
            let found = found.map(|ip| ip.to_string());
            assert_eq!(found.as_deref(), is_valid.then_some(text));
        }
    }

    #[test]
    fn agent_may_be_one_minor_release_behind() {
        let members: Version = "v1.37.0+fairlead-0.4.1".parse().unwrap();
        for (agent, refusal) in [
            ("v0.4.7-fairlead", ""),
            ("0.3.0", ""),
            ("0.2.9", "more than one minor release"),
            ("0.5.0", "upgrade its members"),
            ("0.5", "is not a version"),
        ] {
            let checked = agent
                .parse()
                .and_then(|agent: Version| agent.check_against(members));
            let said = checked.err().unwrap_or_default();
            assert!(
                said.contains(refusal) && said.is_empty() == refusal.is_empty(),
                "{agent}: {said}"
            );
        }
    }

    #[test]
    fn drain_evicts_only_what_comes_back_whole() {
        let scratch = json!([{"name": "v", "emptyDir": {}}]);
        for (owner, volumes, phase, deletes, expected) in [
            (Some("ReplicaSet"), Value::Null, "Running", false, true),
            (Some("ReplicaSet"), scratch.clone(), "Running", false, false),
            (Some("ReplicaSet"), scratch, "Running", true, true),
            (Some("Job"), Value::Null, "Succeeded", false, false),
            (Some("DaemonSet"), Value::Null, "Running", false, false),
            (Some("Node"), Value::Null, "Running", false, false),
            (None, Value::Null, "Running", false, false),
        ] {
            let owners =
                Vec::from_iter(owner.map(|kind| json!({"kind": kind, "controller": true})));
            let pod = json!({"metadata": {"ownerReferences": owners}, "spec": {"volumes": volumes}, "status": {"phase": phase}});
            assert_eq!(is_evicted(&pod, deletes), expected, "{pod}");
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
            assert_eq!(unhealthy_copies(&volume, "a").is_some(), waits, "{volume}");
        }
    }
}
