//! `netctl volume restore`. It only creates a claim that names its source; the control plane fills it.

use anyhow::{Context, bail, ensure};
use clap::Args;
use fairlead_api::{
    k8s_openapi::api::core::v1::PersistentVolumeClaim,
    network::GROUP,
    quantity::Quantity,
    volume_backup::{RESTORE_AT_ONCE, RESTORE_BACKUP, RESTORE_FROM, VolumeBackupRun},
};
use fairlead_types::terminal::escape;
use serde_json::{Value, json};
use tokio::time::{Duration, Instant, sleep};

use super::{
    api::{Api, refusal},
    runs::{self, Found, Saved},
};
use crate::{global::Global, output};

/// The control plane creates the run at once, unless it refuses the claim.
const START_WAIT: Duration = Duration::from_secs(60);

#[derive(Args)]
pub(super) struct Options {
    #[command(flatten)]
    saved: Saved,
    /// The new claim's name. Defaults to that of the saved one.
    #[arg(long, value_name = "NAME")]
    to: Option<String>,
    /// A backup's id, or a time such as 2030-01-31T12:00:00Z. A time selects the last backup up to that time. Defaults
    /// to the newest.
    #[arg(long, value_name = "ID|TIME", value_parser = runs::id_or_time)]
    backup: Option<String>,
    /// The new claim's size, such as 10Gi. Needed if the saved claim no longer exists.
    #[arg(long, value_parser = quantity)]
    size: Option<String>,
    /// Its StorageClass. Defaults to that of the saved claim, or else to the cluster's default.
    #[arg(long, value_name = "NAME")]
    class: Option<String>,
    /// Make it a block volume. Needed if the saved claim was one, and no longer exists.
    #[arg(long)]
    block: bool,
    /// Only create the claim. The data is restored later, on the node where the claim's first pod is scheduled. Without
    /// this flag, the restore begins at once, possibly on a node that the pod cannot use.
    #[arg(long)]
    with_pod: bool,
    /// Only create the claim.
    #[arg(long)]
    no_wait: bool,
}

fn quantity(text: &str) -> Result<String, &'static str> {
    let parsed = Quantity::parse(text).ok().filter(|it| it.value() > 0);
    parsed
        .map(|_| text.to_owned())
        .ok_or("give a size such as 10Gi")
}

pub(super) async fn run(api: &Api<'_>, options: &Options, global: &Global) -> anyhow::Result<()> {
    let name = options.to.as_deref().unwrap_or(options.saved.name());
    let found = options.saved.find(api, global).await?;
    let wanted = new_claim(name, options, &found)?;
    let claim: PersistentVolumeClaim = match api.create(wanted).await {
        Err(error) if refusal(&error) == Some(409) => bail!(
            "the claim {name} exists, and a restore never overwrites one: \
             give another name by --to, or delete the claim first"
        ),
        created => created?,
    };
    if options.no_wait || options.with_pod {
        eprintln!("The claim {name} is Pending until it is filled.");
        if options.with_pod {
            eprintln!("Start its pod now.");
        }
        return match global.output.is_for_people() {
            true => Ok(()),
            false => output::document(global.output, &[claim]),
        };
    }
    let run = runs::follow(api, first_run(api, name, &claim).await?).await?;
    if !global.output.is_for_people() {
        output::document(global.output, &[&run])?;
    }
    runs::judge(&run).with_context(|| {
        format!("the claim {name} stays Pending, and the cluster tries again until you delete it")
    })?;
    let backup = escape(&run.status.backup);
    eprintln!("The claim {name} is restored from the backup {backup}.");
    Ok(())
}

fn new_claim(name: &str, options: &Options, found: &Found) -> anyhow::Result<Value> {
    let old = json!(found.claim);
    let mut spec = json!({"accessModes": ["ReadWriteOnce"]});
    for key in [
        "accessModes",
        "resources",
        "storageClassName",
        "volumeAttributesClassName",
        "volumeMode",
    ] {
        // An empty class stands for a volume that somebody made by hand. Nothing would provision another.
        if let Some(value) = old["spec"].get(key).filter(|value| *value != "") {
            spec[key] = value.clone();
        }
    }
    if let Some(size) = &options.size {
        spec["resources"] = json!({"requests": {"storage": size}});
    }
    ensure!(
        spec.get("resources").is_some(),
        "the claim {} is not found, so give the new one's size by --size",
        options.saved.claim
    );
    if let Some(class) = &options.class {
        spec["storageClassName"] = json!(class);
    }
    if options.block {
        spec["volumeMode"] = json!("Block");
    }
    spec["dataSourceRef"] =
        json!({"apiGroup": GROUP, "kind": "VolumeBackup", "name": found.volume_backup});
    let mut metadata = json!({"name": name, "annotations": {RESTORE_FROM: options.saved.claim}});
    if !options.with_pod {
        metadata["annotations"][RESTORE_AT_ONCE] = json!("true");
    }
    if let Some(backup) = &options.backup {
        metadata["annotations"][RESTORE_BACKUP] = json!(backup);
    }
    if let Some(labels) = old["metadata"].get("labels") {
        metadata["labels"] = labels.clone();
    }
    Ok(json!({"metadata": metadata, "spec": spec}))
}

pub(super) async fn first_run(
    api: &Api<'_>,
    name: &str,
    claim: &PersistentVolumeClaim,
) -> anyhow::Result<VolumeBackupRun> {
    let is_owned = |run: &VolumeBackupRun| {
        let mut owners = run.metadata.owner_references.iter().flatten();
        owners.any(|owner| Some(&owner.uid) == claim.metadata.uid.as_ref())
    };
    let began = Instant::now();
    while began.elapsed() < START_WAIT {
        let all: Vec<VolumeBackupRun> = api.list(Some(api.namespace)).await?;
        if let Some(run) = all.into_iter().find(is_owned) {
            return Ok(run);
        }
        sleep(runs::WAIT_PERIOD).await;
    }
    bail!(
        "the restore has not started: `kubectl -n {} describe pvc {name}` shows what it waits for",
        api.namespace
    )
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Words {
        #[command(flatten)]
        options: Options,
    }

    fn claim(line: &str, old: Value) -> anyhow::Result<Value> {
        let found = Found {
            claim: serde_json::from_value(old)?,
            volume_backup: "nightly".to_owned(),
        };
        new_claim("new", &Words::parse_from(line.split(' ')).options, &found)
    }

    #[test]
    fn new_claim_is_like_the_old_one_but_has_no_volume() {
        let resources = json!({"requests": {"storage": "1Gi"}});
        let old = json!({
            "metadata": {"name": "data", "labels": {"app": "db"}, "annotations": {"a": "b"}},
            "spec": {
                "accessModes": ["ReadWriteOncePod"], "resources": resources,
                "storageClassName": "", "volumeName": "disk", "selector": {},
            },
        });
        let annotations =
            json!({RESTORE_FROM: "data", RESTORE_AT_ONCE: "true", RESTORE_BACKUP: "0123abcd"});
        let expected = json!({
            "metadata": {"name": "new", "labels": {"app": "db"}, "annotations": annotations},
            "spec": {
                "accessModes": ["ReadWriteOncePod"], "resources": resources,
                "dataSourceRef": {"apiGroup": GROUP, "kind": "VolumeBackup", "name": "nightly"},
            },
        });
        let new = claim("restore data --backup 0123abcd", old);
        assert_eq!(new.unwrap(), expected);
    }

    #[test]
    fn claim_can_leave_its_node_to_its_first_pod() {
        let new = claim("restore data --size 1Gi --with-pod", Value::Null).unwrap();
        let expected = json!({RESTORE_FROM: "data"});
        assert_eq!(new["metadata"]["annotations"], expected);
    }

    #[test]
    fn flags_stand_in_for_a_claim_that_is_gone() {
        let line = "restore old/data --size 2Gi --class pool --block";
        let new = claim(line, Value::Null).unwrap();
        assert_eq!(new["metadata"]["annotations"][RESTORE_FROM], "old/data");
        assert_eq!(new["spec"]["resources"]["requests"]["storage"], "2Gi");
        assert_eq!(new["spec"]["storageClassName"], "pool");
        assert_eq!(new["spec"]["volumeMode"], "Block");
    }
}
