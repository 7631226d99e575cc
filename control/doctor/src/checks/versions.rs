//! The versions of members and agents.

use std::collections::BTreeMap;

use fairlead_api::doctor::Check;
use fairlead_store::Reply;
use fairlead_upgrade::Version;
use fairlead_views::doctor::Subject;

use crate::{facts::Facts, symptom::Symptom};

/// Names by version.
type Runners<'a> = BTreeMap<String, Vec<&'a str>>;

pub(super) fn check(facts: &Facts, found: &mut Vec<Symptom>) {
    let (mut members, mut agents) = (Runners::new(), Runners::new());
    for member in &facts.members {
        if let Reply::Described(description) = &member.reply {
            let version = description.version.clone();
            members.entry(version).or_default().push(&member.name);
        }
    }
    for node in facts.objects.nodes.iter() {
        let info = node.status.as_ref().and_then(|it| it.node_info.as_ref());
        let own = info.filter(|it| it.kubelet_version.contains("fairlead"));
        if let Some(Ok(version)) = own.map(|it| Version::of_program(&it.kubelet_version)) {
            let name = node.metadata.name.as_deref().unwrap_or_default();
            agents.entry(version.to_string()).or_default().push(name);
        }
    }
    let mut versions = members.keys().chain(agents.keys());
    let first = versions.next();
    if versions.all(|version| Some(version) == first) {
        return;
    }
    let is_supported = members
        .keys()
        .all(|member| agents.keys().all(|agent| may_serve(member, agent)));
    let mut message = format!("Members run {}.", listed(&members));
    if !agents.is_empty() {
        message += &format!(" Agents run {}.", listed(&agents));
    }
    let remedy = match is_supported {
        true => "Finish the upgrade: first the members, then the agents.",
        false => {
            "Upgrade those that are behind. An agent may be one minor release behind the members, and never ahead."
        }
    };
    let symptom = Symptom::new(Check::VersionsDiffer, Subject::cluster(), &message, remedy);
    found.push(symptom.info_if(is_supported));
}

fn may_serve(member: &str, agent: &str) -> bool {
    let release = |version: &str| {
        let mut numbers = version.split('.').map(|number| number.parse::<u32>().ok());
        numbers.next().flatten().zip(numbers.next().flatten())
    };
    release(member)
        .zip(release(agent))
        .is_none_or(|(member, agent)| {
            // The minor release before a new major one is not known.
            agent <= member && (agent.0 < member.0 || member.1 - agent.1 <= 1)
        })
}

fn listed(runners: &Runners<'_>) -> String {
    let groups = runners
        .iter()
        .map(|(version, names)| match names.as_slice() {
            [first, _, _, _, ..] => format!("{version} ({first} and {} more)", names.len() - 1),
            few => format!("{version} ({})", few.join(", ")),
        });
    groups.collect::<Vec<_>>().join(", ")
}
