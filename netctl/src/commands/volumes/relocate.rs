//! `netctl volume move`. Unless one of two copies is replaced, the data goes through a backup into a new volume,
//! which then takes over the claim's name.

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};
use clap::Args;
use fairlead_api::{
    k8s_openapi::api::{
        core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod},
        storage::v1::StorageClass,
    },
    network::GROUP,
    storage::{self, SELECTED_NODE, pool},
    volume_backup::{self, BackupOperation, VolumeBackup, VolumeBackupRunSpec, is_owned_by_run},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::{Duration, Instant, sleep};

use super::{
    api::Api,
    record, restore,
    runs::{self, WAIT_PERIOD},
};
use crate::{global::Global, output};

/// The annotation of the new volume with its [`Handover`]. It lets a second run go on when the old claim is gone.
const HANDOVER: &str = "net.fairlead.io/moved-claim";
/// For a claim to go, or to be bound.
const CLAIM_WAIT: Duration = Duration::from_secs(120);

#[derive(Args)]
pub(super) struct Options {
    /// The claim. Give its new node by --node, its new class, or both.
    claim: String,
    /// Its new StorageClass.
    #[arg(long, value_name = "NAME")]
    class: Option<String>,
    /// For a replicated volume, the node that gives up its copy. Defaults to the secondary.
    #[arg(long, value_name = "NODE", conflicts_with = "class")]
    from: Option<String>,
    /// The VolumeBackup that is used to transfer the data. Needed only if several VolumeBackups match the claim.
    #[arg(long, value_name = "NAME")]
    volume_backup: Option<String>,
}

/// What is left to do once the new volume is full.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Handover {
    namespace: String,
    old_uid: String,
    old_volume: String,
    new_volume: String,
    /// The new claim.
    claim: Value,
}

pub(super) async fn run(api: &Api<'_>, options: &Options, global: &Global) -> anyhow::Result<()> {
    let (name, node) = (options.claim.as_str(), global.node.as_deref());
    ensure!(
        node.is_some() || options.class.is_some(),
        "say where the claim goes: give --node, --class or both"
    );
    if let Some(handover) = interrupted(api, name).await? {
        return hand_over(api, name, &handover, global).await;
    }
    let (claim, volume) = record::bound(api, name).await?;
    let class = claim
        .spec
        .as_ref()
        .and_then(|it| it.storage_class_name.as_ref());
    if options.class.is_none() || options.class.as_ref() == class {
        let node = node.context("the claim has that class already")?;
        if let Some(handle) = pool::handle(&volume) {
            let found = record::fetch(api, handle).await?;
            if found.is_replicated() {
                return record::move_copy(api, &found, options.from.as_deref(), node, global).await;
            }
        }
    }
    ensure!(
        options.from.is_none(),
        "--from: the claim has only one copy"
    );
    let class = options.class.as_ref().or(class).filter(|it| !it.is_empty());
    let class = class.context("the claim has no class: give one by --class")?;
    let found: Option<StorageClass> = api.cluster().get(class).await?;
    ensure!(found.is_some(), "there is no StorageClass {class}");
    if let Some(node) = node {
        let found: Option<Node> = api.cluster().get(node).await?;
        ensure!(found.is_some(), "there is no node {node}");
    }
    check_unused(api, name).await?;
    // Without the watch, a pod could write what the backup no longer reads.
    let filled = tokio::select! {
        filled = fill(api, &claim, class, node, options) => filled?,
        error = await_use(api, name) => return Err(error),
    };
    check_unused(api, name).await?;
    let handover = Handover::new(&claim, &filled, class);
    let (volumes, note) = (api.cluster(), serde_json::to_string(&handover)?);
    let keep = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
    volumes
        .patch::<PersistentVolume>(&handover.old_volume, &keep)
        .await?;
    let mark = json!({"metadata": {"annotations": {HANDOVER: note}}});
    volumes
        .patch::<PersistentVolume>(&handover.new_volume, &mark)
        .await?;
    api.delete_exactly::<PersistentVolumeClaim>(name, &handover.old_uid)
        .await?;
    hand_over(api, name, &handover, global).await
}

/// The handover of a run that has deleted the old claim. Before that, pods may have written, so a run starts anew.
async fn interrupted(api: &Api<'_>, name: &str) -> anyhow::Result<Option<Handover>> {
    let volumes: Vec<PersistentVolume> = api.list(None).await?;
    let live = volumes.iter().filter(|it| storage::phase(it) != "Released");
    let notes = live.filter_map(|volume| volume.metadata.annotations.as_ref()?.get(HANDOVER));
    let mut handovers = notes.filter_map(|note| serde_json::from_str::<Handover>(note).ok());
    let found =
        handovers.find(|it| it.namespace == api.namespace && it.claim["metadata"]["name"] == name);
    let claim: Option<PersistentVolumeClaim> = api.get(name).await?;
    let intact = claim.filter(|claim| claim.metadata.deletion_timestamp.is_none());
    let uid = intact.and_then(|claim| claim.metadata.uid);
    Ok(found.filter(|it| uid.as_ref() != Some(&it.old_uid)))
}

async fn check_unused(api: &Api<'_>, name: &str) -> anyhow::Result<()> {
    let pods: Vec<Pod> = api.list(Some(api.namespace)).await?;
    let mut pods = pods.iter().filter(|pod| !is_owned_by_run(&pod.metadata));
    match pods.find(|pod| storage::claim_names(pod).any(|own| own == name)) {
        None => Ok(()),
        Some(pod) => bail!(
            "the pod {} uses the claim: scale its workload to 0 or delete it, and run this again",
            pod.metadata.name.as_deref().unwrap_or_default()
        ),
    }
}

async fn await_use(api: &Api<'_>, name: &str) -> anyhow::Error {
    loop {
        sleep(WAIT_PERIOD).await;
        if let Err(error) = check_unused(api, name).await {
            return error;
        }
    }
}

fn temporary_name(uid: &str) -> String {
    format!("move-{uid}")
}

/// Saves the claim, and restores it into a temporary claim. Returns that one when it is bound.
async fn fill(
    api: &Api<'_>,
    claim: &PersistentVolumeClaim,
    class: &str,
    node: Option<&str>,
    options: &Options,
) -> anyhow::Result<PersistentVolumeClaim> {
    let all: Vec<VolumeBackup> = api.list(Some(api.namespace)).await?;
    let through = runs::choose(&all, Some(claim), options.volume_backup.as_deref());
    let through = through.context("a move goes through a backup")?;
    let chosen = all
        .iter()
        .find(|it| it.metadata.name.as_deref() == Some(through));
    ensure!(
        chosen.is_some_and(|it| it.spec.exclude.is_empty()),
        "the VolumeBackup {through} leaves files out: give one without spec.exclude by --volume-backup"
    );
    let name = temporary_name(claim.metadata.uid.as_deref().unwrap_or_default());
    api.delete::<PersistentVolumeClaim>(&name).await?;
    await_claim(api, &name, "go", |found| found.is_none()).await?;

    eprintln!("Saving {}.", options.claim);
    let spec = VolumeBackupRunSpec {
        volume_backup_name: through.to_owned(),
        claim_name: options.claim.clone(),
        operation: BackupOperation::Backup,
        ..VolumeBackupRunSpec::default()
    };
    let saved = runs::follow(api, runs::start(api, spec).await?).await?;
    runs::judge(&saved)?;
    ensure!(
        saved.status.message.is_empty() && saved.status.method != "Command",
        "the backup may lack files, so the claim stays where it is"
    );

    eprintln!("Filling the new volume.");
    let mut spec = spec_like(claim, class);
    spec["dataSourceRef"] = json!({"apiGroup": GROUP, "kind": "VolumeBackup", "name": through});
    let mut annotations = BTreeMap::from([
        (volume_backup::BACKUP, "false"),
        (volume_backup::RESTORE_AT_ONCE, "true"),
        (volume_backup::RESTORE_BACKUP, saved.status.backup.as_str()),
        (volume_backup::RESTORE_FROM, options.claim.as_str()),
    ]);
    annotations.extend(node.map(|node| (SELECTED_NODE, node)));
    let wanted = json!({"metadata": {"name": name, "annotations": annotations}, "spec": spec});
    let made: PersistentVolumeClaim = api.create(wanted).await?;
    let restored = runs::follow(api, restore::first_run(api, &name, &made).await?).await?;
    if let Err(error) = runs::judge(&restored) {
        api.delete::<PersistentVolumeClaim>(&name).await?;
        return Err(error.context("the claim stays where it is"));
    }
    await_bound(api, &name).await
}

/// Gives the new volume to a new claim of the old name. Each step may be repeated.
async fn hand_over(
    api: &Api<'_>,
    name: &str,
    handover: &Handover,
    global: &Global,
) -> anyhow::Result<()> {
    let (old, new) = (&handover.old_volume, &handover.new_volume);
    // A reservation without a uid: no other claim is ever offered the volume.
    let reference =
        json!({"namespace": api.namespace, "name": name, "uid": null, "resourceVersion": null});
    let is_gone = |found: Option<&PersistentVolumeClaim>| {
        found.is_none_or(|it| it.metadata.uid.as_ref() != Some(&handover.old_uid))
    };
    let successor = await_claim(api, name, "go", is_gone).await?;
    match successor.as_ref().map(storage::volume_name) {
        None => {
            let reserve = json!({"spec": {"claimRef": reference}});
            api.cluster()
                .patch::<PersistentVolume>(new, &reserve)
                .await?;
            api.create::<PersistentVolumeClaim>(handover.claim.clone())
                .await?;
        }
        Some(volume) => ensure!(
            volume == Some(new.as_str()),
            "somebody has created another claim {name}: stop its pods, delete it, and run this again. \
             The data is in the volume {new}"
        ),
    }
    let claim = await_bound(api, name).await?;
    api.delete::<PersistentVolumeClaim>(&temporary_name(&handover.old_uid))
        .await?;
    let done = json!({"metadata": {"annotations": {HANDOVER: null}}});
    api.cluster().patch::<PersistentVolume>(new, &done).await?;
    if !global.output.is_for_people() {
        output::document(global.output, &[claim])?;
    }
    eprintln!(
        "The claim {name} has the volume {new}. Once you have checked the data, delete the old volume:\n  \
         kubectl patch pv {old} -p '{{\"spec\":{{\"persistentVolumeReclaimPolicy\":\"Delete\"}}}}'"
    );
    Ok(())
}

async fn await_bound(api: &Api<'_>, name: &str) -> anyhow::Result<PersistentVolumeClaim> {
    let is_bound = |found: Option<&PersistentVolumeClaim>| {
        found.and_then(|it| it.status.as_ref()?.phase.as_deref()) == Some("Bound")
    };
    let claim = await_claim(api, name, "get its volume", is_bound).await?;
    claim.context("a bound claim exists")
}

async fn await_claim(
    api: &Api<'_>,
    name: &str,
    goal: &str,
    is_reached: impl Fn(Option<&PersistentVolumeClaim>) -> bool,
) -> anyhow::Result<Option<PersistentVolumeClaim>> {
    let began = Instant::now();
    while began.elapsed() < CLAIM_WAIT {
        let found: Option<PersistentVolumeClaim> = api.get(name).await?;
        if is_reached(found.as_ref()) {
            return Ok(found);
        }
        sleep(WAIT_PERIOD).await;
    }
    bail!(
        "the claim {name} does not {goal}: see `kubectl -n {} describe pvc {name}`, and run this again",
        api.namespace
    )
}

/// The modes of `claim` in another class. Its volume may be larger than its request.
fn spec_like(claim: &PersistentVolumeClaim, class: &str) -> Value {
    let spec = claim.spec.clone().unwrap_or_default();
    let mut resources = spec.resources.unwrap_or_default();
    if storage::granted_bytes(claim) > storage::requested_bytes(claim) {
        resources.requests = claim.status.as_ref().and_then(|it| it.capacity.clone());
    }
    json!({
        "accessModes": spec.access_modes, "resources": resources, "storageClassName": class,
        "volumeMode": spec.volume_mode,
    })
}

impl Handover {
    fn new(old: &PersistentVolumeClaim, filled: &PersistentVolumeClaim, class: &str) -> Self {
        let volume = |claim: &PersistentVolumeClaim| {
            storage::volume_name(claim).unwrap_or_default().to_owned()
        };
        let mut metadata = old.metadata.clone();
        let mut annotations = metadata.annotations.take().unwrap_or_default();
        // These describe the old volume.
        let stale = [
            "pv.kubernetes.io/",
            "volume.kubernetes.io/",
            "volume.beta.kubernetes.io/",
            "local.fairlead.io/",
            "net.fairlead.io/restore-",
        ];
        annotations.retain(|key, _| !stale.iter().any(|prefix| key.starts_with(prefix)));
        let mut spec = spec_like(old, class);
        spec["volumeName"] = json!(volume(filled));
        let kept = json!({
            "name": metadata.name, "labels": metadata.labels, "annotations": annotations,
            "ownerReferences": metadata.owner_references,
        });
        Self {
            namespace: metadata.namespace.unwrap_or_default(),
            old_uid: metadata.uid.unwrap_or_default(),
            old_volume: volume(old),
            new_volume: volume(filled),
            claim: json!({"metadata": kept, "spec": spec}),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::from_value;

    use super::*;

    #[test]
    fn new_claim_keeps_what_its_owner_wrote_and_the_whole_size() {
        let old = json!({
            "metadata": {"name": "data", "labels": {"app": "db"}, "annotations": {"team": "a", SELECTED_NODE: "n1"}},
            "spec": {"volumeName": "old", "storageClassName": "local-path", "resources": {"requests": {"storage": "1Gi"}}},
            "status": {"capacity": {"storage": "5Gi"}},
        });
        let filled = json!({"spec": {"volumeName": "new"}});
        let (old, filled) = (from_value(old).unwrap(), from_value(filled).unwrap());
        let Handover {
            claim, old_volume, ..
        } = Handover::new(&old, &filled, "replicated");
        assert_eq!(claim["metadata"]["labels"], json!({"app": "db"}));
        assert_eq!(claim["metadata"]["annotations"], json!({"team": "a"}));
        assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "5Gi");
        assert_eq!(claim["spec"]["storageClassName"], "replicated");
        assert_eq!(claim["spec"]["volumeName"], "new");
        assert_eq!(old_volume, "old");
    }
}
