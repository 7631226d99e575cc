//! The runner's own files. Only the release that wrote them reads them.

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use fairlead_files::{Survives, remove_tree_if_any, write_atomically};
use fairlead_upgrade::{RUNNER_DIR, Version};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::plan::Packages;

/// The folder of the downloaded packages.
pub(super) const NEW: &str = "new";
/// The folder of the packages that were installed at the time of the download.
pub(super) const OLD: &str = "old";
/// A [`Download`], once both folders are complete.
pub(super) const DOWNLOAD: &str = "download.json";
/// A [`super::plan::Progress`].
pub(super) const PROGRESS: &str = "progress.json";
/// A copy of this program, which the unit prefers to the installed one.
pub(super) const PROGRAM: &str = "fairlead";

#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct Download {
    pub(super) from: Packages,
    pub(super) to: Version,
}

pub(super) fn path(name: &str) -> PathBuf {
    Path::new(RUNNER_DIR).join(name)
}

pub(super) fn load<T: DeserializeOwned>(name: &str) -> Result<Option<T>> {
    let parsed = match fs::read(path(name)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        read => read.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
    };
    parsed.with_context(|| format!("cannot read {RUNNER_DIR}/{name}"))
}

pub(super) fn save(name: &str, value: &impl Serialize) -> Result<()> {
    let bytes = serde_json::to_vec_pretty(value)?;
    write_atomically(&path(name), &bytes, Survives::PowerLoss)
        .with_context(|| format!("cannot write {RUNNER_DIR}/{name}"))
}

pub(super) fn remove(names: &[&str]) -> Result<()> {
    names.iter().try_for_each(|name| {
        remove_tree_if_any(&path(name))
            .with_context(|| format!("cannot delete {RUNNER_DIR}/{name}"))
    })
}

/// The packages in [`NEW`] or [`OLD`].
pub(super) fn packages(name: &str) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(path(name));
    let entries = entries.with_context(|| format!("cannot read {RUNNER_DIR}/{name}"))?;
    let files = entries.flatten().map(|entry| entry.path());
    let mut files = Vec::from_iter(files.filter(|it| it.extension() == Some("deb".as_ref())));
    files.sort();
    Ok(files)
}

/// Makes a folder's packages survive a loss of power.
pub(super) fn sync(name: &str) -> Result<()> {
    let mut files = packages(name)?.into_iter().chain([path(name)]);
    let synced = files.try_for_each(|file| File::open(file)?.sync_all());
    synced.with_context(|| format!("cannot write {RUNNER_DIR}/{name}"))
}

pub(super) fn keep_program() -> Result<()> {
    let copy = || -> io::Result<()> {
        let unfinished = path(PROGRAM).with_extension("tmp");
        fs::copy("/proc/self/exe", &unfinished)?;
        File::open(&unfinished)?.sync_all()?;
        fs::rename(unfinished, path(PROGRAM))
    };
    copy().with_context(|| format!("cannot write {RUNNER_DIR}/{PROGRAM}"))
}
