//! What a release changes for the user's own objects. Both upgrade commands show it before they change a machine.
//!
//! netctl looks for these objects itself, because the cluster still runs the release before. To add a [`Change`], write
//! it into the `CHANGES` of its topic, with a table for `testing::check`. List a new topic in [`TOPICS`]. Delete a
//! release's changes once no upgrade can start before that release.

mod backups;
mod client_checks;
mod keys;
mod objects;
mod pods;
mod report;
mod shims;
#[cfg(test)]
mod testing;
mod workloads;

use std::io::{self, IsTerminal};

use anyhow::{Context, ensure};
use fairlead_api::k8s_openapi::api::core::v1::Node;
use fairlead_client::Client;
use fairlead_upgrade::Version;

pub(super) use self::report::Report;
use self::{
    objects::Objects,
    report::{Concerned, Finding},
};
use crate::output::{self, Output};

const TOPICS: &[&[Change]] = &[
    backups::CHANGES,
    client_checks::CHANGES,
    keys::CHANGES,
    pods::CHANGES,
    shims::CHANGES,
];

const V0_4_0: Version = Version {
    major: 0,
    minor: 4,
    patch: 0,
};

/// A behaviour that a release changes without being asked.
struct Change {
    /// The first release with the new behaviour.
    release: Version,
    /// Identifies it in scripts and in the release notes.
    name: &'static str,
    /// What will happen to the objects, in whole sentences.
    effect: &'static str,
    /// What the user should do, in whole sentences.
    remedy: &'static str,
    /// Finds the objects, as the release before serves them. It may name one several times.
    find: fn(&Objects) -> Vec<Concerned>,
}

/// Finds what changes on the way to `target`. A failed request does not stop it: the report names what was not checked.
pub(super) async fn check(api: &Client, target: Version) -> Report {
    let mut objects = Objects::default();
    let running = oldest_release(api, &mut objects).await;
    let all = TOPICS.iter().copied().flatten();
    let changes = Vec::from_iter(all.filter(|it| is_crossed(it.release, running, target)));
    let mut findings = loop {
        let findings = Vec::from_iter(changes.iter().filter_map(|it| evaluate(it, &objects)));
        if !objects.fetch_missing(api).await {
            break findings;
        }
    };
    let netctl = env!("CARGO_PKG_VERSION").parse();
    let netctl = netctl.expect("the workspace's version is a release");
    if target > netctl && is_crossed(target, running, target) {
        findings.push(Finding::unknown_release(target, netctl));
    }
    Report { target, findings }
}

/// Shows the report on stderr, unless it is empty. On a terminal, the user must then agree, unless `is_agreed`.
pub(super) fn confirm(report: &Report, output: Output, is_agreed: bool) -> anyhow::Result<()> {
    if report.findings.is_empty() {
        return Ok(());
    }
    eprintln!("{}", output::printable(&report.text(output)));
    if is_agreed || !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Ok(());
    }
    eprint!("Upgrade now? [y/N] ");
    let mut answer = String::new();
    let read = io::stdin().read_line(&mut answer);
    read.context("cannot read the answer")?;
    let is_yes = matches!(answer.trim().to_lowercase().as_str(), "y" | "yes");
    ensure!(is_yes, "nothing was upgraded");
    Ok(())
}

/// The oldest release among the nodes and the member that answers. `None` if one of them is unknown.
async fn oldest_release(api: &Client, objects: &mut Objects) -> Option<Version> {
    let member = api.get("/version").await.ok()?;
    // The first read only asks for the list.
    objects.list::<Node>();
    objects.fetch_missing(api).await;
    let (nodes, failure) = objects.track(Objects::list::<Node>);
    let agents = nodes.iter();
    let agents = agents.map(|node| &node["status"]["nodeInfo"]["kubeletVersion"]);
    // A Node that a user has written has no agent yet.
    let agents = agents.filter_map(|text| Version::of_program(text.as_str()?).ok());
    let member = Version::of_program(member["gitVersion"].as_str()?).ok()?;
    failure.is_none().then(|| agents.fold(member, Version::min))
}

/// Whether an upgrade from `running` to `target` brings the changes of `release`.
fn is_crossed(release: Version, running: Option<Version>, target: Version) -> bool {
    running.is_none_or(|running| running < release) && release <= target
}

/// `None` if the change concerns no object.
fn evaluate(change: &Change, objects: &Objects) -> Option<Finding> {
    let (mut concerned, failure) = objects.track(change.find);
    // An object that could not be read would pass for a missing one.
    if failure.is_some() {
        concerned.clear();
    }
    concerned.sort();
    concerned.dedup();
    (failure.is_some() || !concerned.is_empty()).then_some(Finding {
        release: change.release,
        name: change.name,
        effect: change.effect,
        remedy: change.remedy,
        objects: concerned,
        not_checked: failure,
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn change_applies_until_every_machine_has_its_release() {
        for (running, target, expected) in [
            ("0.3.0", "0.4.0", true),
            ("0.3.2", "0.4.1", true),
            ("unknown", "0.4.0", true),
            ("0.3.0", "0.3.1", false),
            ("0.4.0", "0.4.0", false),
            ("0.4.0", "0.5.0", false),
        ] {
            let found = is_crossed(V0_4_0, running.parse().ok(), target.parse().unwrap());
            assert_eq!(found, expected, "{running} to {target}");
        }
    }

    #[test]
    fn change_has_its_own_name_and_spares_an_empty_cluster() {
        let mut names = BTreeSet::new();
        for change in TOPICS.iter().copied().flatten() {
            assert!(names.insert(change.name), "{}", change.name);
            assert!(change.effect.ends_with('.') && change.remedy.ends_with('.'));
            testing::check(change.find, &[], &[]);
        }
    }
}
