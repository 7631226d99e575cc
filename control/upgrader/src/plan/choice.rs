//! The machines of an Upgrade, their order, and whether its version suits them.

use std::collections::BTreeSet;

use fairlead_api::upgrade::{UpgradeMachine, UpgradeSpec};
use fairlead_objects::nodes;
use fairlead_upgrade::Version;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::facts::{Facts, Member};

/// The chosen machines, in their order.
pub(super) fn machines(spec: &UpgradeSpec, facts: &Facts) -> Result<Vec<UpgradeMachine>, String> {
    for member in &facts.members {
        if let [one, other, ..] = &Vec::from_iter(nodes_of(member, facts))[..] {
            return Err(format!(
                "the nodes {one} and {other} both have the address or the name of the member {}, so its machine is not known: \
                 correct or delete the node that is not on that machine",
                member.name
            ));
        }
    }
    let mut machines = all(facts);
    let is_called =
        |machine: &UpgradeMachine, name: &String| *name == machine.name || *name == machine.member;
    let mut names = spec.machines.iter();
    if let Some(name) = names.find(|name| !machines.iter().any(|it| is_called(it, name))) {
        return Err(format!("spec.machines: no member or node is named {name}"));
    }
    machines.retain(|machine| {
        let node = facts.node(&machine.name).filter(|_| machine.is_node);
        let labels = node.and_then(|node| node.metadata.labels.as_ref());
        let mut wanted = spec.node_selector.iter();
        (spec.machines.is_empty() || spec.machines.iter().any(|name| is_called(machine, name)))
            && wanted.all(|(key, value)| labels.and_then(|it| it.get(key)) == Some(value))
    });
    if machines.is_empty() {
        return Err("spec.nodeSelector: no node has these labels".to_owned());
    }
    machines.sort_by(|one, other| one.name.cmp(&other.name));
    if let Some([one, _]) = machines.windows(2).find(|it| it[0].name == it[1].name) {
        let name = &one.name;
        return Err(format!("two machines are named {name}: rename one"));
    }
    machines.sort_by_key(|machine| rank(machine, facts));
    Ok(machines)
}

/// Followers go first, then the leader, and then the other nodes.
pub(super) fn rank(machine: &UpgradeMachine, facts: &Facts) -> (bool, bool) {
    (machine.member.is_empty(), facts.leads(machine))
}

/// Refuses a version that a chosen machine cannot go to, or that the other machines cannot work with.
pub(super) fn check_versions(
    spec: &UpgradeSpec,
    chosen: &[UpgradeMachine],
    facts: &Facts,
) -> Result<(), String> {
    let Ok(new) = spec.version.parse::<Version>() else {
        return Ok(());
    };
    let has_node = chosen.iter().any(|machine| machine.is_node);
    let has_member = chosen.iter().any(|machine| !machine.member.is_empty());
    let names = BTreeSet::from_iter(chosen.iter().map(|it| &it.name));
    for machine in all(facts) {
        let (name, is_chosen) = (&machine.name, names.contains(&machine.name));
        for old in facts.versions(&machine).into_iter().flatten() {
            let why = if is_chosen && new < old {
                "an Upgrade never goes to a lower version. Downgrade by hand"
            } else if is_chosen && old.is_far_behind(new) {
                "an Upgrade skips no minor release. Go to the next one first"
            } else if !is_chosen && has_member && old.is_far_behind(new) {
                "no program may be more than one minor release behind the members. Upgrade that machine first"
            } else if !is_chosen && has_node && !machine.member.is_empty() && new.is_ahead_of(old) {
                "no agent may be ahead of a member. Include all members"
            } else {
                continue;
            };
            return Err(format!("spec.version: {name} runs {old}, and {why}"));
        }
    }
    Ok(())
}

/// The nodes that have a member's address or its name. A node can report any address, so there may be several.
fn nodes_of<'a>(member: &'a Member, facts: &'a Facts) -> impl Iterator<Item = &'a str> {
    facts.objects.nodes.iter().filter_map(|node| {
        let name = node.metadata.name.as_deref()?;
        let has_address = nodes::claimed(node).any(|it| Some(it) == member.address);
        (has_address || name == member.name).then_some(name)
    })
}

/// A member shares its machine with the node that has its address or its name.
fn all(facts: &Facts) -> Vec<UpgradeMachine> {
    let machine = |name: &str, is_node| UpgradeMachine {
        name: name.to_owned(),
        is_node,
        since: Some(Time(facts.now)),
        ..UpgradeMachine::default()
    };
    let names = (facts.objects.nodes.iter()).filter_map(|node| node.metadata.name.as_deref());
    let mut machines = Vec::from_iter(names.map(|name| machine(name, true)));
    for member in &facts.members {
        let node = nodes_of(member, facts).next();
        let shared = machines.iter().position(|it| Some(&*it.name) == node);
        let index = shared.filter(|index| machines[*index].member.is_empty());
        let index = index.unwrap_or_else(|| {
            machines.push(machine(&member.name, false));
            machines.len() - 1
        });
        machines[index].member.clone_from(&member.name);
    }
    machines
}
