//! Sends the same pods and objects to Fairlead and to Kubernetes, and compares the responses.
//!
//! The long suite runs Kubernetes. The short suite takes its responses from `expected.txt`. `differences.yaml` lists the
//! differences that are allowed. `docs/reference/differences-from-kubernetes.md` explains them, and the method. `moving`
//! tests the guide from one system to the other.

mod cases;
mod claims;
mod facts;
mod http;
mod images;
mod known;
mod moving;
mod objects;
mod pods;
mod recording;
mod responses;
mod system;

use std::collections::{BTreeMap, BTreeSet};
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use testbed::{by_suite, skip_without_root};

use crate::cases::{Case, Common, Subject};
use crate::facts::{Facts, Noise, covers, differences};
use crate::known::quoted;
use crate::system::Kind;

const RECORDING: &str = "expected.txt";
const COMBINATIONS: usize = 40;

#[test]
fn fairlead_answers_as_kubernetes_does() -> Result<()> {
    if skip_without_root() {
        return Ok(());
    }
    let is_long = by_suite(false, true);
    let common: Common = cases::read("cases/common.yaml")?;
    let seed = env::var("FAIRLEAD_SEED").unwrap_or_else(|_| "1".to_owned());
    let mut cases = cases::all(&common, by_suite(0, COMBINATIONS), &seed)?;
    cases.retain(|case| is_long || case.is_short);
    let short = cases.iter().filter(|case| case.is_short);
    let short = Vec::from_iter(short.map(|case| case.name.clone()));
    let chosen = env::var("FAIRLEAD_CASES").ok();
    if let Some(chosen) = &chosen {
        let is_it = |case: &Case, one: &str| one == case.name || covers(one, &case.name, "");
        cases.retain(|case| chosen.split(' ').any(|one| is_it(case, one)));
        ensure!(!cases.is_empty(), "FAIRLEAD_CASES names no case");
    }
    let mut recorded = recording::read(&fs::read_to_string(cases::path(RECORDING))?);
    let noise = Noise::new(&common.noise)?;
    let facts_of = |kind| -> Result<Vec<Result<Facts>>> {
        let responses = cases.iter().zip(responses::of(kind, &common, &cases)?);
        let steady = responses.map(|(case, response)| {
            let mut facts = noise.facts(&response?);
            facts.retain(|fact, _| !any_covers(&common.racing, case, fact));
            Ok(facts)
        });
        Ok(steady.collect())
    };
    let is_portable = |case: &Case, fact: &str| !any_covers(&common.of_the_machine, case, fact);
    let theirs = if is_long {
        facts_of(Kind::Kubernetes)?
    } else {
        let take = |case: &Case| recorded.remove(&case.name).context("not in expected.txt");
        cases.iter().map(take).collect()
    };
    if is_long && env::var_os("UPDATE_EXPECT").is_some() {
        for (case, facts) in cases.iter().zip(&theirs) {
            if let Ok(facts) = facts {
                let mut facts = facts.clone();
                facts.retain(|fact, _| is_portable(case, fact));
                recorded.insert(case.name.clone(), facts);
            }
        }
        let take = |name: &String| recorded.remove_entry(name);
        let mut kept = Vec::from_iter(short.iter().filter_map(take));
        kept.sort_by_key(|(name, _)| name != "plain");
        fs::write(cases::path(RECORDING), recording::write(&kept))?;
    }

    let listed = known::patterns()?;
    let (mut unused, mut problems) = (BTreeSet::from_iter(&listed), Vec::new());
    let mut unlisted = BTreeMap::<String, Vec<&str>>::new();
    for ((case, theirs), ours) in cases.iter().zip(theirs).zip(facts_of(Kind::Fairlead)?) {
        let (ours, theirs) = match ours.and_then(|ours| Ok((ours, theirs?))) {
            Ok(both) => both,
            Err(error) => {
                problems.push(format!("{}: {error:#}", case.name));
                continue;
            }
        };
        for (fact, [ours, theirs]) in differences(&ours, &theirs) {
            if !is_long && !is_portable(case, fact) {
                continue;
            }
            if is_long {
                unused.retain(|pattern| !covers(pattern, &case.name, fact));
            }
            if !any_covers(&listed, case, fact) {
                let difference = format!("{fact}\n  Fairlead:   {ours}\n  Kubernetes: {theirs}");
                unlisted.entry(difference).or_default().push(&case.name);
            }
        }
    }
    problems.extend(unlisted.iter().map(|(difference, cases)| {
        let some = cases[..cases.len().min(3)].join(", ");
        format!("{difference}\n  in {} cases: {some}", cases.len())
    }));
    if is_long && chosen.is_none() {
        // Another machine may not show these.
        unused.retain(|pattern| {
            let (case, fact) = pattern.split_once(' ').unwrap_or_default();
            !(common.of_the_machine.iter()).any(|one| covers(one, case, fact))
        });
        let stale = |pattern| format!("`{pattern}` is listed, but does not differ");
        problems.extend(unused.iter().map(stale));
    }
    let is_pod = |case: &&Case| matches!(case.subject, Subject::Pod(_));
    let pods = cases.iter().filter(is_pod).count();
    println!("compared {pods} pods and {} objects", cases.len() - pods);
    ensure!(
        problems.is_empty(),
        "fix these, or list them in differences.yaml and on its page (seed {seed}):\n{}",
        problems.join("\n")
    );
    Ok(())
}

/// Goes by the fields' names, so one case counts for all fields of that name.
#[test]
fn every_honoured_field_has_a_case() -> Result<()> {
    let common: Common = cases::read("cases/common.yaml")?;
    let cases = cases::all(&common, 0, "")?;
    let pods = cases.iter().filter_map(|case| match &case.subject {
        Subject::Pod(pod) => Some(pod),
        Subject::Object(_) => None,
    });
    let written = serde_json::to_string(&Vec::from_iter(pods.chain([&common.pod])))?;
    let page = fs::read_to_string(cases::path(
        "../../docs/reference/applications/pod-fields.md",
    ))?;
    let rows = page
        .lines()
        .filter_map(|row| row.split_once(" | honoured |"));
    let fields = rows.flat_map(|(cells, _)| quoted(cells.rsplit('|').next().unwrap_or_default()));
    let missing = fields.filter(|field| !written.contains(&format!("\"{field}\":")));
    let missing = BTreeSet::from_iter(missing);
    let excused = BTreeSet::from_iter(known::fields_without_a_case()?);
    ensure!(
        missing == excused,
        "docs/reference/differences-from-kubernetes.md must list just the fields without a case: {missing:?}"
    );
    Ok(())
}

fn any_covers(patterns: &[String], case: &Case, fact: &str) -> bool {
    patterns.iter().any(|one| covers(one, &case.name, fact))
}
