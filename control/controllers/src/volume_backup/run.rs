//! The life of a run after it has left the queue.

use std::collections::BTreeMap;

use fairlead_api::{
    storage,
    volume_backup::{
        BackupOperation, BackupPhase, DEFAULT_CHECK_PERCENT, DEFAULT_TIMEOUT_SECONDS,
        VolumeBackupRun, VolumeBackupRunStatus, mover::Work,
    },
};
use fairlead_objects::{Object, annotation, pod_state};
use fairlead_writer::EventType;
use jiff::Timestamp;
use k8s_openapi::{api::core::v1::PersistentVolumeClaim, apimachinery::pkg::apis::meta::v1::Time};

use super::{
    backup,
    mover::{self, Mover},
    parts::Parts,
    plan::{Plan, Write, cut},
    queue::is_question,
    readiness, restore,
};
use crate::{
    storage::PROVISIONED_BY,
    workload::{after, created},
};

/// A run fails if its mover has not started after this time.
const START_SECONDS_MAX: i64 = 30 * 60;
/// How long a question may take, and how long its response is kept.
const QUESTION_SECONDS: i64 = 10 * 60;
/// How many ended runs of one VolumeBackup, claim and operation are kept.
const HISTORY: usize = 3;
/// How long they are kept if the claim is gone.
const UNCLAIMED_SECONDS: i64 = 24 * 3600;
/// The length of restic's ids. A node reports them, and one object holds those of all claims.
const ID_CHARS_MAX: usize = 64;

/// Takes the next step of a run that has begun.
pub(super) fn advance(plan: &mut Plan<'_>, run: &VolumeBackupRun) {
    let parts = Parts::of(run, plan.cache);
    if run.has_ended() || run.is_terminating() {
        clean_up(plan, run, parts);
    } else if run.status.phase == Some(BackupPhase::Running) {
        let mut status = run.status.clone();
        let result = step(plan, run, parts, &mut status);
        plan.conclude(run, status, result);
    }
}

/// Deletes old runs. Their results must be in the VolumeBackups' statuses. `runs` are sorted by age.
pub(super) fn expire(plan: &mut Plan<'_>, runs: &[&VolumeBackupRun]) {
    let mut counts = BTreeMap::<_, usize>::new();
    for &run in runs.iter().rev() {
        let Some(end) = &run.status.end_time else {
            continue;
        };
        let spec = &run.spec;
        let group = (
            &spec.volume_backup_name,
            &spec.claim_name,
            spec.operation as u8,
        );
        let count = counts.entry(group).or_default();
        *count += 1;
        let is_old = if is_question(run) {
            plan.is_due(after(end.0, QUESTION_SECONDS))
        } else if plan.claim(&spec.claim_name).is_err() {
            *count > HISTORY || plan.is_due(after(end.0, UNCLAIMED_SECONDS))
        } else {
            *count > HISTORY
        };
        if is_old && Parts::of(run, plan.cache).claim.is_none() {
            plan.delete(Some(run));
        }
    }
}

fn step(
    plan: &mut Plan<'_>,
    run: &VolumeBackupRun,
    parts: Parts<'_>,
    status: &mut VolumeBackupRunStatus,
) -> Result<(), String> {
    let is_restore = run.spec.operation == BackupOperation::Restore;
    if is_restore && !status.backup.is_empty() {
        return restore::hand_over(plan, run, parts, status);
    }
    if is_restore {
        restore::check(plan, run, parts)?;
    }
    backup::release(plan, run, parts);
    readiness::follow(plan, run, parts);
    let Some(pod) = parts.mover else {
        if !status.pod_name.is_empty() {
            return Err(mover::DELETED.to_owned());
        }
        check_time(plan, run, parts, status, false)?;
        return prepare(plan, run, parts, status);
    };
    status.pod_name = pod.object_name().name;
    let Some(outcome) = mover::outcome(pod)? else {
        let has_started = pod_state::phase(pod) != "Pending";
        status.message = if has_started {
            String::new()
        } else {
            mover::wait_of(pod)
        };
        return check_time(plan, run, parts, status, has_started);
    };
    if outcome.backup.is_empty() && (is_restore || run.spec.operation == BackupOperation::Backup) {
        return Err("its pod has ended without the id of a backup: try again".to_owned());
    }
    let Some(of_hook) = backup::release_warning(parts) else {
        status.message = "waiting for the command that follows the snapshot".to_owned();
        return check_time(plan, run, parts, status, true);
    };
    if !of_hook.is_empty() {
        plan.tell(
            &run.spec.claim_name,
            EventType::Warning,
            "BackupHookFailed",
            &of_hook,
        );
    }
    let mut warnings = vec![of_hook, outcome.warning];
    warnings.extend(backup::dump_warning(parts));
    warnings.retain(|it| !it.is_empty());
    (status.message, status.backup) = (warnings.join("; "), cut(&outcome.backup, ID_CHARS_MAX));
    (status.bytes, status.added_bytes) = (outcome.bytes, outcome.added_bytes);
    // A node's time in the future would hide all later backups, and that they are missing. A negative year is stored
    // in a form that nobody can decode.
    let credible = |time: Time| Time(time.0.max(Timestamp::UNIX_EPOCH).min(plan.now));
    status.backup_time = outcome.backup_time.map(credible);
    if !is_restore {
        status.phase = Some(BackupPhase::Succeeded);
    }
    Ok(())
}

/// Creates the next part. It leaves the message alone then, because a refusal of that part is shown there.
fn prepare(
    plan: &mut Plan<'_>,
    run: &VolumeBackupRun,
    parts: Parts<'_>,
    status: &mut VolumeBackupRunStatus,
) -> Result<(), String> {
    let settings = plan.backup(&run.spec.volume_backup_name)?;
    let work = match run.spec.operation {
        BackupOperation::Backup => return backup::prepare(plan, run, settings, parts, status),
        BackupOperation::Restore => return restore::prepare(plan, run, settings, parts),
        BackupOperation::Check => Work::Check {
            percent: settings.spec.check_percent.unwrap_or(DEFAULT_CHECK_PERCENT),
        },
        BackupOperation::List => Work::List,
        BackupOperation::Browse => Work::Browse {
            backup: run.spec.backup.clone(),
            path: run.spec.path.clone(),
        },
    };
    Mover::new(work).create(plan, run, settings)
}

fn check_time(
    plan: &mut Plan<'_>,
    run: &VolumeBackupRun,
    parts: Parts<'_>,
    status: &VolumeBackupRunStatus,
    has_started: bool,
) -> Result<(), String> {
    let start = status.start_time.as_ref().map_or(plan.now, |time| time.0);
    let cause = match status.message.as_str() {
        "" => String::new(),
        message => format!(" ({message})"),
    };
    // The time of a dump that comes first is no wait.
    let dump = parts.dump.filter(|it| pod_state::phase(it) != "Pending");
    let waits_since = dump.map_or(Some(start), |it| {
        Some(mover::end_time(it)?.min(plan.now).max(start))
    });
    if !has_started && waits_since.is_some_and(|time| plan.is_due(after(time, START_SECONDS_MAX))) {
        let minutes = START_SECONDS_MAX / 60;
        return Err(format!(
            "it has not started within {minutes} minutes{cause}"
        ));
    }
    let (seconds, remedy) = match run.spec.operation {
        BackupOperation::Restore => return Ok(()),
        BackupOperation::List | BackupOperation::Browse => {
            (QUESTION_SECONDS, "check the destination")
        }
        BackupOperation::Backup | BackupOperation::Check => {
            let settings = plan.backup(&run.spec.volume_backup_name).ok();
            let given = settings.and_then(|it| it.spec.timeout_seconds);
            (
                i64::from(given.unwrap_or(DEFAULT_TIMEOUT_SECONDS)),
                "check the destination, or raise the VolumeBackup's spec.timeoutSeconds",
            )
        }
    };
    if plan.is_due(after(start, seconds)) {
        return Err(format!(
            "it has not ended within {seconds} s{cause}: {remedy}"
        ));
    }
    Ok(())
}

/// Pods hold claims, so they go at once. Only the response to a question stays, in its pod's log.
fn clean_up(plan: &mut Plan<'_>, run: &VolumeBackupRun, parts: Parts<'_>) {
    let is_response = is_question(run) && run.status.phase == Some(BackupPhase::Succeeded);
    plan.delete(parts.mover.filter(|_| !is_response));
    plan.delete(parts.dump);
    plan.delete(parts.hold);
    plan.delete(parts.snapshot);
    if let Some(claim) = parts.claim.filter(|claim| !claim.is_terminating()) {
        discard(plan, claim);
        restore::avoid_failed_nodes(plan, run, claim);
    }
}

/// Deletes a temporary claim. A volume that was provisioned for it goes too, even if its class retains volumes.
fn discard(plan: &mut Plan<'_>, claim: &PersistentVolumeClaim) {
    let retained = plan.cache.volume_of(claim).filter(|&volume| {
        storage::reclaim_policy(volume) != "Delete"
            && annotation(&**volume, PROVISIONED_BY).is_some()
            && created(&**volume) >= created(claim)
    });
    let Some(volume) = retained else {
        return plan.delete(Some(claim));
    };
    let mut volume = Box::new((**volume).clone());
    let spec = volume.spec.get_or_insert_default();
    spec.persistent_volume_reclaim_policy = Some("Delete".to_owned());
    plan.writes.push(Write::Volume(volume));
}
