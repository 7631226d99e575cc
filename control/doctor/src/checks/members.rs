//! The quorum, the members' lag, the store's size, and backups.

use fairlead_api::doctor::Check;
use fairlead_store::Reply;
use fairlead_views::doctor::Subject;

use crate::{
    facts::{Facts, MemberFacts},
    symptom::{Symptom, percent, span},
};

/// Members answer at slightly different moments, so a busy cluster always shows some lag.
const LAG_ENTRIES_MAX: u64 = 1000;
/// The time that a backup and its upload may take beyond the interval.
const BACKUP_SLACK_S: i64 = 3600;

pub(super) fn check(facts: &Facts, found: &mut Vec<Symptom>) {
    quorum(&facts.members, found);
    found.extend(store(facts));
    backups(facts, found);
}

fn quorum(members: &[MemberFacts], found: &mut Vec<Symptom>) {
    let applied = |member: &MemberFacts| match &member.reply {
        Reply::Described(description) => Some(description.applied),
        Reply::Silent => None,
    };
    let newest = members.iter().filter_map(applied).max().unwrap_or(0);
    let voters = || members.iter().filter(|member| member.is_voter);
    let all = voters().count();
    let serving = voters().filter(|voter| voter.reply.is_serving()).count();
    for member in members {
        let name = &member.name;
        let lag = applied(member).map_or(0, |own| newest - own);
        if !member.reply.is_serving() {
            let state = match &member.reply {
                Reply::Described(it) if it.is_stopping => "is stopping",
                Reply::Described(_) => "reaches no quorum",
                Reply::Silent => "does not answer the leader",
            };
            let is_at_risk = member.is_voter && serving <= all / 2 + 1;
            let risk = match is_at_risk {
                true => " One more failure stops the API.",
                false => "",
            };
            let message = format!("It {state}. {serving} of {all} voters serve.{risk}");
            let remedy = format!(
                "Read `journalctl -u fairlead-control` on {name}, and check its port 6445. If the machine is gone, replace the member."
            );
            let symptom = Symptom::new(Check::MemberDown, member.subject(), &message, &remedy);
            found.push(symptom.critical_if(is_at_risk));
        } else if lag > LAG_ENTRIES_MAX || !member.is_voter {
            let role = if member.is_voter { "voter" } else { "learner" };
            let message = format!("This {role} is {lag} log entries behind.");
            let remedy = format!("Check the disk, the load and the network of {name}.");
            let subject = member.subject();
            found.push(Symptom::new(
                Check::MemberBehind,
                subject,
                &message,
                &remedy,
            ));
        }
    }
    if all > 0 && all.is_multiple_of(2) {
        let message = format!("{all} voters survive no more failures than {}.", all - 1);
        let remedy = "Add a member, or remove one.";
        let symptom = Symptom::new(Check::EvenMembers, Subject::cluster(), &message, remedy);
        found.push(symptom.info_if(true));
    }
}

fn store(facts: &Facts) -> Option<Symptom> {
    let full = percent(facts.store_bytes, facts.quota_bytes).filter(|full| *full >= 75)?;
    let quota = facts.quota_bytes >> 20;
    let message = format!("The objects take {full} % of the store's quota of {quota} MiB.");
    let remedy = "Delete objects, or raise `store_quota_mb` on all members. The metric `apiserver_storage_objects` counts each kind.";
    let symptom = Symptom::new(Check::StoreFilling, Subject::cluster(), &message, remedy);
    Some(symptom.critical_if(full >= 95))
}

fn backups(facts: &Facts, found: &mut Vec<Symptom>) {
    for (subject, reading) in facts.member_readings() {
        let Some(backups) = &reading.vitals.backups else {
            continue;
        };
        // The member's own clock has dated its backup.
        let own_ms = reading.vitals.time_ms;
        let now_s = own_ms.map_or(facts.now.as_second(), |ms| ms / 1000);
        let age_s = (backups.written_s > 0).then(|| now_s.saturating_sub(backups.written_s));
        let due_s = BACKUP_SLACK_S.saturating_add_unsigned(backups.interval_s);
        let newest = match age_s {
            Some(age_s) => format!("Its newest backup is {} old.", span(age_s)),
            None => "It has no backup yet.".to_owned(),
        };
        let message = if !backups.error.is_empty() {
            format!("{newest} The last attempt failed: {}", backups.error)
        } else if age_s.is_some_and(|age_s| age_s > due_s) {
            newest
        } else {
            continue;
        };
        let remedy = "Check the member's `backup_dir`, and its bucket's settings. It tries again every 5 minutes.";
        found.push(Symptom::new(
            Check::BackupFailing,
            subject,
            &message,
            remedy,
        ));
    }
    let is_off = |member: &MemberFacts| {
        let reading = member.reading.as_ref();
        reading.is_some_and(|reading| reading.vitals.backups.is_none())
    };
    if !facts.members.is_empty() && facts.members.iter().all(is_off) {
        let message = "No member writes backups on a schedule.";
        let remedy =
            "Set `backup_interval`, unless you run `fairlead-control backup create` yourself.";
        found.push(
            Symptom::new(Check::BackupsOff, Subject::cluster(), message, remedy).info_if(true),
        );
    }
}
