//! Follows symptoms from round to round, and decides which have become findings.

use std::{cell::Cell, collections::HashMap};

use fairlead_api::doctor::Check;
use fairlead_store::Pauses;
use fairlead_views::doctor::{Finding, OTHERS, Severity, Subject};
use jiff::Timestamp;

use crate::{
    checks::linger,
    fold::{self, Seen},
    report::Report,
    symptom::Symptom,
};

#[derive(Default)]
pub(crate) struct Ledger {
    entries: HashMap<(Check, Subject), Entry>,
    /// The checks with more findings than the last leader has listed, and when this leader took over.
    overflowed: HashMap<Check, Timestamp>,
    pauses: Pauses,
}

struct Entry {
    symptom: Symptom,
    since: Timestamp,
    last_seen: Timestamp,
    is_finding: bool,
    last_folded: Cell<Option<Timestamp>>,
}

impl Ledger {
    /// Continues with the findings of the last leader.
    pub(crate) fn inherit(findings: Vec<Finding>, now: Timestamp) -> Self {
        let named = |name: &str| Check::ALL.iter().copied().find(|one| one.name() == name);
        let mut ledger = Self::default();
        for finding in findings {
            let (Some(check), Ok(since)) = (named(&finding.check), finding.since.parse()) else {
                continue;
            };
            if finding.subject.kind == OTHERS {
                ledger.overflowed.insert(check, now);
                continue;
            }
            let symptom = |check, subject: &Subject| Symptom {
                severity: finding.severity,
                ..Symptom::new(check, subject.clone(), &finding.message, &finding.remedy).at_once()
            };
            // One of them may be what has made the cause a finding.
            let folded = finding.affects.iter().filter_map(|it| {
                Some(
                    symptom(named(&it.check)?, &it.subject).follows(check, finding.subject.clone()),
                )
            });
            for symptom in folded.chain([symptom(check, &finding.subject)]) {
                let key = (symptom.check, symptom.subject.clone());
                let entry = Entry {
                    since,
                    last_seen: now,
                    is_finding: true,
                    last_folded: Cell::new(None),
                    symptom,
                };
                ledger.entries.insert(key, entry);
            }
        }
        ledger
    }

    /// Lets no grace run in the member's pauses: nothing could recover or be reported then.
    pub(crate) fn without(mut self, pauses: &Pauses) -> Self {
        self.pauses = pauses.clone();
        self
    }

    /// False while findings that the last leader did not list may only lack their machines' facts.
    pub(crate) fn is_complete(&self) -> bool {
        self.overflowed.is_empty()
    }

    /// Takes the symptoms of one round.
    pub(crate) fn advance(&mut self, symptoms: Vec<Symptom>, now: Timestamp) -> Report {
        let mut before = std::mem::take(&mut self.entries);
        self.entries.reserve(symptoms.len());
        for mut symptom in symptoms {
            // It may have been a finding already, and a second grace would make it look resolved.
            if symptom.began.is_none() && self.overflowed.contains_key(&symptom.check) {
                symptom = symptom.at_once();
            }
            let key = (symptom.check, symptom.subject.clone());
            // A harmless symptom that turns into a fault begins anew, with the whole grace.
            let earlier = before.remove(&key).filter(|earlier| {
                earlier.symptom.severity > Severity::Info || symptom.severity == Severity::Info
            });
            self.entries.insert(
                key,
                Entry::new(symptom, earlier.as_ref(), now, &self.pauses),
            );
        }
        let age = |time: Timestamp| now.duration_since(self.pauses.postpone(time)).abs();
        let stays = |entry: &Entry| age(entry.last_seen) < linger(entry.symptom.check);
        self.overflowed
            .retain(|check, start| age(*start) < linger(*check));
        self.entries
            .extend(before.into_iter().filter(|(_, entry)| stays(entry)));
        let seen = self.entries.values().map(|entry| Seen {
            symptom: &entry.symptom,
            since: entry.since,
            is_finding: entry.is_finding,
            last_folded: &entry.last_folded,
        });
        fold::report(seen.collect(), now)
    }
}

impl Entry {
    fn new(symptom: Symptom, earlier: Option<&Self>, now: Timestamp, pauses: &Pauses) -> Self {
        let found = earlier.filter(|earlier| earlier.is_finding);
        // A symptom's own start decides. A row of pods that each start slowly is then never one long fault.
        let start = symptom.began.or(earlier.map(|earlier| earlier.since));
        let start = start.unwrap_or(now).min(now);
        let stays_found = found.is_some() && symptom.began.is_none();
        let is_finding =
            stays_found || now.duration_since(pauses.postpone(start).min(now)) >= symptom.grace;
        Self {
            since: found
                .filter(|_| is_finding)
                .map_or(start, |found| found.since),
            last_seen: now,
            is_finding,
            last_folded: Cell::new(earlier.and_then(|earlier| earlier.last_folded.get())),
            symptom,
        }
    }
}

#[cfg(test)]
mod tests {
    use control_fixtures::ago;
    use jiff::SignedDuration;

    use super::*;

    fn symptom(check: Check) -> Symptom {
        Symptom::new(check, Subject::new("Node", "", "n1"), "Bad.", "Fix it.")
    }

    /// Runs a round `seconds` ago, and returns the starts of its findings.
    fn round(ledger: &mut Ledger, seconds: i64, symptoms: &[Symptom]) -> Vec<Timestamp> {
        let findings = ledger.advance(symptoms.to_vec(), ago(seconds)).findings();
        findings
            .iter()
            .map(|one| one.since.parse().unwrap())
            .collect()
    }

    #[test]
    fn symptom_is_a_finding_only_after_an_unbroken_grace() {
        let (mut ledger, down) = (Ledger::default(), [symptom(Check::MemberDown)]);
        assert!(round(&mut ledger, 200, &down).is_empty());
        assert!(round(&mut ledger, 150, &[]).is_empty());
        assert!(round(&mut ledger, 100, &down).is_empty());
        let passing = ledger.advance(down.to_vec(), ago(90)).respond(None);
        assert_eq!(passing[0].severity, Severity::Info);
        assert_eq!(round(&mut ledger, 40, &down), [ago(100)]);
        assert!(round(&mut ledger, 30, &[]).is_empty());
    }

    #[test]
    fn pause_of_the_member_is_no_part_of_a_grace() {
        let mut ledger = Ledger::default().without(&Pauses::between(ago(990), ago(100)));
        let down = [symptom(Check::MemberDown)];
        assert!(round(&mut ledger, 1000, &down).is_empty());
        assert!(round(&mut ledger, 100, &down).is_empty());
        assert_eq!(round(&mut ledger, 40, &down), [ago(1000)]);
    }

    #[test]
    fn row_of_slow_pods_is_no_finding() {
        let mut ledger = Ledger::default();
        for seconds in (0..3000).rev().step_by(10) {
            let slow = symptom(Check::PodStuck).began(Some(ago(seconds + 60)));
            assert!(round(&mut ledger, seconds, &[slow]).is_empty());
        }
    }

    #[test]
    fn harmless_symptom_that_worsens_gets_its_grace() {
        let (mut ledger, empty) = (Ledger::default(), symptom(Check::ServiceWithoutPods));
        let resting = [empty.clone().info_if(true)];
        round(&mut ledger, 900, &resting);
        assert_eq!(round(&mut ledger, 20, &resting), [ago(900)]);
        assert!(round(&mut ledger, 10, &[empty]).is_empty());
    }

    #[test]
    fn new_leader_keeps_the_findings_that_the_record_only_counts() {
        let many = Vec::from_iter((0..30).map(|index| Symptom {
            subject: Subject::new("Node", "", &index.to_string()),
            ..symptom(Check::PacketsDropped)
        }));
        let mut old = Ledger::default();
        round(&mut old, 900, &many);
        let mut new = Ledger::inherit(old.advance(many.clone(), ago(200)).findings(), ago(100));
        round(&mut new, 100, &[]);
        assert!(!new.is_complete());
        assert_eq!(new.advance(many.clone(), ago(40)).all().len(), 30);
        assert!(new.is_complete());
        let more = [many, vec![symptom(Check::PacketsDropped)]].concat();
        assert_eq!(new.advance(more, ago(30)).all().len(), 30);
    }

    #[test]
    fn consequence_outlives_a_leader_and_gets_time_to_heal_after_its_cause() {
        let cause = symptom(Check::PodStuck)
            .began(Some(ago(700)))
            .after(SignedDuration::MAX);
        let consequence = symptom(Check::ServiceWithoutPods).because_of([cause.subject.clone()]);
        let (mut old, both) = (Ledger::default(), [consequence, cause]);
        round(&mut old, 700, &both);
        let mut new = Ledger::inherit(old.advance(both.to_vec(), ago(200)).findings(), ago(100));
        assert_eq!(round(&mut new, 100, &both), [ago(700)]);
        assert!(round(&mut new, 90, &both[..1]).is_empty());
        assert_eq!(round(&mut new, 30, &both[..1]), [ago(700)]);
    }

    #[test]
    fn new_leader_keeps_since_and_waits_for_the_nodes_facts() {
        let (mut old, both) = (
            Ledger::default(),
            [Check::MemberDown, Check::PacketsDropped].map(symptom),
        );
        round(&mut old, 900, &both);
        let findings = old.advance(both.to_vec(), ago(200)).findings();
        let mut new = Ledger::inherit(findings, ago(100));
        assert_eq!(round(&mut new, 100, &both[..1]), [ago(900); 2]);
        assert_eq!(round(&mut new, 70, &both), [ago(900); 2]);
        assert_eq!(round(&mut new, 0, &both[..1]), [ago(900)]);
    }
}
