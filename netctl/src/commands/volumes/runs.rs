//! Creates VolumeBackupRuns, and follows them to their end.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use fairlead_api::{
    k8s_openapi::api::core::v1::{Event, PersistentVolumeClaim, Pod},
    volume_backup::{
        BackupPhase, VolumeBackup, VolumeBackupRun, VolumeBackupRunSpec, backup_rule, mover::Line,
        source_rule,
    },
};
use fairlead_types::terminal::escape;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{
    api::{Api, if_allowed, refusal},
    size,
};
use crate::{global::Global, output};

pub(super) const WAIT_PERIOD: Duration = Duration::from_millis(500);
const PROGRESS_PERIOD: Duration = Duration::from_secs(5);
/// A wait outlasts a change of leader, but not a control plane that stays away.
const OUTAGE_MAX: Duration = Duration::from_secs(60);

/// The claim that a command is about.
#[derive(Args)]
pub(super) struct Saved {
    /// The claim. You can still read the backups of a deleted claim. To read the backups of a claim in another
    /// namespace, write NAMESPACE/CLAIM.
    #[arg(value_parser = source)]
    pub(super) claim: String,
    /// The VolumeBackup whose destination is used. Needed only if several VolumeBackups match the claim.
    #[arg(long, value_name = "NAME")]
    volume_backup: Option<String>,
}

/// What the cluster has of a [`Saved`] claim.
pub(super) struct Found {
    pub(super) claim: Option<PersistentVolumeClaim>,
    pub(super) volume_backup: String,
}

impl Saved {
    /// The claim's name without its namespace.
    pub(super) fn name(&self) -> &str {
        self.claim.rsplit('/').next().unwrap_or_default()
    }

    pub(super) async fn find(&self, api: &Api<'_>, global: &Global) -> anyhow::Result<Found> {
        ensure!(
            global.node.is_none(),
            "the cluster chooses the node for work on backups: leave out --node"
        );
        let namespace = self.claim.split_once('/').map_or(api.namespace, |it| it.0);
        let home = Api { namespace, ..*api };
        let claim = if_allowed(home.get::<PersistentVolumeClaim>(self.name()).await)?;
        let all: Vec<VolumeBackup> = api.list(Some(api.namespace)).await?;
        let chosen = choose(&all, claim.as_ref(), self.volume_backup.as_deref());
        let chosen = chosen.with_context(|| format!("namespace {}", api.namespace))?;
        Ok(Found {
            claim,
            volume_backup: chosen.to_owned(),
        })
    }
}

fn source(text: &str) -> Result<String, String> {
    source_rule(text).map_or_else(|| Ok(text.to_owned()), Err)
}

/// Checks the value of `--backup`.
pub(super) fn id_or_time(text: &str) -> Result<String, String> {
    backup_rule(text).map_or_else(|| Ok(text.to_owned()), Err)
}

/// The name of the one VolumeBackup that fits. If none selects the claim, each may still have backups of it.
pub(super) fn choose<'a>(
    all: &'a [VolumeBackup],
    claim: Option<&PersistentVolumeClaim>,
    wanted: Option<&str>,
) -> anyhow::Result<&'a str> {
    let name = |backup: &'a VolumeBackup| backup.metadata.name.as_deref().unwrap_or_default();
    let mut names = Vec::from_iter(all.iter().map(name));
    if let Some(wanted) = wanted {
        let found = names.into_iter().find(|name| *name == wanted);
        return found.with_context(|| {
            format!("there is no VolumeBackup {wanted} (see `kubectl get volumebackups`)")
        });
    }
    let selects = |backup: &&VolumeBackup| claim.is_some_and(|claim| backup.selects(claim));
    let selecting = Vec::from_iter(all.iter().filter(selects).map(name));
    if !selecting.is_empty() {
        names = selecting;
    }
    match names[..] {
        [only] => Ok(only),
        [] => bail!(
            "there is no VolumeBackup: create one, as docs/reference/storage/volume-backups.md shows"
        ),
        _ => bail!(
            "several VolumeBackups fit: give --volume-backup with one of {}",
            names.join(", ")
        ),
    }
}

pub(super) async fn start(
    api: &Api<'_>,
    spec: VolumeBackupRunSpec,
) -> anyhow::Result<VolumeBackupRun> {
    let claim = String::from_iter(spec.claim_name.chars().take(40));
    let prefix = format!("{}-{:?}-", claim.trim_end_matches('.'), spec.operation);
    let metadata = json!({"generateName": prefix.to_lowercase()});
    api.create(json!({"metadata": metadata, "spec": spec}))
        .await
}

pub(super) fn name(run: &VolumeBackupRun) -> &str {
    run.metadata.name.as_deref().unwrap_or_default()
}

/// Returns the run once it has ended. It tells on stderr what the run waits for, and how far it is.
pub(super) async fn follow(
    api: &Api<'_>,
    mut run: VolumeBackupRun,
) -> anyhow::Result<VolumeBackupRun> {
    let name = name(&run).to_owned();
    let (mut last_response, mut last_progress) = (Instant::now(), Instant::now());
    let (mut message, mut progress) = (String::new(), String::new());
    loop {
        match api.get::<VolumeBackupRun>(&name).await {
            Ok(found) => {
                run = found.with_context(|| format!("the run {name} was deleted"))?;
                last_response = Instant::now();
            }
            Err(error) if is_passing(&error) && last_response.elapsed() < OUTAGE_MAX => {}
            Err(error) => return Err(error.context(format!("the run {name} goes on"))),
        }
        if run.has_ended() {
            return Ok(run);
        }
        tell(&mut message, run.status.message.clone());
        if !run.status.pod_name.is_empty() && last_progress.elapsed() >= PROGRESS_PERIOD {
            // Only the status decides: the pod may not have started, or be gone.
            let news = if run.status.message.is_empty() {
                progress_in(&log(api, &run, "?tailLines=5").await.unwrap_or_default())
            } else {
                let pod = &run.status.pod_name;
                let selector = format!("involvedObject.name%3D{pod}%2Ctype%3DWarning");
                newest_message(api.select(&selector).await.unwrap_or_default())
            };
            tell(&mut progress, news.unwrap_or_default());
            last_progress = Instant::now();
        }
        sleep(WAIT_PERIOD).await;
    }
}

/// Fails with the message of a failed run, and warns with that of a good one.
pub(super) fn judge(run: &VolumeBackupRun) -> anyhow::Result<()> {
    let message = &run.status.message;
    if run.status.phase == Some(BackupPhase::Failed) {
        bail!("the run {} has failed: {message}", name(run));
    }
    if !message.is_empty() {
        output::warn(message);
    }
    Ok(())
}

/// The lines for programs in the log of a run's pod.
pub(super) async fn log(
    api: &Api<'_>,
    run: &VolumeBackupRun,
    query: &str,
) -> anyhow::Result<Vec<Line>> {
    let pod = &run.status.pod_name;
    let path = format!("{}/log{query}", api.path::<Pod>(pod));
    let log = api.client.get_text(&path).await;
    let log = log.with_context(|| format!("read the log of the pod {pod}"))?;
    let lines = log.lines().filter_map(|it| serde_json::from_str(it).ok());
    Ok(lines.collect())
}

fn is_passing(error: &anyhow::Error) -> bool {
    !matches!(refusal(error), Some(401 | 403))
}

/// Prints `text` unless it was the last one.
pub(super) fn tell(last: &mut String, text: String) {
    if !text.is_empty() && text != *last {
        eprintln!("{}", escape(&text));
        *last = text;
    }
}

/// Only a pod's events say why it cannot mount a volume.
fn newest_message(mut events: Vec<Event>) -> Option<String> {
    events.sort_by_key(|event| event.last_timestamp.as_ref().map(|time| time.0));
    events.pop()?.message
}

fn progress_in(lines: &[Line]) -> Option<String> {
    lines.iter().rev().find_map(|line| match line {
        Line::Progress { done, total: 0 } => Some(format!("{} done", size(*done))),
        Line::Progress { done, total } => Some(format!("{} of {} done", size(*done), size(*total))),
        Line::Backup { .. } | Line::Entry { .. } => None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::from_value;

    use super::*;

    #[test]
    fn flag_is_needed_only_if_several_volume_backups_fit() {
        let all = ["db", "web"].map(|app| {
            let spec = json!({"claimSelector": {"matchLabels": {"app": app}}});
            from_value::<VolumeBackup>(json!({"metadata": {"name": app}, "spec": spec})).unwrap()
        });
        let claim = json!({"metadata": {"labels": {"app": "web"}}});
        let claim: PersistentVolumeClaim = from_value(claim).unwrap();
        for (count, claim, wanted, expected) in [
            (2, Some(&claim), None, "web"),
            (2, Some(&claim), Some("db"), "db"),
            (1, None, None, "db"),
            (2, None, None, "several VolumeBackups fit"),
            (2, None, Some("bd"), "there is no VolumeBackup bd"),
            (0, None, None, "there is no VolumeBackup: create"),
        ] {
            let chosen = choose(&all[..count], claim, wanted);
            let chosen = chosen.map_or_else(|error| error.to_string(), str::to_owned);
            assert!(chosen.starts_with(expected), "{chosen}");
        }
    }

    #[test]
    fn newest_warning_of_a_waiting_pod_is_told() {
        let events = [(2, "no mount"), (1, "no node")].map(|(day, message)| {
            let time = format!("2030-01-0{day}T00:00:00Z");
            let event = json!({"metadata": {}, "involvedObject": {}, "lastTimestamp": time, "message": message});
            from_value::<Event>(event).unwrap()
        });
        assert_eq!(newest_message(events.to_vec()).unwrap(), "no mount");
        assert_eq!(newest_message(Vec::new()), None);
    }

    #[test]
    fn newest_progress_is_told() {
        let lines = [(1024, 0), (2048, 4096)].map(|(done, total)| Line::Progress { done, total });
        assert_eq!(progress_in(&lines[..1]).unwrap(), "1Ki done");
        assert_eq!(progress_in(&lines).unwrap(), "2Ki of 4Ki done");
    }
}
