//! Saves a claim, and removes the backups that no rule keeps.

use std::fs;
use std::io::SeekFrom;
use std::os::unix::fs::MetadataExt as _;

use fairlead_api::volume_backup::BackupRetention;
use fairlead_api::volume_backup::mover::{Outcome, Task};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::Deserialize;
use tokio::fs::File;
use tokio::io::{AsyncBufRead, AsyncReadExt, AsyncSeekExt, AsyncWriteExt};
use tokio::process::ChildStdin;

use crate::catalog::{Backup, Content, Root, series_tag, unready_series};
use crate::failure::Failure;
use crate::hook::{Call, Hook};
use crate::log::Meter;
use crate::paths::Paths;
use crate::restic::{Restic, next_line};

/// restic's code for a backup that lacks some files.
const INCOMPLETE: i32 = 3;
const LOST_AND_FOUND: &str = "lost+found";
const DEVICE_CHUNK_BYTES: usize = 1 << 20;

/// One backup to make.
pub(crate) struct Saving<'a> {
    pub(crate) restic: &'a Restic,
    pub(crate) task: &'a Task,
    pub(crate) paths: &'a Paths,
    pub(crate) series: &'a str,
    pub(crate) exclude: &'a [String],
}

/// What restic reads from its input.
enum Source {
    Dump(Call),
    Device(File),
    Text(Option<Vec<u8>>),
}

/// A line of `restic backup --json`: its progress, or its summary.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Report {
    message_type: String,
    bytes_done: u64,
    total_bytes: u64,
    snapshot_id: String,
    total_bytes_processed: u64,
    data_added: u64,
}

impl Saving<'_> {
    pub(crate) async fn run(&self, keep: Option<&BackupRetention>) -> Result<Outcome, String> {
        self.restic.open_for_backup().await?;
        self.call(Hook::Before).await?;
        let (was_ready, unready_series) =
            (self.unready_pod().is_none(), unready_series(self.series));
        let mut series = if was_ready {
            self.series
        } else {
            &unready_series
        };
        let saved = Saving { series, ..*self }.save().await;
        let resumed = self.call(Hook::After).await;
        let mut outcome = saved?;
        let first_id = outcome.backup.clone();
        let mut warnings = Vec::from_iter(resumed.err());
        let unready_pod = self.unready_pod();
        if let Some(pod) = unready_pod.as_ref().filter(|_| was_ready) {
            let id = &outcome.backup;
            let marked = Backup::mark_unready(self.restic, id, series).await;
            outcome.backup = marked.map_err(|error| {
                format!("the pod {pod} was not ready, but the backup {id} counts as good: remove it by `restic forget` ({error})")
            })?;
            series = &unready_series;
        }
        if !outcome.warning.is_empty() {
            // A doubtful backup must not displace a whole one.
            warnings.push(outcome.warning);
            match Backup::mark_partial(self.restic, &outcome.backup, &first_id).await {
                Ok(id) => outcome.backup = id,
                Err(error) => warnings.push(format!("its restore may not warn of that: {error}")),
            }
        } else if let Some(arguments) = keep.and_then(|keep| forget_arguments(series, keep))
            && let Err(error) = self.restic.run(&arguments).await
        {
            warnings.push(format!("old backups were not removed: {error}"));
        }
        if let Some(pod) = unready_pod {
            let why = format!(
                "the pod {pod} was not ready, so the data may be incomplete. They were saved as {}, which displaces no \
                 good backup: make the pod ready, or delete it",
                outcome.backup
            );
            warnings.insert(0, why);
            return Err(warnings.join("; "));
        }
        outcome.warning = warnings.join("; ");
        Ok(outcome)
    }

    /// The claim's pod, once the controller has seen it unready.
    fn unready_pod(&self) -> Option<String> {
        let name = fs::read_to_string(&self.paths.unready_pod).ok();
        name.filter(|name| !name.is_empty())
    }

    async fn call(&self, hook: Hook) -> Result<(), String> {
        let mut hooks = self.task.hooks.iter();
        if hooks.all(|hooks| hooks.before.is_empty() && hooks.after.is_empty()) {
            return Ok(());
        }
        Call::run(&self.paths.hooks, hook).await
    }

    async fn save(&self) -> Result<Outcome, String> {
        let hooks = self.task.hooks.as_ref();
        if let Some(hooks) = hooks.filter(|hooks| !hooks.dump.is_empty()) {
            let call = Call::open(&self.paths.hooks, Hook::Dump).await?;
            let content = Content::Output(hooks.dump_file.clone());
            return self.save_input(&content, None, Source::Dump(call), 0).await;
        }
        if !self.task.is_block {
            return self.save_files().await;
        }
        let mut device = File::open(&self.paths.device).await.map_err(unreadable)?;
        let bytes = device.seek(SeekFrom::End(0)).await.map_err(unreadable)?;
        device.rewind().await.map_err(unreadable)?;
        let source = Source::Device(device);
        self.save_input(&Content::Block, None, source, bytes).await
    }

    async fn save_files(&self) -> Result<Outcome, String> {
        let data = &self.paths.data;
        let found = fs::metadata(data).map_err(unreadable)?;
        let root = Some(Root {
            uid: found.uid(),
            gid: found.gid(),
            mode: found.mode() & 0o7777,
        });
        let time = Timestamp::now();
        let mut arguments = self.arguments(&Content::Files, root, time);
        arguments.push(format!("--exclude={data}/{LOST_AND_FOUND}"));
        let patterns = self.exclude.iter().map(|pattern| anchored(pattern, data));
        arguments.extend(patterns.map(|pattern| format!("--exclude={pattern}")));
        arguments.push(".".to_owned());
        let mut process = self.restic.start_in(data, &arguments)?;
        let summary = follow(&mut process.stdout, 0).await;
        let warning = match process.end().await {
            Ok(()) => String::new(),
            Err(failure) if failure.code == Some(INCOMPLETE) && summary.is_some() => format!(
                "the backup lacks files that vanished or could not be read, so no old backup was removed: \
                 exclude them, or save a snapshot ({})",
                failure.text
            ),
            Err(failure) if failure.says("snapshot is empty") => {
                return self.save_empty(root, &failure).await;
            }
            Err(failure) => return Err(self.restic.explain(&failure)),
        };
        Ok(Outcome {
            warning,
            ..outcome(summary, time)?
        })
    }

    async fn save_empty(&self, root: Option<Root>, refusal: &Failure) -> Result<Outcome, String> {
        let mut entries = fs::read_dir(&self.paths.data).map_err(unreadable)?;
        let is_bare = entries.all(|entry| entry.is_ok_and(|it| it.file_name() == LOST_AND_FOUND));
        if !is_bare {
            check_all_excluded(self.exclude, refusal)?;
        }
        let source = Source::Text(Some(b"The volume had no files.\n".to_vec()));
        let mut outcome = self.save_input(&Content::Empty, root, source, 0).await?;
        outcome.bytes = 0;
        if !is_bare {
            outcome.warning =
                "the backup is empty, but the volume is not: check spec.exclude".to_owned();
        }
        Ok(outcome)
    }

    async fn save_input(
        &self,
        content: &Content,
        root: Option<Root>,
        source: Source,
        total: u64,
    ) -> Result<Outcome, String> {
        let time = Timestamp::now();
        let mut process = self.restic.start(&self.arguments(content, root, time))?;
        let summary = tokio::select! {
            Err(error) = feed(source, &mut process.stdin) => return Err(error),
            summary = follow(&mut process.stdout, total) => summary,
        };
        self.restic.finish(process).await?;
        outcome(summary, time)
    }

    fn arguments(&self, content: &Content, root: Option<Root>, time: Timestamp) -> Vec<String> {
        let mut arguments = Vec::from(["backup", "--json", "--host=fairlead"].map(str::to_owned));
        // The run's status then has the very time by which a restore finds this backup.
        arguments.push(format!("--time={}", time.strftime("%Y-%m-%d %H:%M:%S")));
        let tags = [series_tag(self.series), content.tag()];
        let tags = tags.into_iter().chain(root.map(Root::tag));
        arguments.extend(tags.map(|tag| format!("--tag={tag}")));
        if let Some(name) = content.file_name() {
            arguments.extend(["--stdin".to_owned(), format!("--stdin-filename={name}")]);
        }
        arguments
    }
}

impl Source {
    async fn next(&mut self) -> Result<Option<Vec<u8>>, String> {
        match self {
            Self::Dump(call) => call.next().await,
            Self::Device(device) => {
                let mut chunk = Vec::with_capacity(DEVICE_CHUNK_BYTES);
                let count = device.read_buf(&mut chunk).await.map_err(unreadable)?;
                Ok((count > 0).then_some(chunk))
            }
            Self::Text(text) => Ok(text.take()),
        }
    }
}

/// restic also calls a backup empty if it can read no file. A restore would then bring back nothing, and succeed.
fn check_all_excluded(exclude: &[String], refusal: &Failure) -> Result<(), String> {
    if !exclude.is_empty() && refusal.is_one_line() {
        return Ok(());
    }
    Err(format!(
        "none of the volume's files could be read: let root read them, on NFS by no_root_squash ({})",
        refusal.text
    ))
}

/// Closes restic's input only after the source has ended well, because restic then saves what it has.
async fn feed(mut source: Source, stdin: &mut Option<ChildStdin>) -> Result<(), String> {
    let pipe = stdin.as_mut().expect("stdin was asked to be a pipe");
    let mut is_empty = true;
    while let Some(chunk) = source.next().await? {
        is_empty = false;
        if pipe.write_all(&chunk).await.is_err() {
            // restic has ended, and says why.
            return Ok(());
        }
    }
    if is_empty {
        return Err(
            "there was nothing to save: a backup command must write to its standard output"
                .to_owned(),
        );
    }
    *stdin = None;
    Ok(())
}

/// Shows restic's progress, and returns its summary. `total` is 0 unless the caller knows better than restic.
async fn follow(output: &mut (impl AsyncBufRead + Unpin), total: u64) -> Option<Report> {
    let (mut meter, mut summary) = (Meter::default(), None);
    while let Some(line) = next_line(output).await {
        let report: Report = serde_json::from_str(&line).unwrap_or_default();
        if report.message_type == "status" {
            meter.show(report.bytes_done, total.max(report.total_bytes));
        } else if !report.snapshot_id.is_empty() {
            summary = Some(report);
        }
    }
    summary
}

fn outcome(summary: Option<Report>, time: Timestamp) -> Result<Outcome, String> {
    let summary =
        summary.ok_or("restic has named no backup: the node needs version 0.14 or later")?;
    Ok(Outcome {
        // Later versions give the long id.
        backup: summary.snapshot_id.chars().take(8).collect(),
        backup_time: Some(Time(time)),
        bytes: summary.total_bytes_processed,
        added_bytes: summary.data_added,
        ..Outcome::default()
    })
}

/// restic matches whole paths, so a bare `data` would match the mount point, and leave everything out.
fn anchored(pattern: &str, root: &str) -> String {
    match pattern.strip_prefix('!') {
        Some(rest) => format!("!{}", anchored(rest, root)),
        None if pattern.starts_with('/') => format!("{root}{pattern}"),
        None => format!("{root}/**/{pattern}"),
    }
}

/// `None` if `keep` has no rule.
fn forget_arguments(series: &str, keep: &BackupRetention) -> Option<Vec<String>> {
    let rules = [
        ("last", keep.last),
        ("hourly", keep.hourly),
        ("daily", keep.daily),
        ("weekly", keep.weekly),
        ("monthly", keep.monthly),
        ("yearly", keep.yearly),
    ];
    let rules = Vec::from_iter(rules.into_iter().filter_map(|(name, count)| {
        let count = count.filter(|count| *count > 0)?;
        Some(format!("--keep-{name}={count}"))
    }));
    if rules.is_empty() {
        return None;
    }
    let mut arguments = Vec::from(["forget", "--prune", "--group-by="].map(str::to_owned));
    arguments.push(format!("--tag={}", series_tag(series)));
    arguments.extend(rules);
    Some(arguments)
}

fn unreadable(error: std::io::Error) -> String {
    format!("cannot read the volume: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_only_within_the_volume() {
        for (pattern, expected) in [
            ("/cache", "/data/cache"),
            ("data", "/data/**/data"),
            ("!*.db", "!/data/**/*.db"),
        ] {
            assert_eq!(anchored(pattern, "/data"), expected);
        }
    }

    #[test]
    fn unreadable_files_do_not_pass_for_excluded_ones() {
        let patterns = ["/cache".to_owned()];
        for (exclude, text, expected) in [
            (&patterns[..], "Fatal: snapshot is empty", true),
            (&patterns[..], "/data/db; Fatal: snapshot is empty", false),
            (&patterns[..0], "Fatal: snapshot is empty", false),
        ] {
            let (code, text) = (Some(1), text.to_owned());
            let refusal = Failure { code, text };
            let checked = check_all_excluded(exclude, &refusal);
            assert_eq!(checked.is_ok(), expected, "{exclude:?} {refusal:?}");
        }
    }

    #[test]
    fn only_the_own_series_is_thinned_and_only_by_a_rule() {
        let mut keep = BackupRetention {
            last: Some(0),
            ..BackupRetention::default()
        };
        assert_eq!(forget_arguments("a.1", &keep), None);
        keep.daily = Some(7);
        assert_eq!(
            forget_arguments("a.1", &keep).unwrap().join(" "),
            "forget --prune --group-by= --tag=series=a.1 --keep-daily=7"
        );
    }

    #[tokio::test]
    async fn summaries_of_old_and_new_versions_give_the_short_id() {
        for id in ["a753e009", "a753e0094b0dfe10bd37ae6de9c774d0"] {
            let output = format!(
                "{{\"message_type\":\"status\",\"percent_done\":0}}\n\
                 {{\"message_type\":\"summary\",\"data_added\":5,\"total_bytes_processed\":9,\"snapshot_id\":\"{id}\"}}\n"
            );
            let summary = follow(&mut output.as_bytes(), 0).await;
            let made = outcome(summary, Timestamp::UNIX_EPOCH).unwrap();
            assert_eq!(
                (made.backup.as_str(), made.bytes, made.added_bytes),
                ("a753e009", 9, 5)
            );
        }
    }
}
