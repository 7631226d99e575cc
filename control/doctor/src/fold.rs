//! Makes one finding of one cause: a symptom that another one explains is only listed among the things it affects.

use std::{
    cell::Cell,
    collections::{HashMap, HashSet},
};

use fairlead_views::doctor::{Affected, Change, Finding, Severity, Subject};
use jiff::{SignedDuration, Timestamp};

use crate::{report::Report, symptom::Symptom};

/// A node has at most a few hundred pods, and their workloads and Services fit.
const AFFECTS_MAX: usize = 200;
const PODS_MAX: usize = 10;
/// A longer chain of causes is a circle.
const CHAIN_MAX: usize = 16;
/// A consequence gets this long to end after its cause has, as when the fixed pods start.
const HEALING: SignedDuration = SignedDuration::from_mins(1);
/// An earlier change is not mentioned.
const JUST_BEFORE: SignedDuration = SignedDuration::from_hours(1);

/// A symptom, and what the ledger knows of it.
pub(crate) struct Seen<'a> {
    pub(crate) symptom: &'a Symptom,
    pub(crate) since: Timestamp,
    /// It has outlasted its grace.
    pub(crate) is_finding: bool,
    /// When another one last explained it.
    pub(crate) last_folded: &'a Cell<Option<Timestamp>>,
}

pub(crate) fn report(mut all: Vec<Seen<'_>>, now: Timestamp) -> Report {
    // Of two causes the same one must win in each round.
    all.sort_by_key(|one| (one.since, &one.symptom.subject, one.symptom.check.name()));
    let causes = causes(&all);
    for (seen, cause) in all.iter_mut().zip(&causes) {
        let is_healing = |then: Timestamp| now.duration_since(then).abs() < HEALING;
        match cause {
            Some(_) => seen.last_folded.set(Some(now)),
            None => seen.is_finding &= !seen.last_folded.get().is_some_and(is_healing),
        }
    }
    let mut followers = vec![Vec::new(); all.len()];
    let mut heads = Vec::new();
    for (index, seen) in all.iter().enumerate() {
        let chain = std::iter::successors(causes[index], |&at| causes[at]);
        let mut chain = Vec::from_iter(chain.take(CHAIN_MAX));
        if chain.len() == CHAIN_MAX {
            chain.clear();
        }
        for &cause in &chain {
            followers[cause].push(seen);
        }
        let home = seen.symptom.subject.home();
        match chain.first() {
            None => heads.push((index, false)),
            Some(&cause) if all[cause].symptom.subject.home() != home => heads.push((index, true)),
            Some(_) => {}
        }
    }
    let (mut findings, mut passing, mut local) = (Vec::new(), Vec::new(), Vec::new());
    for (index, is_local) in heads {
        let (finding, is_finding) = finding(&all[index], &followers[index]);
        match (is_local, is_finding) {
            (true, _) => local.push(finding),
            (false, true) => findings.push(finding),
            (false, false) => passing.push(finding),
        }
    }
    Report::new(findings, passing).with_local(local)
}

/// For each symptom, the index of the one that explains it.
fn causes(all: &[Seen<'_>]) -> Vec<Option<usize>> {
    let subjects = all.iter().map(|it| 1 + it.symptom.affects.len()).sum();
    let mut about: HashMap<&Subject, Vec<usize>> = HashMap::with_capacity(subjects);
    let mut accusers = HashMap::new();
    for (index, Seen { symptom, .. }) in all.iter().enumerate() {
        if let Some(culprit) = &symptom.culprit {
            accusers.entry(culprit).or_insert(index);
        }
        for subject in std::iter::once(&symptom.subject).chain(&symptom.affects) {
            about.entry(subject).or_default().push(index);
        }
    }
    let cause_of = |(index, Seen { symptom, .. }): (usize, &Seen<'_>)| {
        let oldest = symptom.culprit.as_ref().map(|culprit| accusers[culprit]);
        let found = symptom.causes.iter().find_map(|(check, subject)| {
            about.get(subject)?.iter().copied().find(|&other| {
                let cause = all[other].symptom;
                let fits = match check {
                    Some(check) => *check == cause.check,
                    None => cause.severity > Severity::Info || symptom.severity == Severity::Info,
                };
                // A namespace's finding never stands for another namespace's, whose Notifiers would then get it.
                let home = cause.subject.home();
                other != index && fits && (home.is_empty() || home == symptom.subject.home())
            })
        });
        found.or(oldest.filter(|&oldest| oldest != index))
    };
    all.iter().enumerate().map(cause_of).collect()
}

/// The cause is as urgent as the worst of its consequences, so that folding delays no alert.
fn finding(cause: &Seen<'_>, followers: &[&Seen<'_>]) -> (Finding, bool) {
    let symptom = cause.symptom;
    let all = || std::iter::once(cause).chain(followers.iter().copied());
    let found = all().filter(|one| one.is_finding);
    let severity = found.map(|one| one.symptom.severity).max();
    let remedy = match severity {
        Some(_) => symptom.remedy.clone(),
        None if symptom.severity == Severity::Info => symptom.remedy.clone(),
        None => format!("This may pass by itself. {}", symptom.remedy),
    };
    let is_recent = |change: &&Change| {
        let at = change.at.parse::<Timestamp>();
        at.is_ok_and(|at| cause.since.duration_since(at) < JUST_BEFORE)
    };
    let finding = Finding {
        check: symptom.check.name().to_owned(),
        severity: severity.unwrap_or(Severity::Info),
        subject: symptom.subject.clone(),
        message: symptom.message.clone(),
        remedy,
        since: format!("{:.0}", cause.since),
        evidence: symptom.evidence.clone(),
        affects: affected(symptom, followers),
        changes: Vec::from_iter(symptom.changes.iter().filter(is_recent).cloned()),
        muted: None,
    };
    (finding, severity.is_some())
}

fn affected(cause: &Symptom, followers: &[&Seen<'_>]) -> Vec<Affected> {
    let followers = || followers.iter().map(|one| one.symptom);
    let folded = followers().map(|one| (&one.subject, one.check.name()));
    let named = std::iter::once(cause).chain(followers());
    let known = HashSet::<_>::from_iter(followers().map(|one| &one.subject));
    let named = named.flat_map(|one| &one.affects);
    let named = named.filter(|one| **one != cause.subject && !known.contains(one));
    let mut all = Vec::from_iter(folded.chain(named.map(|one| (one, ""))));
    all.sort_by_key(|&(subject, check)| (check.is_empty(), subject.kind == "Pod", subject, check));
    all.dedup();
    let mut pods = 0;
    all.retain(|(subject, check)| {
        let is_pod = check.is_empty() && subject.kind == "Pod";
        pods += usize::from(is_pod);
        !is_pod || pods <= PODS_MAX
    });
    // Notifiers select by namespace and check, so each such pair keeps an entry.
    let mut pairs = HashSet::new();
    let kept = all
        .into_iter()
        .enumerate()
        .filter(|&(index, (subject, check))| {
            (!check.is_empty() && pairs.insert((subject.home(), check))) || index < AFFECTS_MAX
        });
    Vec::from_iter(kept.map(|(_, (subject, check))| Affected {
        subject: subject.clone(),
        check: check.to_owned(),
    }))
}

#[cfg(test)]
mod tests {
    use fairlead_api::doctor::Check::{self, *};

    use super::*;

    fn subject(text: &str) -> Subject {
        let parts = Vec::from_iter(text.split('/'));
        Subject::new(parts[0], parts[1], parts[2])
    }

    fn symptom(check: Check, about: &str) -> Symptom {
        Symptom::new(check, subject(about), "Bad.", "Fix it.")
    }

    /// Only the symptoms without a grace count as findings.
    fn respond(symptoms: &[Symptom], namespace: Option<&str>) -> Vec<String> {
        let cells = vec![Cell::new(None); symptoms.len()];
        let seen = symptoms
            .iter()
            .zip(&cells)
            .map(|(symptom, last_folded)| Seen {
                last_folded,
                symptom,
                since: Timestamp::UNIX_EPOCH,
                is_finding: symptom.grace.is_zero(),
            });
        let response = report(seen.collect(), Timestamp::UNIX_EPOCH).respond(namespace);
        Vec::from_iter(response.iter().map(|one| {
            let affects = one.affects.iter();
            let affects = affects.map(|it| format!(" <{} {}>", it.subject.name, it.check));
            let affects = String::from_iter(affects);
            format!("{} {}{affects}", one.severity, one.check)
        }))
    }

    #[test]
    fn chain_of_consequences_is_one_finding_as_urgent_as_its_worst() {
        let symptoms = [
            symptom(ServiceWithoutPods, "Service/shop/front")
                .because_of([subject("Pod/shop/web-1")])
                .at_once(),
            symptom(PodStuck, "Deployment/shop/web")
                .affects(subject("Pod/shop/web-1"))
                .follows(ClaimPending, subject("PersistentVolumeClaim/shop/data")),
            symptom(ClaimPending, "PersistentVolumeClaim/shop/data"),
        ];
        let expected = "warning ClaimPending <web PodStuck> <front ServiceWithoutPods> <web-1 >";
        assert_eq!(respond(&symptoms, None), [expected]);
        assert_eq!(respond(&symptoms, Some("shop")), [expected]);
    }

    #[test]
    fn namespace_keeps_its_part_of_a_clusters_finding_and_learns_of_no_other() {
        let stuck = |about| {
            let symptom = symptom(RolloutStuck, about).at_once();
            symptom.follows(NodeNotReady, subject("Node//a"))
        };
        let symptoms = [
            symptom(ClockSkewed, "Node//a"),
            symptom(NodeNotReady, "Node//a"),
            stuck("Deployment/shop/web").affects(subject("Ingress/bank/secret")),
            stuck("Deployment/bank/api"),
        ];
        assert_eq!(
            respond(&symptoms, None),
            [
                "warning NodeNotReady <api RolloutStuck> <web RolloutStuck> <secret >",
                "info ClockSkewed"
            ]
        );
        assert_eq!(respond(&symptoms, Some("shop")), ["warning RolloutStuck"]);
    }

    #[test]
    fn circles_other_namespaces_and_harmless_symptoms_explain_nothing() {
        let (one, other) = ("Service/shop/a", "Service/shop/b");
        let follower = |about, cause| symptom(PodStuck, about).because_of([subject(cause)]);
        for symptoms in [
            [follower(one, other), follower(other, one)],
            [follower("Pod/bank/a", one), symptom(CrashLoop, one)],
            [follower(other, one), symptom(CrashLoop, one).info_if(true)],
        ] {
            assert_eq!(respond(&symptoms, None).len(), 2);
        }
    }
}
