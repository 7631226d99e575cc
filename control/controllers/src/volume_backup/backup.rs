//! The steps of a backup until its mover exists.

use fairlead_api::{
    codec,
    quantity::Quantity,
    storage::{
        self, local, pool,
        snapshot::{self, IS_DEFAULT_CLASS, VolumeSnapshot, VolumeSnapshotClass},
    },
    volume_backup::{
        AFTER, SnapshotUse, VOLUME, VolumeBackup, VolumeBackupRun, VolumeBackupRunStatus,
        mover::{EXTRA_SERIES_SUFFIX, Work, is_mover},
    },
};
use fairlead_objects::{Cache, Object, annotation, pod_state};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use serde_json::json;

use super::{
    hooks,
    mover::{self, Mover, Placement},
    parts::{self, Parts},
    plan::{Plan, Write},
    readiness,
};

/// The values of `status.method`.
const FILES: &str = "Files";
const SNAPSHOT: &str = "Snapshot";
const COMMAND: &str = "Command";

/// What a backup that begins now reads.
pub(super) fn method(
    plan: &Plan<'_>,
    run: &VolumeBackupRun,
    settings: &VolumeBackup,
) -> Result<&'static str, String> {
    let (claim, volume) = source(plan, run)?;
    if hooks::find(claim, plan.cache)?.is_some_and(|(_, hooks)| !hooks.dump.is_empty()) {
        return Ok(COMMAND);
    }
    match settings.spec.snapshot.unwrap_or_default() {
        SnapshotUse::Never => Ok(FILES),
        SnapshotUse::IfPossible => Ok(class(volume, plan.cache).map_or(FILES, |_| SNAPSHOT)),
        SnapshotUse::Required => class(volume, plan.cache).map(|_| SNAPSHOT),
    }
}

/// Creates the next part, or says what it waits for.
pub(super) fn prepare(
    plan: &mut Plan<'_>,
    run: &VolumeBackupRun,
    settings: &VolumeBackup,
    parts: Parts<'_>,
    status: &mut VolumeBackupRunStatus,
) -> Result<(), String> {
    let (claim, volume) = source(plan, run)?;
    let dumped = parts.dump.map(mover::outcome);
    let work = |suffix: &str| Work::Backup {
        series: format!("{}.{}{suffix}", run.spec.volume_backup_name, claim.uid()),
        exclude: settings.spec.exclude.clone(),
        // Without the command's output, the files may be of no use.
        keep: (settings.spec.keep.clone()).filter(|_| !matches!(dumped, Some(Err(_)))),
    };
    if let (Some(dump), Some(Ok(None))) = (parts.dump, &dumped) {
        status.message = match pod_state::phase(dump) {
            "Pending" => mover::wait_of(dump),
            _ => "saving the command's output before the files".to_owned(),
        };
        return Ok(());
    }
    let is_first = parts.dump.is_none() && parts.hold.is_none() && parts.snapshot.is_none();
    if is_first && let Some((target, hooks)) = hooks::find_extra(claim, plan.cache)? {
        let dump = Mover {
            part: parts::DUMP,
            hooks: Some(hooks),
            placement: pod_state::node(target).map_or(Placement::Anywhere, Placement::Beside),
            ..Mover::new(work(EXTRA_SERIES_SUFFIX))
        };
        return dump.create(plan, run, settings);
    }
    let mut mover = Mover::new(work(""));
    let has_affinity = volume.spec.iter().any(|spec| spec.node_affinity.is_some());
    if has_affinity || pool::handle(volume).is_some() {
        mover.placement = Placement::AtVolume;
    }
    if status.method == SNAPSHOT {
        if status.backup_time.is_none() {
            return take_snapshot(plan, run, settings, parts, status);
        }
        let Some(copy) = parts.claim else {
            return copy_snapshot(plan, run, claim, parts, status);
        };
        mover.data = Some(copy);
        return mover.create(plan, run, settings);
    }
    let (target, hooks) = hooks::find(claim, plan.cache)?.unzip();
    let is_dump = hooks.as_ref().is_some_and(|hooks| !hooks.dump.is_empty());
    if is_dump != (status.method == COMMAND) {
        return Err("the claim's pods have changed since the run began: try again".to_owned());
    }
    let user = target.or_else(|| user_of(claim, plan.cache));
    if let Some(node) = user.and_then(pod_state::node) {
        mover.placement = Placement::Beside(node);
    }
    (mover.hooks, mover.data) = (hooks, (!is_dump).then_some(claim));
    mover.create(plan, run, settings)
}

/// Lets the application go on once the run has recorded its snapshot's time. A deadline ends the pod, because a deleted
/// pod would take its outcome with it.
pub(super) fn release(plan: &mut Plan<'_>, run: &VolumeBackupRun, parts: Parts<'_>) {
    let Some(hold) = parts.hold.filter(|_| run.status.backup_time.is_some()) else {
        return;
    };
    let mut ending = Box::new(hold.clone());
    ending.spec.get_or_insert_default().active_deadline_seconds = Some(1);
    if *ending != *hold && !pod_state::has_ended(hold) {
        plan.writes.push(Write::Deadline(ending));
    }
}

/// What has gone wrong with the application's release, or nothing. `None` until that is known.
pub(super) fn release_warning(parts: Parts<'_>) -> Option<String> {
    match parts.hold.map(mover::outcome) {
        None => Some(String::new()),
        Some(Ok(outcome)) => outcome.map(|it| it.warning),
        Some(Err(why)) => Some(format!("check that the command of {AFTER} has run: {why}")),
    }
}

/// What has become of a command's output that was to be saved beside the files.
pub(super) fn dump_warning(parts: Parts<'_>) -> Option<String> {
    let fate = match mover::outcome(parts.dump?) {
        Ok(outcome) => {
            let outcome = outcome?;
            let warning = Some(outcome.warning).filter(|it| !it.is_empty());
            let warning = warning.map(|it| format!(" ({it})")).unwrap_or_default();
            format!("Its output is the extra backup {}{warning}", outcome.backup)
        }
        Err(why) => format!("Its output was not saved, so no old backup was removed: {why}"),
    };
    Some(format!(
        "the files were saved, because the pod has several claims: set {VOLUME} to the volume that its command \
         stands for. {fate}"
    ))
}

fn source<'a>(
    plan: &Plan<'a>,
    run: &VolumeBackupRun,
) -> Result<(&'a PersistentVolumeClaim, &'a PersistentVolume), String> {
    let name = &run.spec.claim_name;
    let claim = plan.claim(name)?;
    let volume = plan.cache.volume_of(claim).map(AsRef::as_ref);
    let unbound = || format!("the claim {name:?} is not bound, so it has nothing to save");
    Ok((claim, volume.ok_or_else(unbound)?))
}

/// A pod that has the volume on its node, or is about to.
fn user_of<'a>(claim: &PersistentVolumeClaim, cache: &'a Cache) -> Option<&'a Pod> {
    let pods = cache.pods_using(&claim.object_name()).map(|pod| &**pod);
    pods.filter(|pod| pod_state::is_active(pod) && !is_mover(pod) && pod_state::node(pod).is_some())
        .min_by_key(|pod| pod_state::phase(pod) != "Running")
}

/// The driver's default class, or else its first.
fn class<'a>(
    volume: &PersistentVolume,
    cache: &'a Cache,
) -> Result<&'a VolumeSnapshotClass, String> {
    let source = volume.spec.as_ref().and_then(|spec| spec.csi.as_ref());
    let driver = source
        .map(|it| it.driver.as_str())
        .filter(|it| *it != local::DRIVER);
    let classes = cache.volume_snapshot_classes.iter().map(|class| &**class);
    let found = classes
        .filter(|class| Some(class.driver.as_str()) == driver)
        .min_by_key(|class| annotation(*class, IS_DEFAULT_CLASS) != Some("true"));
    found.ok_or_else(|| {
        "no VolumeSnapshotClass can take a snapshot of the claim's volume: create one for its driver, or set the \
         VolumeBackup's spec.snapshot to IfPossible"
            .to_owned()
    })
}

/// Sets `status.backupTime` once a snapshot is known to have been taken between the hooks.
fn take_snapshot(
    plan: &mut Plan<'_>,
    run: &VolumeBackupRun,
    settings: &VolumeBackup,
    parts: Parts<'_>,
    status: &mut VolumeBackupRunStatus,
) -> Result<(), String> {
    const TOO_EARLY: &str =
        "the pod that quiesced the application has ended before the snapshot was taken";
    let (claim, volume) = source(plan, run)?;
    if let Some(hold) = parts.hold {
        if mover::outcome(hold)?.is_some() {
            return Err(TOO_EARLY.to_owned());
        }
        if parts.snapshot.is_none() && !pod_state::is_ready(hold) {
            status.message = match pod_state::phase(hold) {
                "Pending" => mover::wait_of(hold),
                _ => "waiting for the command that precedes the snapshot".to_owned(),
            };
            return Ok(());
        }
    } else if let Some((target, hooks)) = hooks::find(claim, plan.cache)? {
        if parts.snapshot.is_some() {
            return Err(TOO_EARLY.to_owned());
        }
        let hold = Mover {
            part: parts::HOLD,
            hooks: Some(hooks),
            placement: pod_state::node(target).map_or(Placement::Anywhere, Placement::Beside),
            ..Mover::new(Work::Hold)
        };
        return hold.create(plan, run, settings);
    }
    if let Some(snapshot) = parts.snapshot {
        status
            .backup_time
            .clone_from(&snapshot.status.creation_time);
        status.message = wait_of(snapshot);
        return Ok(());
    }
    let mut snapshot = Box::new(VolumeSnapshot {
        metadata: parts::metadata(run, parts::SNAPSHOT),
        ..VolumeSnapshot::default()
    });
    readiness::mark(&mut snapshot.metadata, readiness::doubt(plan, run, parts));
    let spec = &mut snapshot.spec;
    spec.source.persistent_volume_claim_name = Some(run.spec.claim_name.clone());
    spec.volume_snapshot_class_name = Some(class(volume, plan.cache)?.object_name().name);
    plan.writes.push(Write::CreateSnapshot(snapshot));
    Ok(())
}

fn copy_snapshot(
    plan: &mut Plan<'_>,
    run: &VolumeBackupRun,
    claim: &PersistentVolumeClaim,
    parts: Parts<'_>,
    status: &mut VolumeBackupRunStatus,
) -> Result<(), String> {
    let staying = parts.snapshot.filter(|it| !it.is_terminating());
    let taken = staying.ok_or("its VolumeSnapshot was deleted")?;
    if taken.status.ready_to_use != Some(true) {
        status.message = wait_of(taken);
        return Ok(());
    }
    let mut copy = Box::new(parts::claim_like(run, claim));
    let spec = copy.spec.get_or_insert_default();
    let source =
        json!({"apiGroup": snapshot::GROUP, "kind": "VolumeSnapshot", "name": taken.metadata.name});
    spec.data_source = Some(codec::from_value(&source).expect("it has the fields of a reference"));
    if let Some(size) = &taken.status.restore_size
        && Quantity::from_field(size).is_some_and(|it| it.value() > storage::requested_bytes(claim))
    {
        let resources = spec.resources.get_or_insert_default();
        resources.requests = Some([("storage".to_owned(), size.clone())].into());
    }
    plan.writes.push(Write::CreateClaim(copy));
    Ok(())
}

fn wait_of(snapshot: &VolumeSnapshot) -> String {
    let name = snapshot.object_name().name;
    match &snapshot.status.error {
        Some(error) => format!("waiting for the VolumeSnapshot {name}: {}", error.message),
        None => format!("waiting for the VolumeSnapshot {name}"),
    }
}
