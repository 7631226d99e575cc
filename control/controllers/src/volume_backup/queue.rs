//! Which of a namespace's waiting runs may begin.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_api::volume_backup::{
    BackupOperation, BackupPhase, VolumeBackupRun, VolumeBackupRunStatus, is_owned_by_run,
    mover::Work,
};
use fairlead_objects::{Object, any_controller, pod_state};
use fairlead_writer::EventType;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{backup, mover, plan::Plan, readiness, restore};

/// How many runs of a namespace work at a time. As many more may answer questions. Temporary claims count towards no
/// quota, so this is their bound.
const RUNS_MAX: usize = 2;

/// What runs hold: while they run, and afterwards while their pods or claims exist.
#[derive(Default)]
struct Held {
    /// The uids of the runs that back up, check or restore.
    workers: BTreeSet<String>,
    /// Those of the runs that list or browse.
    questions: BTreeSet<String>,
    /// Each with its run's name.
    repositories: BTreeMap<String, String>,
    /// The claims that are being restored, each with its run's name.
    claims: BTreeMap<String, String>,
}

/// Starts the runs whose turn has come: restores first, then the oldest. `runs` are sorted by age.
pub(super) fn admit(plan: &mut Plan<'_>, runs: &[&VolumeBackupRun]) {
    let mut waiting = runs.to_vec();
    waiting.retain(|run| {
        run.status.phase.unwrap_or_default() == BackupPhase::Pending && !run.is_terminating()
    });
    if waiting.is_empty() {
        return;
    }
    waiting.sort_by_key(|run| run.spec.operation != BackupOperation::Restore);
    let mut held = Held::of(plan, runs);
    for run in waiting {
        let mut status = run.status.clone();
        let step = begin(plan, run, &mut status, &mut held);
        plan.conclude(run, status, step);
    }
}

/// Whether a run only answers a question.
pub(super) fn is_question(run: &VolumeBackupRun) -> bool {
    matches!(
        run.spec.operation,
        BackupOperation::List | BackupOperation::Browse
    )
}

fn begin(
    plan: &mut Plan<'_>,
    run: &VolumeBackupRun,
    status: &mut VolumeBackupRunStatus,
    held: &mut Held,
) -> Result<(), String> {
    let settings = plan.backup(&run.spec.volume_backup_name)?;
    let is_restore = run.spec.operation == BackupOperation::Restore;
    if is_restore {
        restore::unfilled_target(plan, run)?;
    }
    if let Some(why) = held
        .obstacle(run)
        .or_else(|| readiness::obstacle(plan, run))
    {
        (status.phase, status.message) = (Some(BackupPhase::Pending), why);
        return Ok(());
    }
    if run.spec.operation == BackupOperation::Backup {
        status.method = backup::method(plan, run, settings)?.to_owned();
    } else if is_restore {
        let message = format!(
            "restoring {} by the run {}",
            run.repository(),
            run.object_name().name
        );
        plan.tell(
            &run.spec.claim_name,
            EventType::Normal,
            "Restoring",
            &message,
        );
    }
    held.take(run);
    status.phase = Some(BackupPhase::Running);
    status.start_time = Some(Time(plan.now));
    status.message.clear();
    Ok(())
}

impl Held {
    fn of(plan: &Plan<'_>, runs: &[&VolumeBackupRun]) -> Self {
        let (cache, mut held) = (plan.cache, Self::default());
        let by_uid = BTreeMap::from_iter(runs.iter().map(|run| (run.uid(), *run)));
        for run in runs {
            if run.status.phase == Some(BackupPhase::Running) {
                held.take(run);
            }
        }
        let pods = cache.pods.in_namespace(plan.namespace);
        for pod in pods.filter(|pod| is_owned_by_run(&pod.metadata)) {
            let Some(owner) = any_controller(&**pod) else {
                continue;
            };
            // A response stays in the log of an ended pod.
            let has_ended = pod_state::has_ended(pod);
            match by_uid.get(owner.uid.as_str()) {
                Some(run) if is_question(run) && has_ended => {}
                Some(run) => held.take(run),
                None if has_ended => {}
                None => {
                    let Some(task) = mover::task_of(pod, cache) else {
                        continue;
                    };
                    if matches!(task.work, Work::List | Work::Browse { .. }) {
                        held.questions.insert(owner.uid.clone());
                    } else {
                        held.workers.insert(owner.uid.clone());
                        held.repositories
                            .insert(task.repository, owner.name.clone());
                    }
                }
            }
        }
        let claims = cache.persistent_volume_claims.in_namespace(plan.namespace);
        let claims = claims.filter(|claim| is_owned_by_run(&claim.metadata));
        for owner in claims.filter_map(|claim| any_controller(&**claim)) {
            held.workers.insert(owner.uid.clone());
            if let Some(run) = by_uid.get(owner.uid.as_str()) {
                held.take(run);
            }
        }
        held
    }

    fn take(&mut self, run: &VolumeBackupRun) {
        let (uid, name) = (run.uid().to_owned(), run.object_name().name);
        if is_question(run) {
            self.questions.insert(uid);
            return;
        }
        self.workers.insert(uid);
        if run.spec.operation == BackupOperation::Restore {
            self.claims
                .insert(run.spec.claim_name.clone(), name.clone());
        }
        self.repositories.insert(run.repository(), name);
    }

    /// What a run must wait for.
    fn obstacle(&self, run: &VolumeBackupRun) -> Option<String> {
        let (taken, rival) = if is_question(run) {
            (&self.questions, None)
        } else {
            let rival = self.repositories.get(&run.repository());
            let filler = self.claims.get(&run.spec.claim_name);
            (&self.workers, rival.or(filler))
        };
        if let Some(rival) = rival {
            return Some(format!(
                "waiting until the run {rival} and its pods have ended"
            ));
        }
        (taken.len() >= RUNS_MAX).then(|| {
            format!("waiting for its turn: a namespace has {RUNS_MAX} such runs at a time")
        })
    }
}
