//! What to do about one namespace. A run takes one step in each plan, and that step's write brings the next plan.

use fairlead_api::{
    resource::Kind,
    storage::snapshot::VolumeSnapshot,
    volume_backup::{
        BackupOperation, BackupPhase, VolumeBackup, VolumeBackupRun, VolumeBackupRunStatus,
    },
};
use fairlead_objects::{About, Cache, Object, ObjectName};
use fairlead_writer::EventType;
use jiff::Timestamp;
use k8s_openapi::{
    api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod},
    apimachinery::pkg::apis::meta::v1::Time,
};

use super::{mover, queue, restore, run, schedule};
use crate::workload::{Alarm, Identity, PlannedEvent, created, identity, planned_event};

/// A run's message may quote a node or a webhook.
pub(super) const MESSAGE_CHARS_MAX: usize = 2048;

/// One write. The first six hold the object as the plan has seen it, with the named part changed.
pub(super) enum Write {
    BackupStatus(Box<VolumeBackup>),
    RunStatus(Box<VolumeBackupRun>),
    /// Its spec.
    Volume(Box<PersistentVolume>),
    Annotations(Box<PersistentVolumeClaim>),
    PodAnnotations(Box<Pod>),
    /// Its `activeDeadlineSeconds`.
    Deadline(Box<Pod>),
    CreateRun(Box<VolumeBackupRun>),
    CreatePod(Box<Pod>),
    CreateClaim(Box<PersistentVolumeClaim>),
    CreateSnapshot(Box<VolumeSnapshot>),
    Delete(&'static Kind, Identity),
    /// Removes a pod without waiting for its node.
    Abandon(Identity),
}

/// The writes for one namespace, and what they are planned from.
pub(super) struct Plan<'a> {
    pub(super) cache: &'a Cache,
    pub(super) namespace: &'a str,
    /// In whole seconds, as times are stored.
    pub(super) now: Timestamp,
    pub(super) writes: Vec<Write>,
    pub(super) events: Vec<(About, PlannedEvent)>,
    pub(super) alarm: Alarm,
}

impl<'a> Plan<'a> {
    pub(super) fn of(cache: &'a Cache, namespace: &'a str, now: Timestamp) -> Self {
        let mut plan = Self {
            cache,
            namespace,
            now: Timestamp::from_second(now.as_second()).unwrap_or(now),
            writes: Vec::new(),
            events: Vec::new(),
            alarm: Alarm::default(),
        };
        let runs = cache.volume_backup_runs.in_namespace(namespace);
        let mut runs: Vec<&VolumeBackupRun> = runs.map(AsRef::as_ref).collect();
        runs.sort_by_key(|run| created(*run));
        let mut are_folded = true;
        for backup in cache.volume_backups.in_namespace(namespace) {
            are_folded &= schedule::follow(&mut plan, backup, &runs);
        }
        mover::abandon_lost(&mut plan);
        restore::order(&mut plan, &runs);
        queue::admit(&mut plan, &runs);
        for &one in &runs {
            run::advance(&mut plan, one);
        }
        if are_folded {
            run::expire(&mut plan, &runs);
        }
        plan
    }

    pub(super) fn is_due(&mut self, time: Timestamp) -> bool {
        self.alarm.is_due(time, self.now)
    }

    /// A claim of the namespace.
    pub(super) fn claim(&self, name: &str) -> Result<&'a PersistentVolumeClaim, String> {
        let key = ObjectName::new(self.namespace, name);
        match self.cache.persistent_volume_claims.get(&key) {
            None => Err(format!("the claim {name:?} does not exist")),
            Some(claim) if claim.is_terminating() => {
                Err(format!("the claim {name:?} is being deleted"))
            }
            Some(claim) => Ok(claim),
        }
    }

    /// A VolumeBackup of the namespace.
    pub(super) fn backup(&self, name: &str) -> Result<&'a VolumeBackup, String> {
        let key = ObjectName::new(self.namespace, name);
        let found = self.cache.volume_backups.get(&key).map(AsRef::as_ref);
        found.ok_or_else(|| format!("the VolumeBackup {name:?} does not exist: create it"))
    }

    /// Deletes an object, unless its deletion has begun.
    pub(super) fn delete<K: Object>(&mut self, object: Option<&K>) {
        let staying = object.filter(|object| !object.is_terminating());
        let deletion = staying.map(|object| Write::Delete(K::resource(), identity(object)));
        self.writes.extend(deletion);
    }

    /// Records an event about a claim of the namespace, if it exists.
    pub(super) fn tell(&mut self, claim: &str, kind: EventType, reason: &str, message: &str) {
        if let Ok(claim) = self.claim(claim) {
            let event = planned_event(kind, reason, message);
            self.events.push((About::object(claim), event));
        }
    }

    /// Gives a run the status that a step has left. If the step has failed, so has the run.
    pub(super) fn conclude(
        &mut self,
        run: &VolumeBackupRun,
        mut status: VolumeBackupRunStatus,
        step: Result<(), String>,
    ) {
        if let Err(why) = step {
            if let Some(reason) = failure_reason(run.spec.operation) {
                self.tell(&run.spec.claim_name, EventType::Warning, reason, &why);
            }
            status.phase = Some(BackupPhase::Failed);
            (status.message, status.backup_time) = (why, None);
        }
        status.message = cut(&status.message, MESSAGE_CHARS_MAX);
        if status != run.status {
            let mut run = run.clone();
            run.status = status;
            run.status.end_time = run.has_ended().then_some(Time(self.now));
            self.writes.push(Write::RunStatus(Box::new(run)));
        }
    }
}

/// The reason of the event about a failed run. Only its author waits for a question's response.
pub(super) fn failure_reason(operation: BackupOperation) -> Option<&'static str> {
    match operation {
        BackupOperation::Backup => Some("BackupFailed"),
        BackupOperation::Check => Some("CheckFailed"),
        BackupOperation::Restore => Some("RestoreFailed"),
        BackupOperation::List | BackupOperation::Browse => None,
    }
}

pub(super) fn cut(text: &str, chars_max: usize) -> String {
    text.chars().take(chars_max).collect()
}
