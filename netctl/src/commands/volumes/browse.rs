//! `netctl volume backups` and `netctl volume browse`. A run's pod writes the response to its log.

use clap::Args;
use fairlead_api::volume_backup::{
    BackupOperation, VolumeBackupRun, VolumeBackupRunSpec, mover::Line,
};
use serde_json::{Value, json};

use super::{
    api::Api,
    runs::{self, Saved},
    size,
};
use crate::{
    global::Global,
    table::{Column, cell, column, print_rows},
};

const BACKUPS: &[Column<Value>] = &[
    column("ID", |backup| cell(&backup["id"])),
    column("TIME", |backup| cell(&backup["time"])),
    column("CONTENT", |backup| cell(&backup["content"])),
];
const ENTRIES: &[Column<Value>] = &[
    column("KIND", |entry| cell(&entry["kind"])),
    column("SIZE", |entry| {
        let bytes = entry["bytes"].as_u64().filter(|_| entry["kind"] == "file");
        cell(&bytes.map(size))
    }),
    column("MODIFIED", |entry| cell(&entry["modified"])),
    column("PATH", |entry| cell(&entry["path"])),
];

#[derive(Args)]
pub(super) struct Options {
    #[command(flatten)]
    saved: Saved,
    /// A directory of the volume.
    #[arg(default_value = "/")]
    path: String,
    /// A backup's id, or a time such as 2030-01-31T12:00:00Z. A time selects the last backup up to that time. Defaults
    /// to the newest.
    #[arg(long, value_name = "ID|TIME", value_parser = runs::id_or_time)]
    backup: Option<String>,
}

pub(super) async fn backups(api: &Api<'_>, saved: &Saved, global: &Global) -> anyhow::Result<()> {
    let question = VolumeBackupRunSpec {
        operation: BackupOperation::List,
        ..VolumeBackupRunSpec::default()
    };
    let rows = ask(api, saved, question, global).await?;
    print_rows(global.output, BACKUPS, &rows, "The claim has no backup.")
}

pub(super) async fn entries(
    api: &Api<'_>,
    options: &Options,
    global: &Global,
) -> anyhow::Result<()> {
    let question = VolumeBackupRunSpec {
        operation: BackupOperation::Browse,
        backup: options.backup.clone().unwrap_or_default(),
        path: format!("/{}", options.path.trim_matches('/')),
        ..VolumeBackupRunSpec::default()
    };
    let rows = ask(api, &options.saved, question, global).await?;
    print_rows(
        global.output,
        ENTRIES,
        &rows,
        "The backup has no file there.",
    )
}

async fn ask(
    api: &Api<'_>,
    saved: &Saved,
    question: VolumeBackupRunSpec,
    global: &Global,
) -> anyhow::Result<Vec<Value>> {
    let spec = VolumeBackupRunSpec {
        volume_backup_name: saved.find(api, global).await?.volume_backup,
        claim_name: saved.name().to_owned(),
        source: saved.claim.clone(),
        ..question
    };
    let run = runs::start(api, spec).await?;
    let path = api.path::<VolumeBackupRun>(runs::name(&run));
    let response = read_response(api, run).await;
    // If this fails, the controller deletes the run after some minutes.
    let _ = api.client.delete(&path).await;
    response
}

async fn read_response(api: &Api<'_>, run: VolumeBackupRun) -> anyhow::Result<Vec<Value>> {
    let run = runs::follow(api, run).await?;
    runs::judge(&run)?;
    let lines = runs::log(api, &run, "").await?.into_iter();
    let lines = lines.filter(|line| !matches!(line, Line::Progress { .. }));
    Ok(lines.map(|line| json!(line)).collect())
}
