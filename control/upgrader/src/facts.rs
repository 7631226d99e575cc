//! The input of the plan.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use fairlead_api::upgrade::UpgradeMachine;
use fairlead_objects::{Cache, ObjectName, nodes};
use fairlead_upgrade::{Version, relay::Reply};
use fairlead_views::doctor::Finding;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;

/// The cluster after one round's work.
#[derive(Clone, Default)]
pub(crate) struct Facts {
    /// In whole seconds, as a status stores it.
    pub(crate) now: Timestamp,
    /// Since when this member leads without a pause.
    pub(crate) leading_since: Timestamp,
    pub(crate) objects: Cache,
    pub(crate) members: Vec<Member>,
    /// The nodes that have a session, and accept their state.
    pub(crate) connected: BTreeSet<String>,
    /// By the machine's name. It lacks those that were not asked, and those that are silent.
    pub(crate) replies: BTreeMap<String, Reply>,
    /// While a turn is checked, the replies of the members that the Upgrade leaves out, by their names.
    pub(crate) unchosen: BTreeMap<String, Reply>,
    /// Empty until the doctor has examined the cluster: a broken doctor must not keep its own repair away.
    pub(crate) findings: Arc<Vec<Finding>>,
    /// Why a check of the user's does not hold, or why an eviction or the hand-over was refused.
    pub(crate) refusal: Option<String>,
    /// The location of the backup that this round has written, or the error.
    pub(crate) backup: Option<Result<String, String>>,
}

#[derive(Clone, Default)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) address: Option<IpAddr>,
    pub(crate) is_leader: bool,
    pub(crate) version: Option<Version>,
    /// Why the quorum cannot count on it, as the end of a sentence.
    pub(crate) trouble: Option<&'static str>,
}

impl Facts {
    pub(crate) fn member(&self, name: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.name == name)
    }

    pub(crate) fn node(&self, name: &str) -> Option<&Node> {
        Some(self.objects.nodes.get(&ObjectName::cluster(name))?)
    }

    pub(crate) fn leads(&self, machine: &UpgradeMachine) -> bool {
        self.member(&machine.member).is_some_and(|it| it.is_leader)
    }

    /// Whether the cluster has neither its node nor its member any more.
    pub(crate) fn has_left(&self, machine: &UpgradeMachine) -> bool {
        let has_node = machine.is_node && self.node(&machine.name).is_some();
        !has_node && self.member(&machine.member).is_none()
    }

    /// Why a machine is not healthy.
    pub(crate) fn trouble(&self, machine: &UpgradeMachine) -> Option<String> {
        let of_member = || match self.member(&machine.member) {
            Some(member) => member.complaint(),
            None if machine.member.is_empty() => None,
            None => Some(format!("the member {} is removed", machine.member)),
        };
        let of_node = || {
            let trouble = match self.node(&machine.name) {
                None => "is deleted",
                Some(node) if !is_ready(node) => "is not ready",
                Some(_) if !self.connected.contains(&machine.name) => {
                    "has no session, or refuses its state"
                }
                Some(_) => return None,
            };
            Some(format!("the node {} {trouble}", machine.name))
        };
        of_member().or_else(|| machine.is_node.then(of_node).flatten())
    }

    /// The releases of a machine's programs. `None` stands for one that is not known.
    pub(crate) fn versions(&self, machine: &UpgradeMachine) -> Vec<Option<Version>> {
        let member = self.member(&machine.member).map(|member| member.version);
        let node = self.node(&machine.name).filter(|_| machine.is_node);
        member.into_iter().chain(node.map(agent_version)).collect()
    }
}

impl Member {
    pub(crate) fn complaint(&self) -> Option<String> {
        Some(format!("the member {} {}", self.name, self.trouble?))
    }
}

pub(crate) fn agent_version(node: &Node) -> Option<Version> {
    let info = node.status.as_ref()?.node_info.as_ref()?;
    Version::of_program(&info.kubelet_version).ok()
}

fn is_ready(node: &Node) -> bool {
    let conditions = node.status.iter().flat_map(|it| &it.conditions);
    let mut conditions = conditions.flatten();
    !nodes::is_silent(node) && conditions.any(|it| it.type_ == "Ready" && it.status == "True")
}
