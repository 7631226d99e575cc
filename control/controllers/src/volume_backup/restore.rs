//! Fills a new claim. The mover fills a temporary claim, whose volume then goes to the new one. So that claim stays
//! Pending until it is full, and its pods wait by themselves.

use std::collections::BTreeSet;

use fairlead_api::{
    storage::{self, SELECTED_NODE, local::FAILED_NODES},
    volume_backup::{
        BackupOperation, BackupPhase, RESTORE_AT_ONCE, RESTORE_BACKUP, RESTORE_FROM,
        RESTORE_OR_EMPTY, VolumeBackup, VolumeBackupRun, VolumeBackupRunSpec,
        VolumeBackupRunStatus, backup_rule,
        mover::{NO_BACKUP, Work},
        restore_source, source_rule,
    },
};
use fairlead_objects::{
    Cache, Object, annotate, annotation, any_controller, pod_state, volume_matching,
};
use fairlead_writer::EventType::{Normal, Warning};
use k8s_openapi::{
    api::core::v1::PersistentVolumeClaim, apimachinery::pkg::apis::meta::v1::ObjectMeta,
};

use super::{
    mover::{Mover, Placement},
    nodes,
    parts::{self, Parts},
    plan::{Plan, Write},
    rebind,
};
use crate::{
    storage::is_dead,
    workload::{after, owner_reference},
};

/// The waits after a claim's first, second and further failures.
const RETRY_SECONDS: [i64; 3] = [60, 120, 240];
/// The end of a user's pod brings no plan.
const LOOK_AGAIN_SECONDS: i64 = 10;

/// Whether a claim still waits for its data.
pub(super) fn is_unfilled(claim: &PersistentVolumeClaim, cache: &Cache) -> bool {
    restore_source(claim).is_some()
        && !claim.is_terminating()
        && storage::volume_name(claim).is_none()
        && volume_matching::reserved(claim, cache).is_none()
}

/// Creates a run for each claim that needs one. `runs` are sorted by age.
pub(super) fn order(plan: &mut Plan<'_>, runs: &[&VolumeBackupRun]) {
    let cache = plan.cache;
    let claims = cache.persistent_volume_claims.in_namespace(plan.namespace);
    for claim in claims.map(|it| &**it).filter(|it| is_unfilled(it, cache)) {
        let name = claim.object_name().name;
        let mut own = runs.to_vec();
        own.retain(|it| {
            it.spec.operation == BackupOperation::Restore && it.spec.claim_name == name
        });
        if own.iter().any(|run| !run.has_ended()) {
            continue;
        }
        if dead_node(claim, cache).is_some() && !is_at_once(claim) {
            // The scheduler then chooses again for the claim's pod.
            let mut claim = Box::new(claim.clone());
            let annotations = claim.metadata.annotations.get_or_insert_default();
            annotations.remove(SELECTED_NODE);
            plan.writes.push(Write::Annotations(claim));
            continue;
        }
        let spec = match request(plan, claim) {
            Ok(spec) => spec,
            Err(why) => {
                plan.tell(&name, Warning, "RestoreFailed", &why);
                continue;
            }
        };
        // A corrected annotation is tried at once.
        own.retain(|run| run.spec == spec && is_for(run, claim));
        let ends = own.iter().filter_map(|run| run.status.end_time.as_ref());
        let waits = RETRY_SECONDS.into_iter().take(own.len());
        let retry = ends
            .max()
            .zip(waits.max())
            .map(|(end, wait)| after(end.0, wait));
        if waits_for_node(claim, cache) || retry.is_some_and(|time| !plan.is_due(time)) {
            continue;
        }
        let metadata = ObjectMeta {
            name: Some(format!("restore-{}-{}", claim.uid(), plan.now.as_second())),
            namespace: claim.metadata.namespace.clone(),
            owner_references: Some(vec![owner_reference(claim)]),
            ..ObjectMeta::default()
        };
        let status = VolumeBackupRunStatus::default();
        let run = VolumeBackupRun {
            metadata,
            spec,
            status,
        };
        plan.writes.push(Write::CreateRun(Box::new(run)));
    }
}

/// The claim of a run that is still to fill it.
pub(super) fn unfilled_target<'a>(
    plan: &Plan<'a>,
    run: &VolumeBackupRun,
) -> Result<&'a PersistentVolumeClaim, String> {
    let (claim, name) = (target(plan, run)?, &run.spec.claim_name);
    let source = restore_source(claim).filter(|_| is_unfilled(claim, plan.cache));
    if source.is_some_and(|source| source.name == run.spec.volume_backup_name) {
        return Ok(claim);
    }
    Err(format!(
        "a restore fills only a new claim whose dataSourceRef names the VolumeBackup, and {name:?} is none: use \
         `netctl volume restore {name} --to NEW`"
    ))
}

/// Fails a run that cannot fill its claim any more.
pub(super) fn check(
    plan: &Plan<'_>,
    run: &VolumeBackupRun,
    parts: Parts<'_>,
) -> Result<(), String> {
    let dead = dead_node(unfilled_target(plan, run)?, plan.cache);
    let is_waiting = parts
        .mover
        .is_none_or(|pod| pod_state::phase(pod) == "Pending");
    if let Some(node) = dead.filter(|_| is_waiting) {
        return Err(format!("the claim's node {node} does not answer"));
    }
    let has_no_choice = parts.mover.is_some_and(nodes::is_pinned);
    match parts
        .claim
        .and_then(|claim| annotation(claim, FAILED_NODES))
    {
        Some(node) if has_no_choice => Err(format!(
            "the node {node} could not provision the volume: see `kubectl get events`"
        )),
        _ => Ok(()),
    }
}

/// Creates the temporary claim, and then the mover.
pub(super) fn prepare(
    plan: &mut Plan<'_>,
    run: &VolumeBackupRun,
    settings: &VolumeBackup,
    parts: Parts<'_>,
) -> Result<(), String> {
    let claim = target(plan, run)?;
    if parts.claim.is_none() {
        let temporary = parts::claim_like(run, claim);
        plan.writes.push(Write::CreateClaim(Box::new(temporary)));
        return Ok(());
    }
    let work = Work::Restore {
        backup: run.spec.backup.clone(),
        or_empty: annotation(claim, RESTORE_OR_EMPTY) == Some("true"),
    };
    let mover = Mover {
        data: parts.claim,
        placement: annotation(claim, SELECTED_NODE)
            .map_or(Placement::Anywhere, Placement::Scheduled),
        ..Mover::new(work)
    };
    mover.create(plan, run, settings)
}

/// The steps after the mover has succeeded. The run's message is the mover's warning from now on.
pub(super) fn hand_over(
    plan: &mut Plan<'_>,
    run: &VolumeBackupRun,
    parts: Parts<'_>,
    status: &mut VolumeBackupRunStatus,
) -> Result<(), String> {
    let (claim, cache) = (target(plan, run)?, plan.cache);
    if parts.mover.is_some() {
        plan.delete(parts.mover);
        return Ok(());
    }
    if let Some(name) = storage::volume_name(claim) {
        if parts
            .claim
            .is_some_and(|it| storage::volume_name(it) != Some(name))
        {
            return Err(format!("the claim has got the volume {name} meanwhile"));
        }
        let repository = run.repository();
        let done = match status.backup.as_str() {
            NO_BACKUP => format!("{repository} has no backup, so the claim starts empty"),
            id => format!("restored the backup {id} of {repository}"),
        };
        let (kind, message) = match status.message.as_str() {
            "" => (Normal, done),
            warning => (Warning, format!("{done}: {warning}")),
        };
        plan.tell(&run.spec.claim_name, kind, "Restored", &message);
        status.phase = Some(BackupPhase::Succeeded);
        return Ok(());
    }
    if volume_matching::reserved(claim, cache).is_some() {
        return Ok(());
    }
    let temporary = parts.claim.filter(|it| !it.is_terminating());
    let volume = temporary.and_then(|it| cache.volume_of(it));
    let (temporary, volume) = temporary
        .zip(volume)
        .ok_or("its temporary claim was deleted")?;
    if let Some(why) = volume_matching::mismatch(volume, claim) {
        return Err(format!(
            "the restored volume does not suit the claim: {why}"
        ));
    }
    if cache.pods_using(&temporary.object_name()).next().is_some() {
        plan.is_due(after(plan.now, LOOK_AGAIN_SECONDS));
        return Ok(());
    }
    let mut volume = Box::new((**volume).clone());
    rebind(&mut volume, claim);
    plan.writes.push(Write::Volume(volume));
    Ok(())
}

/// Lets the scheduler choose again for the claim's pod, if a node could not provision the temporary claim.
pub(super) fn avoid_failed_nodes(
    plan: &mut Plan<'_>,
    run: &VolumeBackupRun,
    temporary: &PersistentVolumeClaim,
) {
    let failed = annotation(temporary, FAILED_NODES);
    let Some((failed, seen)) = failed.zip(unfilled_target(plan, run).ok()) else {
        return;
    };
    let known = annotation(seen, FAILED_NODES).unwrap_or_default();
    let nodes = BTreeSet::from_iter(failed.split(',').chain(known.split_terminator(',')));
    let has_failed = annotation(seen, SELECTED_NODE).is_some_and(|node| nodes.contains(node));
    let mut claim = seen.clone();
    annotate(&mut claim, FAILED_NODES, &Vec::from_iter(nodes).join(","));
    // A claim that waits for no pod has its node from its author.
    if has_failed && !is_at_once(seen) {
        let annotations = claim.metadata.annotations.get_or_insert_default();
        annotations.remove(SELECTED_NODE);
    }
    if claim != *seen {
        plan.writes.push(Write::Annotations(Box::new(claim)));
    }
}

fn target<'a>(plan: &Plan<'a>, run: &VolumeBackupRun) -> Result<&'a PersistentVolumeClaim, String> {
    let claim = plan.claim(&run.spec.claim_name)?;
    if !is_for(run, claim) {
        return Err("its claim was replaced by another of the same name".to_owned());
    }
    Ok(claim)
}

fn is_for(run: &VolumeBackupRun, claim: &PersistentVolumeClaim) -> bool {
    any_controller(run).is_none_or(|it| it.kind != "PersistentVolumeClaim" || it.uid == claim.uid())
}

/// The node that a claim has selected, if that is dead.
fn dead_node<'a>(claim: &'a PersistentVolumeClaim, cache: &Cache) -> Option<&'a str> {
    annotation(claim, SELECTED_NODE).filter(|node| is_dead(node, cache))
}

fn is_at_once(claim: &PersistentVolumeClaim) -> bool {
    annotation(claim, RESTORE_AT_ONCE) == Some("true")
}

/// Whether the claim lacks its class or its first pod. The binder's events say so.
fn waits_for_node(claim: &PersistentVolumeClaim, cache: &Cache) -> bool {
    let Some(class) = volume_matching::class(claim, cache) else {
        return volume_matching::class_name(claim).is_some_and(|name| !name.is_empty());
    };
    // The scheduler selects no node where nothing is provisioned.
    volume_matching::is_delayed(class)
        && class.provisioner != volume_matching::NO_PROVISIONER
        && annotation(claim, SELECTED_NODE).is_none()
        && !is_at_once(claim)
}

/// The run that a claim asks for.
fn request(plan: &Plan<'_>, claim: &PersistentVolumeClaim) -> Result<VolumeBackupRunSpec, String> {
    let source = restore_source(claim).ok_or("spec.dataSourceRef: it names no VolumeBackup")?;
    let namespace = source.namespace.as_deref().unwrap_or_default();
    if !namespace.is_empty() && namespace != plan.namespace {
        return Err(format!(
            "spec.dataSourceRef.namespace: name a VolumeBackup of the claim's own namespace, and the other \
             namespace's claim in the annotation {RESTORE_FROM}"
        ));
    }
    plan.backup(&source.name)
        .map_err(|why| format!("spec.dataSourceRef: {why}"))?;
    let read = |key: &str, rule: fn(&str) -> Option<String>| {
        let value = annotation(claim, key);
        match value.and_then(rule) {
            Some(why) => Err(format!("annotation {key}: {why}")),
            None => Ok(value.unwrap_or_default().to_owned()),
        }
    };
    for key in [RESTORE_AT_ONCE, RESTORE_OR_EMPTY] {
        read(key, |value| {
            (!matches!(value, "true" | "false")).then(|| "must be true or false".to_owned())
        })?;
    }
    Ok(VolumeBackupRunSpec {
        volume_backup_name: source.name.clone(),
        claim_name: claim.object_name().name,
        operation: BackupOperation::Restore,
        source: read(RESTORE_FROM, source_rule)?,
        backup: read(RESTORE_BACKUP, backup_rule)?,
        path: String::new(),
    })
}
