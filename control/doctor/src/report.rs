//! The outcome of one round, and the bounded lists that are made from it.

use std::{cmp::Reverse, collections::BTreeMap};

use fairlead_api::{doctor::Check, shares::sort_in_turns};
use fairlead_metrics::{Page, Type};
use fairlead_views::doctor::{Finding, OTHERS, PER_CHECK_MAX, Severity};

use crate::mutes::Mutes;

/// Both lists have the most urgent first, and then the oldest.
#[derive(Debug)]
pub(crate) struct Report {
    findings: Vec<Finding>,
    /// The symptoms that are still within their grace.
    passing: Vec<Finding>,
    /// Symptoms that were folded into a finding which the users of their namespace cannot see.
    local: Vec<Finding>,
}

impl Report {
    pub(crate) fn new(mut findings: Vec<Finding>, mut passing: Vec<Finding>) -> Self {
        sort(&mut findings);
        sort(&mut passing);
        Self {
            findings,
            passing,
            local: Vec::new(),
        }
    }

    pub(crate) fn with_local(self, mut local: Vec<Finding>) -> Self {
        sort(&mut local);
        Self { local, ..self }
    }

    pub(crate) fn muted(mut self, mutes: &Mutes) -> Self {
        if mutes.is_empty() {
            return self;
        }
        for list in [&mut self.findings, &mut self.passing, &mut self.local] {
            list.iter_mut().for_each(|finding| mutes.apply(finding));
            sort(list);
        }
        self
    }

    /// Every finding.
    pub(crate) fn all(&self) -> &[Finding] {
        &self.findings
    }

    /// The cluster's findings, bounded.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        bounded(self.findings.iter())
    }

    /// The findings and the passing symptoms of a namespace, or of the cluster.
    pub(crate) fn respond(&self, namespace: Option<&str>) -> Vec<Finding> {
        let all = self.findings.iter().chain(&self.passing);
        let Some(own) = namespace else {
            return bounded(all);
        };
        let all = all.chain(&self.local);
        let listed = bounded(all.filter(|one| one.subject.home() == own));
        Vec::from_iter(listed.iter().map(|one| one.seen_from(|it| it == own)))
    }

    pub(crate) fn write_metrics(&self, page: &mut Page) {
        let mut counts: BTreeMap<_, u64> = BTreeMap::new();
        for finding in &self.findings {
            *counts
                .entry((finding.check.as_str(), finding.severity))
                .or_default() += 1;
        }
        let help = "The doctor's findings. Only the leader has this metric.";
        let mut family = page.family("fairlead_doctor_findings", Type::Gauge, help);
        for check in Check::ALL {
            for severity in Severity::ALL {
                let count = counts.get(&(check.name(), *severity)).copied();
                let labels = [("check", check.name()), ("severity", severity.name())];
                family.sample(&labels, count.unwrap_or(0));
            }
        }
    }
}

/// The namespaces and the cluster take turns at a check's slots. Harmless findings get those that remain.
fn bounded<'a>(sorted: impl Iterator<Item = &'a Finding>) -> Vec<Finding> {
    let mut by_check: BTreeMap<&str, Vec<&Finding>> = BTreeMap::new();
    for finding in sorted {
        by_check.entry(&finding.check).or_default().push(finding);
    }
    let mut listed = Vec::new();
    for mut all in by_check.into_values() {
        sort_in_turns(&mut all, |&one| (one.subject.namespace.as_str(), 1));
        all.sort_by_key(|one| !one.needs_person());
        listed.extend(all.iter().take(PER_CHECK_MAX).map(|one| (*one).clone()));
        let rest = all.iter().skip(PER_CHECK_MAX);
        let next = rest.min_by_key(|one| Reverse(one.severity));
        listed.extend(next.map(|next| next.counting(all.len() - PER_CHECK_MAX)));
    }
    sort(&mut listed);
    listed
}

fn sort(findings: &mut [Finding]) {
    fn rank(one: &Finding) -> impl Ord + '_ {
        let is_rest = one.subject.kind == OTHERS;
        (
            Reverse(one.severity),
            is_rest,
            &one.since,
            &one.check,
            &one.subject,
        )
    }
    findings.sort_by(|one, other| rank(one).cmp(&rank(other)));
}

#[cfg(test)]
mod tests {
    use fairlead_views::doctor::Subject;

    use super::*;

    fn finding(namespace: &str, index: usize, severity: Severity) -> Finding {
        Finding {
            check: Check::CrashLoop.name().to_owned(),
            severity,
            subject: Subject::new("Pod", namespace, &index.to_string()),
            since: "2026-01-01T00:00:00Z".to_owned(),
            ..Finding::default()
        }
    }

    #[test]
    fn critical_flood_leaves_slots_to_the_others() {
        let mut all = Vec::from_iter((0..30).map(|index| finding("a", index, Severity::Critical)));
        let others = ["", "b"].map(|namespace| finding(namespace, 0, Severity::Warning));
        all.extend(others.clone());
        let listed = Report::new(all, Vec::new()).findings();
        assert_eq!(listed[18].message, "At least 12 more have this finding.");
        assert_eq!(listed[19..], others);
    }

    #[test]
    fn response_for_a_namespace_includes_the_namespace_itself() {
        let about = |namespace: &str| Finding {
            subject: Subject::new("Namespace", namespace, "bank"),
            ..finding("", 0, Severity::Warning)
        };
        // A pod in `shop` can name any owner.
        let report = Report::new(vec![about(""), about("shop")], Vec::new());
        assert_eq!(report.respond(Some("bank")), [about("")]);
        assert_eq!(report.respond(Some("shop")), [about("shop")]);
    }

    #[test]
    fn flood_is_bounded_and_hides_no_namespace_and_nothing_worse() {
        let mut all = Vec::from_iter((0..500).map(|index| finding("a", index, Severity::Warning)));
        all.extend([
            finding("b", 0, Severity::Warning),
            finding("c", 0, Severity::Critical),
        ]);
        let report = Report::new(all, Vec::new());
        let listed = report.findings();
        assert_eq!(listed.len(), PER_CHECK_MAX + 1);
        assert_eq!(listed[0].subject.namespace, "c");
        assert_eq!(
            listed[PER_CHECK_MAX].message,
            "At least 482 more have this finding."
        );
        assert_eq!(
            report.respond(Some("b")),
            [finding("b", 0, Severity::Warning)]
        );
        let mut page = Page::default();
        report.write_metrics(&mut page);
        let counted = "fairlead_doctor_findings{check=\"CrashLoop\",severity=\"warning\"} 501\n";
        assert!(page.finish().contains(counted));
    }
}
