//! Lists a repository's backups, or one directory of a backup.

use fairlead_api::volume_backup::mover::{Line, Outcome, RESPONSE_LINES_MAX};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::Deserialize;

use crate::catalog::{Backup, Content};
use crate::restic::{Restic, next_line};

/// A line of `restic ls --json` about a file.
#[derive(Deserialize)]
struct Entry {
    path: String,
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    size: u64,
    /// Text, so that a time out of range hides no file.
    #[serde(default)]
    mtime: String,
}

pub(crate) async fn list(restic: &Restic, mut write: impl FnMut(&Line)) -> Result<Outcome, String> {
    let all = Backup::list(restic).await?;
    let hidden = all.len().saturating_sub(RESPONSE_LINES_MAX);
    for backup in all.into_iter().skip(hidden) {
        let mut content = match backup.content() {
            Content::Files | Content::Empty => "Files".to_owned(),
            Content::Block => "Block".to_owned(),
            Content::Output(path) => path,
        };
        for (applies, note) in [
            (backup.is_extra(), " (extra)"),
            (backup.is_unready(), " (unready)"),
        ] {
            if applies {
                content += note;
            }
        }
        let (id, time) = (backup.short_id, Time(backup.time));
        write(&Line::Backup { id, time, content });
    }
    let mut outcome = Outcome::default();
    if hidden > 0 {
        outcome.warning = format!("the {hidden} oldest backups are not shown: restic lists all");
    }
    Ok(outcome)
}

pub(crate) async fn browse(
    restic: &Restic,
    wanted: &str,
    path: &str,
    mut write: impl FnMut(&Line),
) -> Result<Outcome, String> {
    let backup = Backup::find(restic, wanted).await?;
    let mut outcome = Outcome {
        backup: backup.short_id.clone(),
        backup_time: Some(Time(backup.time)),
        ..Outcome::default()
    };
    let dir = format!("/{}", path.trim_matches('/'));
    let mut is_found = dir == "/";
    if backup.content() != Content::Empty {
        let arguments = [
            "ls",
            "--json",
            "--no-lock",
            backup.id.as_str(),
            dir.as_str(),
        ];
        let mut process = restic.start(&arguments)?;
        let mut count = 0;
        while let Some(line) = next_line(&mut process.stdout).await {
            let Ok(entry) = serde_json::from_str::<Entry>(&line) else {
                continue;
            };
            is_found = true;
            if entry.kind == "dir" && entry.path == dir {
                continue;
            }
            if count == RESPONSE_LINES_MAX {
                outcome.warning = format!("only {count} entries are shown: restic lists all");
                return Ok(outcome);
            }
            count += 1;
            write(&Line::Entry {
                path: entry.path,
                kind: entry.kind,
                bytes: entry.size,
                modified: entry.mtime.parse::<Timestamp>().ok().map(Time),
            });
        }
        restic.finish(process).await?;
    }
    if !is_found {
        return Err(format!(
            "the backup {} has no {dir}: browse its parent",
            outcome.backup
        ));
    }
    Ok(outcome)
}
