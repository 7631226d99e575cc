//! Fills a new claim from a backup.

use std::fs::{self, Permissions};
use std::io::{self, SeekFrom};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::Path;

use fairlead_api::volume_backup::inner_path_rule;
use fairlead_api::volume_backup::mover::{DATA_DIR, Outcome};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use nix::sys::statvfs::statvfs;
use serde::Deserialize;
use tokio::fs::{File, OpenOptions};
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt, BufWriter};

use crate::catalog::{Backup, Content};
use crate::failure::Failure;
use crate::log::{Meter, PROGRESS_INTERVAL};
use crate::paths::Paths;
use crate::restic::Restic;

const CHUNK_BYTES: usize = 1 << 20;
const ROOT_REFUSED: &str = "the volume does not let root create files or set their owners: export it with \
    no_root_squash, or restore into another class";

/// The response of `restic stats`.
#[derive(Deserialize)]
struct Stats {
    total_size: u64,
}

/// One backup on its way into a volume.
struct Restoring<'a> {
    restic: &'a Restic,
    paths: &'a Paths,
    backup: &'a Backup,
    bytes: u64,
}

/// Returns when the data would survive a loss of power.
pub(crate) async fn run(
    restic: &Restic,
    paths: &Paths,
    wanted: &str,
    is_block: bool,
) -> Result<Outcome, String> {
    let backup = Backup::find(restic, wanted).await?;
    let content = backup.content();
    check_fit(&content, is_block)?;
    let bytes = if content == Content::Empty {
        0
    } else {
        let arguments = ["stats", "--json", "--no-lock", backup.id.as_str()];
        restic.ask::<Stats>(&arguments).await?.total_size
    };
    let restoring = Restoring {
        restic,
        paths,
        backup: &backup,
        bytes,
    };
    let mut warnings = Vec::new();
    if backup.is_partial() {
        warnings.push("the backup lacks files that vanished, could not be read, or were all excluded: check the data, or restore another backup".to_owned());
    }
    if backup.is_unready() {
        warnings.push("the claim's pod was not ready during the backup: check the data".to_owned());
    }
    if let Some(id) = &backup.skipped {
        warnings.push(format!(
            "the backup {id} is newer, but the claim's pod was not ready then: to restore it, name its id"
        ));
    }
    match &content {
        Content::Empty => {}
        Content::Files => restoring.files().await?,
        Content::Block => restoring.device().await?,
        Content::Output(path) => {
            restoring.output(path).await?;
            warnings.push(format!(
                "the backup is a command's output: the volume has only the file {path}, which the application must load"
            ));
        }
    }
    if !is_block {
        restoring.seal().map_err(unwritable)?;
    }
    Ok(Outcome {
        warning: warnings.join("; "),
        backup: backup.short_id,
        backup_time: Some(Time(backup.time)),
        bytes,
        ..Outcome::default()
    })
}

fn check_fit(content: &Content, is_block: bool) -> Result<(), String> {
    let mode = match (content, is_block) {
        (Content::Block, true) | (Content::Files | Content::Empty, false) => return Ok(()),
        (Content::Output(path), false) => {
            // Whoever can write to the repository chooses this path.
            let broken = inner_path_rule(path);
            return broken.map_or(Ok(()), |rule| {
                Err(format!("the backup's tag `file` {rule}"))
            });
        }
        (Content::Block, false) => "Block",
        (Content::Files | Content::Empty | Content::Output(_), true) => "Filesystem",
    };
    Err(format!(
        "this backup needs a claim with volumeMode: {mode}; create the claim again"
    ))
}

impl Restoring<'_> {
    async fn files(&self) -> Result<(), String> {
        let (data, id) = (self.paths.data.as_str(), self.backup.id.as_str());
        let has_sparse = self.restic.has_sparse().await?;
        let mut arguments = vec!["restore", "--no-lock", "--target", data, id];
        arguments.extend(has_sparse.then_some("--sparse"));
        let mut process = self.restic.start(&arguments)?;
        let mut ending = std::pin::pin!(process.end());
        let (mut meter, used_before) = (Meter::default(), used_bytes(data));
        let ended = loop {
            if let Ok(ended) = tokio::time::timeout(PROGRESS_INTERVAL, &mut ending).await {
                break ended;
            }
            // restic 0.14 reports no progress of a restore.
            let done = used_bytes(data).saturating_sub(used_before);
            meter.show(done.min(self.bytes), self.bytes);
        };
        ended.map_err(|failure| {
            if is_refused_by_volume(&failure) {
                return format!("{ROOT_REFUSED} ({})", failure.text);
            }
            if !failure.says("no space left on device") {
                return self.restic.explain(&failure);
            }
            let other = if has_sparse {
                ""
            } else {
                ", or restic 0.15 or later if files are sparse"
            };
            format!("{}{other}", self.too_small())
        })
    }

    async fn device(&self) -> Result<(), String> {
        let opened = OpenOptions::new()
            .write(true)
            .open(&self.paths.device)
            .await;
        let mut device = opened.map_err(unwritable)?;
        if device.seek(SeekFrom::End(0)).await.map_err(unwritable)? < self.bytes {
            return Err(self.too_small());
        }
        device.rewind().await.map_err(unwritable)?;
        self.copy_to(device).await
    }

    async fn output(&self, path: &str) -> Result<(), String> {
        let path = Path::new(&self.paths.data).join(path);
        if let Some(dir) = path.parent() {
            fs::create_dir_all(dir).map_err(unwritable)?;
        }
        let file = File::create(path).await.map_err(unwritable)?;
        self.copy_to(file).await
    }

    /// Copies the backup's only file.
    async fn copy_to(&self, file: File) -> Result<(), String> {
        let name = format!("/{}", self.backup.content().file_name().unwrap_or_default());
        let arguments = ["dump", "--no-lock", self.backup.id.as_str(), name.as_str()];
        let mut process = self.restic.start(&arguments)?;
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::StorageFull => self.too_small(),
            _ => unwritable(error),
        };
        let mut file = BufWriter::with_capacity(CHUNK_BYTES, file);
        let (mut chunk, mut done, mut meter) = (vec![0; CHUNK_BYTES], 0, Meter::default());
        while let count @ 1.. = process.stdout.read(&mut chunk).await.map_err(failed)? {
            file.write_all(&chunk[..count]).await.map_err(failed)?;
            done += count as u64;
            meter.show(done, self.bytes);
        }
        self.restic.finish(process).await?;
        file.flush().await.map_err(failed)?;
        file.get_ref().sync_all().await.map_err(failed)
    }

    /// Gives the volume's root its owner and mode, and writes everything to the disk.
    fn seal(&self) -> io::Result<()> {
        let data = &self.paths.data;
        if let Some(root) = self.backup.root() {
            chown(data, Some(root.uid), Some(root.gid))?;
            fs::set_permissions(data, Permissions::from_mode(root.mode))?;
        }
        Ok(nix::unistd::syncfs(fs::File::open(data)?)?)
    }

    fn too_small(&self) -> String {
        let mebibytes = self.bytes.div_ceil(1 << 20);
        format!("the claim has no capacity for the backup's {mebibytes}Mi: use a larger claim")
    }
}

fn used_bytes(dir: &str) -> u64 {
    statvfs(dir).map_or(0, |it| {
        (it.blocks() - it.blocks_free()) * it.fragment_size()
    })
}

/// A destination refuses with the same words, but names another path.
fn is_refused_by_volume(failure: &Failure) -> bool {
    failure.says(&format!(" {DATA_DIR}/"))
        && (failure.says("operation not permitted") || failure.says("permission denied"))
}

fn unwritable(error: io::Error) -> String {
    if error.kind() == io::ErrorKind::PermissionDenied {
        return format!("{ROOT_REFUSED} ({error})");
    }
    format!("cannot write to the volume: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_that_refuses_root_is_told_from_such_a_destination() {
        for (text, expected) in [
            ("Lchown: lchown /data/a: operation not permitted", true),
            ("mkdir /data/a: permission denied", true),
            (
                "open /destination/shop/data/data/0a: permission denied",
                false,
            ),
            ("write /data/a: no space left on device", false),
        ] {
            let (code, text) = (Some(1), text.to_owned());
            let failure = Failure { code, text };
            assert_eq!(is_refused_by_volume(&failure), expected, "{failure:?}");
        }
        let error = unwritable(io::ErrorKind::PermissionDenied.into());
        assert!(error.contains("no_root_squash"), "{error}");
    }

    #[test]
    fn backup_fits_only_its_kind_of_volume() {
        let output = |path: &str| Content::Output(path.to_owned());
        for (content, is_block, expected) in [
            (Content::Block, true, ""),
            (output("restore/dump.sql"), false, ""),
            (Content::Block, false, "volumeMode: Block"),
            (Content::Files, true, "volumeMode: Filesystem"),
            (output("../dump.sql"), false, "must be a relative path"),
        ] {
            let error = check_fit(&content, is_block).err().unwrap_or_default();
            assert!(error.contains(expected), "{content:?}: {error}");
            assert_eq!(error.is_empty(), expected.is_empty(), "{content:?}");
        }
    }
}
