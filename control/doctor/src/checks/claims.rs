//! Claims whose data would not outlive their machine.

use fairlead_api::{
    cron::{self, Schedule},
    doctor::Check,
    storage,
    volume_backup::{
        BACKUP, BackupOperation, BackupPhase, ClaimBackups, VolumeBackup, needs_backup,
        restore_source,
    },
};
use fairlead_objects::{Cache, Object};
use jiff::{SignedDuration, Timestamp, tz::TimeZone};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;

use crate::{
    facts::Facts,
    symptom::{Symptom, span, subject_of},
};

/// The time that a backup has to succeed, after the second time of its schedule.
const SLACK: SignedDuration = SignedDuration::from_hours(1);

type Results<'a> = (&'a VolumeBackup, &'a ClaimBackups);

pub(super) fn check(facts: &Facts, found: &mut Vec<Symptom>) {
    let objects = &facts.objects;
    let claims = objects.persistent_volume_claims.iter().map(|it| &**it);
    for claim in claims.filter(|claim| !claim.is_terminating()) {
        if storage::volume_name(claim).is_none() {
            found.extend(unrestored(claim, objects));
        } else if needs_backup(claim) && objects.volume_of(claim).is_some() {
            check_bound(claim, facts, found);
        }
    }
}

fn check_bound(claim: &PersistentVolumeClaim, facts: &Facts, found: &mut Vec<Symptom>) {
    let namespace = claim.namespace_name();
    let all = facts.objects.volume_backups.in_namespace(namespace);
    let mut backups = Vec::from_iter(all.map(|backup| &**backup));
    let is_destination = backups.iter().any(|backup| {
        let destination = backup.spec.destination.as_ref();
        let directory = destination.and_then(|it| it.directory.as_ref());
        directory.is_some_and(|it| claim.metadata.name.as_ref() == Some(&it.claim_name))
    });
    backups.retain(|backup| backup.selects(claim));
    if !is_destination && backups.iter().all(|backup| schedule(backup).is_none()) {
        let message = "No VolumeBackup with a schedule saves it.";
        let remedy = format!("Create one, or give the claim the annotation `{BACKUP}: \"false\"`.");
        let symptom = Symptom::new(
            Check::ClaimWithoutBackup,
            subject_of(claim),
            message,
            &remedy,
        );
        found.push(symptom.info_if(true));
    }
    let results: Vec<Results<'_>> = Vec::from_iter(backups.into_iter().filter_map(|backup| {
        let entry = backup
            .status
            .claims
            .iter()
            .find(|it| it.uid == claim.uid())?;
        Some((backup, entry))
    }));
    found.extend(failing(claim, &results));
    found.extend(results.iter().find_map(|&one| old(claim, one, facts.now)));
}

fn failing(claim: &PersistentVolumeClaim, results: &[Results<'_>]) -> Option<Symptom> {
    let entries = || results.iter().map(|(_, entry)| entry);
    let checks = entries().map(|it| ("check", &it.check_error));
    let backups = entries().map(|it| ("backup", &it.backup_error));
    let (work, error) = checks.chain(backups).find(|(_, error)| !error.is_empty())?;
    let name = claim.object_name();
    let message = format!("Its last {work} has reported: {error}");
    let remedy = format!(
        "Remove the cause, and run `netctl volume {work} {} -n {}`.",
        name.name, name.namespace
    );
    let symptom = Symptom::new(
        Check::ClaimBackupFailing,
        subject_of(claim),
        &message,
        &remedy,
    );
    Some(symptom.critical_if(work == "check"))
}

fn old(
    claim: &PersistentVolumeClaim,
    (backup, entry): Results<'_>,
    now: Timestamp,
) -> Option<Symptom> {
    let (schedule, zone) = schedule(backup)?;
    let last = entry.last_backup_time.as_ref();
    let from = last.or(entry.since.as_ref())?.0;
    let second = schedule.next(schedule.next(from, &zone)?, &zone)?;
    if now.duration_since(second) < SLACK {
        return None;
    }
    let (name, age) = (
        backup.object_name(),
        span(now.duration_since(from).as_secs()),
    );
    let message = match last {
        Some(_) => format!("Its last good backup by {} is {age} old.", name.name),
        None => format!("It has waited {age} for its first backup by {}.", name.name),
    };
    let remedy = format!(
        "`kubectl get volumebackupruns -o wide -n {}` shows what its runs wait for.",
        name.namespace
    );
    Some(Symptom::new(
        Check::ClaimBackupOld,
        subject_of(claim),
        &message,
        &remedy,
    ))
}

fn unrestored(claim: &PersistentVolumeClaim, objects: &Cache) -> Option<Symptom> {
    let source = restore_source(claim)?;
    let runs = &objects.volume_backup_runs;
    let last = runs
        .controlled_by(claim.namespace_name(), claim.uid())
        .filter(|run| run.spec.operation == BackupOperation::Restore && run.has_ended())
        .max_by_key(|run| run.status.end_time.clone())
        .filter(|run| run.status.phase == Some(BackupPhase::Failed))?;
    let message = format!(
        "Its restore from {} has failed: {}",
        source.name, last.status.message
    );
    let remedy = "Remove the cause. The restore is tried again within 5 minutes.";
    Some(Symptom::new(
        Check::ClaimBackupFailing,
        subject_of(claim),
        &message,
        remedy,
    ))
}

/// `None` if there is none, or if it is suspended.
fn schedule(backup: &VolumeBackup) -> Option<(Schedule, TimeZone)> {
    let spec = &backup.spec;
    let schedule = Schedule::parse(&spec.schedule)
        .ok()
        .filter(|_| !spec.suspend)?;
    let zone = match spec.time_zone.as_str() {
        "" => TimeZone::UTC,
        name => cron::time_zone(name)?,
    };
    Some((schedule, zone))
}

#[cfg(test)]
mod tests {
    use control_fixtures::{
        ago, now, patched,
        storage::{bound, claim, put, spec, taken, volume},
    };
    use serde_json::{Value, json};

    use super::*;

    fn findings(objects: Cache) -> String {
        let facts = Facts {
            now: now(),
            objects,
            ..Facts::default()
        };
        let mut found = Vec::new();
        check(&facts, &mut found);
        Vec::from_iter(
            found
                .iter()
                .map(|it| format!("{:?} {}", it.severity, it.check)),
        )
        .join(", ")
    }

    #[test]
    fn bound_claim_needs_a_recent_and_sound_backup() {
        let results = |members: Value| {
            let entry = json!({"name": "data", "uid": "c1", "since": ago(86_400), "lastBackupTime": ago(2 * 3600)});
            json!({"status": {"claims": [patched::<Value>(entry, &[members])]}})
        };
        let directory = json!({"destination": {"directory": {"claimName": "data"}}});
        #[rustfmt::skip]
        let cases = [
            (results(json!({})), ""),
            (spec(json!({"suspend": true})), "Info ClaimWithoutBackup"),
            (spec(json!({"schedule": null})), "Info ClaimWithoutBackup"),
            (spec(directory), ""),
            (results(json!({"lastBackupTime": ago(3 * 3600)})), "Warning ClaimBackupOld"),
            (results(json!({"lastBackupTime": null})), "Warning ClaimBackupOld"),
            (results(json!({"backupError": "a"})), "Warning ClaimBackupFailing"),
            (results(json!({"backupError": "a", "checkError": "b"})), "Critical ClaimBackupFailing"),
        ];
        for (change, expected) in cases {
            let mut objects = Cache::default();
            put(&mut objects.persistent_volume_claims, claim(&[bound()]));
            put(&mut objects.persistent_volumes, volume("v", &[taken()]));
            let backup = json!({"metadata": {"namespace": "shop", "name": "all"}, "spec": {"schedule": "@hourly"}});
            put(&mut objects.volume_backups, patched(backup, &[change]));
            assert_eq!(findings(objects), expected);
        }
    }

    #[test]
    fn failed_restore_is_reported_while_its_claim_waits() {
        let source = json!({"apiGroup": "net.fairlead.io", "kind": "VolumeBackup", "name": "all"});
        let owner = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "name": "data", "uid": "c1", "controller": true});
        for (phase, expected) in [("Running", ""), ("Failed", "Warning ClaimBackupFailing")] {
            let mut objects = Cache::default();
            let waiting = claim(&[spec(json!({"dataSourceRef": source}))]);
            put(&mut objects.persistent_volume_claims, waiting);
            let run = json!({
                "metadata": {"namespace": "shop", "name": "a", "ownerReferences": [owner]},
                "spec": {"operation": "Restore"}, "status": {"phase": phase},
            });
            put(&mut objects.volume_backup_runs, patched(run, &[]));
            assert_eq!(findings(objects), expected);
        }
    }
}
