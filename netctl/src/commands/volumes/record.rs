//! The orders that a person gives to a replicated volume: `verify`, `promote`, and `move` for one copy.

use anyhow::{Context, bail, ensure};
use clap::Args;
use fairlead_api::{
    k8s_openapi::{
        api::core::v1::{PersistentVolume, PersistentVolumeClaim},
        apimachinery::pkg::apis::meta::v1::Time,
    },
    storage::{
        self,
        copies::{Disk, PoolVolume, VolumeState},
        pool::{self, StoragePool},
    },
};
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    api::Api,
    runs::{WAIT_PERIOD, tell},
    size,
};
use crate::{global::Global, output};

#[derive(Args)]
pub(super) struct Promotion {
    /// The claim.
    claim: String,
    /// Agree to lose the writes that the copy on --node lacks.
    #[arg(long)]
    accept_data_loss: bool,
}

pub(super) fn name(record: &PoolVolume) -> &str {
    record.metadata.name.as_deref().unwrap_or_default()
}

/// A claim of the namespace, and the volume that it is bound to.
pub(super) async fn bound(
    api: &Api<'_>,
    name: &str,
) -> anyhow::Result<(PersistentVolumeClaim, PersistentVolume)> {
    let claim: Option<PersistentVolumeClaim> = api.get(name).await?;
    let namespace = api.namespace;
    let claim = claim.with_context(|| {
        format!("namespace {namespace} has no claim {name} (see `netctl volume`)")
    })?;
    let volume: Option<PersistentVolume> = match storage::volume_name(&claim) {
        Some(volume) => api.cluster().get(volume).await?,
        None => None,
    };
    let volume = volume.filter(|volume| storage::are_bound(&claim, volume));
    let volume = volume.with_context(|| format!("the claim {name} is not bound"))?;
    Ok((claim, volume))
}

pub(super) async fn of_claim(api: &Api<'_>, claim: &str) -> anyhow::Result<PoolVolume> {
    let (_, volume) = bound(api, claim).await?;
    let handle = pool::handle(&volume);
    let handle = handle.with_context(|| format!("the claim {claim} is not in a pool"))?;
    fetch(api, handle).await
}

pub(super) async fn fetch(api: &Api<'_>, name: &str) -> anyhow::Result<PoolVolume> {
    let found: Option<PoolVolume> = api.cluster().get(name).await?;
    found.with_context(|| format!("the PoolVolume {name} is gone"))
}

async fn replicated(api: &Api<'_>, claim: &str) -> anyhow::Result<PoolVolume> {
    let record = of_claim(api, claim).await?;
    ensure!(
        record.is_replicated(),
        "the claim {claim} has only one copy"
    );
    Ok(record)
}

pub(super) async fn verify(api: &Api<'_>, claim: &str, global: &Global) -> anyhow::Result<()> {
    ensure!(
        global.node.is_none(),
        "both copies are compared: leave out --node"
    );
    let record = replicated(api, claim).await?;
    check_healthy(&record)?;
    let now = Timestamp::from_second(Timestamp::now().as_second())?;
    let differences = |record: &PoolVolume| {
        let mut copies = record.status.copies.iter();
        let done = copies.find(|it| it.verified_time.as_ref().is_some_and(|time| time.0 >= now));
        done.map(|copy| copy.out_of_sync_bytes)
    };
    let is_done = |record: &PoolVolume| match differences(record) {
        Some(_) => Ok(true),
        None => check_healthy(record).map(|()| false),
    };
    let spec = json!({"verifyAfter": Time(now)});
    let record = order(api, &record, spec, is_done, global).await?;
    match differences(&record).unwrap_or_default() {
        0 => eprintln!("The copies of {claim} are equal."),
        bytes => bail!(
            "the copies differ in {}: check both disks, and the data against a backup",
            size(bytes.unsigned_abs())
        ),
    }
    Ok(())
}

fn check_healthy(record: &PoolVolume) -> anyhow::Result<()> {
    let (state, message) = (record.status.state, &record.status.message);
    ensure!(
        state == VolumeState::Healthy,
        "only a healthy volume is compared, and this one is {state:?}: {message}"
    );
    Ok(())
}

pub(super) async fn promote(
    api: &Api<'_>,
    options: &Promotion,
    global: &Global,
) -> anyhow::Result<()> {
    let (claim, node) = (&options.claim, global.node.as_deref());
    let node = node.context("name the node whose copy goes on by --node")?;
    let record = replicated(api, claim).await?;
    check_promotion(&record, node, options.accept_data_loss)?;
    let epoch = record.status.epoch;
    let is_done = |record: &PoolVolume| -> anyhow::Result<bool> {
        let is_decided = record.status.epoch > epoch;
        ensure!(
            !is_decided || record.status.primary == node,
            "the volume has changed meanwhile: see `netctl volume copies {claim}`"
        );
        Ok(is_decided && record.is_settled())
    };
    let spec = json!({"force": {"node": node, "epoch": epoch}});
    order(api, &record, spec, is_done, global).await?;
    eprintln!("{claim} goes on with the copy on {node}. The other copy will be overwritten.");
    Ok(())
}

fn check_promotion(record: &PoolVolume, node: &str, accepts_loss: bool) -> anyhow::Result<()> {
    let (nodes, status) = (&record.spec.nodes, &record.status);
    ensure!(
        nodes.iter().any(|own| own == node),
        "--node: the copies are on {}",
        nodes.join(" and ")
    );
    // After a boot, a whole copy can be Diskless until it is promoted.
    let disk = record.copy(node).map_or(Disk::Missing, |copy| copy.disk);
    ensure!(
        !matches!(disk, Disk::Missing | Disk::Inconsistent | Disk::Deleted),
        "--node: the copy on {node} is {disk:?}, and would overwrite the only whole one: \
         bring the other node back, or restore a backup"
    );
    let has_problem = status.copies.iter().any(|copy| !copy.problem.is_empty());
    ensure!(
        status.state != VolumeState::Healthy || has_problem,
        "the volume is healthy, and its primary follows its pod: move the pod instead"
    );
    ensure!(
        accepts_loss,
        "the writes that the copy on {node} lacks would be lost for good. \
         If the other node cannot return, repeat this with --accept-data-loss"
    );
    Ok(())
}

/// Replaces one of two copies, while pods go on using the volume.
pub(super) async fn move_copy(
    api: &Api<'_>,
    record: &PoolVolume,
    from: Option<&str>,
    node: &str,
    global: &Global,
) -> anyhow::Result<()> {
    let nodes = moved(record, from, node)?;
    if nodes != record.spec.nodes {
        let pool: Option<StoragePool> = api.cluster().get(node).await?;
        let records: Vec<PoolVolume> = api.list(None).await?;
        check_target(record, pool.as_ref(), &records, node)?;
    }
    let is_done = |record: &PoolVolume| -> anyhow::Result<bool> {
        ensure!(
            record.spec.nodes.iter().any(|own| own == node),
            "the copy on {node} was given up: see `netctl volume copies`"
        );
        Ok(record.is_current(node))
    };
    order(api, record, json!({"nodes": nodes}), is_done, global).await?;
    eprintln!("The copy on {node} is current.");
    Ok(())
}

/// The record's nodes after the move. They are the same if an earlier run has begun it.
fn moved(record: &PoolVolume, from: Option<&str>, node: &str) -> anyhow::Result<Vec<String>> {
    let (nodes, primary) = (&record.spec.nodes, record.status.primary.as_str());
    let has_copy = |node: &str| nodes.iter().any(|own| own == node);
    if has_copy(node) && !from.is_some_and(has_copy) {
        return Ok(nodes.clone());
    }
    ensure!(!has_copy(node), "--node: {node} has a copy already");
    let from = from.or(record.peer_of(primary)).unwrap_or_default();
    let listed = nodes.join(" and ");
    ensure!(has_copy(from), "--from: the copies are on {listed}");
    ensure!(
        from != primary,
        "--from: the copy on {from} is the primary: first drain that node, so that its pods move to the other copy"
    );
    ensure!(
        record.is_settled() && record.status.state != VolumeState::Unavailable,
        "the primary cannot fill a new copy now: {}",
        record.status.message
    );
    let kept = nodes
        .iter()
        .map(|own| if own == from { node } else { own.as_str() });
    Ok(kept.map(str::to_owned).collect())
}

fn check_target(
    record: &PoolVolume,
    target: Option<&StoragePool>,
    records: &[PoolVolume],
    node: &str,
) -> anyhow::Result<()> {
    let capacity =
        |target: &StoragePool| target.capacity_bytes(pool::promised_bytes(records, node));
    ensure!(
        target.is_some_and(|it| it.can_replicate() && capacity(it) >= record.footprint_bytes()),
        "--node: {node} has no pool that can replicate and has enough capacity (see `netctl volume pools`)"
    );
    let mut rivals = records.iter().filter(|it| it.spec.port == record.spec.port);
    ensure!(
        !rivals.any(|rival| rival.concerns(node)),
        "--node: {node} has still to delete an earlier copy, or another volume there has the same port"
    );
    Ok(())
}

/// Changes a record's spec, unless the record has changed since it was judged. Then follows it until `is_done`.
async fn order(
    api: &Api<'_>,
    judged: &PoolVolume,
    spec: Value,
    is_done: impl Fn(&PoolVolume) -> anyhow::Result<bool>,
    global: &Global,
) -> anyhow::Result<PoolVolume> {
    let version = json!({"resourceVersion": judged.metadata.resource_version});
    let patch = json!({"metadata": version, "spec": spec});
    api.cluster()
        .patch::<PoolVolume>(name(judged), &patch)
        .await?;
    let mut told = String::new();
    loop {
        let record = fetch(api, name(judged)).await;
        let record = record.context("the cluster goes on without this command")?;
        if is_done(&record)? {
            if !global.output.is_for_people() {
                output::document(global.output, &[&record])?;
            }
            return Ok(record);
        }
        let mut copies = record.status.copies.iter();
        let compared = copies.find_map(|copy| copy.verified_percent);
        let progress = compared.map(|percent| format!("{percent} % compared"));
        tell(&mut told, progress.unwrap_or(record.status.message));
        sleep(WAIT_PERIOD).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(state: &str) -> PoolVolume {
        let copies = json!([{"node": "b", "disk": "Outdated"}]);
        let status = json!({"primary": "a", "state": state, "copies": copies});
        serde_json::from_value(json!({"spec": {"nodes": ["a", "b"]}, "status": status})).unwrap()
    }

    #[test]
    fn move_never_gives_up_the_only_good_copy() {
        for (state, from, node, expected) in [
            ("Healthy", None, "c", "a c"),
            ("Syncing", Some("x"), "b", "a b"),
            ("Healthy", Some("a"), "c", "--from: the copy on a is the"),
            (
                "Healthy",
                Some("x"),
                "c",
                "--from: the copies are on a and b",
            ),
            ("Healthy", Some("b"), "a", "--node: a has a copy"),
            ("Unavailable", None, "c", "the primary cannot fill"),
        ] {
            let nodes = moved(&record(state), from, node);
            let told = nodes.map_or_else(|error| error.to_string(), |nodes| nodes.join(" "));
            assert!(told.starts_with(expected), "{told}");
        }
    }

    #[test]
    fn copy_that_is_not_whole_is_not_promoted() {
        for disk in [Disk::Missing, Disk::Inconsistent] {
            let mut volume = record("Unavailable");
            volume.status.copies[0].disk = disk;
            let told = check_promotion(&volume, "b", true).unwrap_err().to_string();
            assert!(told.contains("restore a backup"), "{told}");
        }
    }

    #[test]
    fn promotion_needs_a_fault_a_copy_and_consent() {
        for (state, node, accepts, is_allowed) in [
            ("Unavailable", "b", true, true),
            ("Unavailable", "b", false, false),
            ("Unavailable", "c", true, false),
            ("Healthy", "b", true, false),
        ] {
            let checked = check_promotion(&record(state), node, accepts);
            assert_eq!(checked.is_ok(), is_allowed, "{state} {node}");
        }
    }
}
