//! Copies compiled third-party crates between the cache and the target folder.
//!
//! Cargo still checks each copied crate, and compiles it again if a version, feature or flag differs. Our own crates
//! are never copied: cargo judges their sources by modification time, which says nothing across clones.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use testbed::{Progress, Workspace};

use super::Cache;
use crate::cargo;

/// The folders below `target` in which cargo compiles for `up` and `test`.
const PROFILES: [&str; 4] = [
    "debug",
    "bpf-build/release",
    "bpf-build/bpfel-unknown-none/release",
    "bpf-lint/release",
];
const LOCK_FILES: [&str; 2] = ["Cargo.lock", "dataplane-ebpf/Cargo.lock"];
/// In a target folder, this file says that the cache was copied in. In the cache, it says that the copy is complete.
const STAMP: &str = "crates-copied";

/// Fills a new target folder from the cache.
///
/// # Errors
/// A folder cannot be read or written.
pub(crate) fn restore(workspace: &Workspace, progress: &Progress) -> Result<()> {
    restore_into(workspace.target(), progress)
}

/// Like [`restore`], for the target folder of another tree.
///
/// # Errors
/// A folder cannot be read or written.
pub(crate) fn restore_into(target: &Path, progress: &Progress) -> Result<()> {
    let stamp = target.join(STAMP);
    if stamp.exists() {
        return Ok(());
    }
    fs::create_dir_all(target).with_context(|| format!("make {}", target.display()))?;
    let cache = open()?;
    if cache.folder.join(STAMP).exists() {
        progress.step(format!(
            "build: copy crates from {}",
            cache.folder.display()
        ));
        replace(&cache.folder, target)?;
    }
    fs::write(&stamp, "").with_context(|| format!("write {}", stamp.display()))
}

/// Replaces the crates in `target`, which were compiled for xtask and would be newer than their cached users.
///
/// Cargo must compile the users of a replaced crate again. It would not notice, because the copy is older than they are.
fn replace(cache: &Path, target: &Path) -> Result<()> {
    let builds = third_party(target, &BTreeSet::new()).into_iter();
    let records = builds.map(|build| target.join(build).join("fingerprint"));
    for folder in records.filter(|folder| folder.exists()) {
        fs::remove_dir_all(&folder).with_context(|| format!("remove {}", folder.display()))?;
    }
    copy(cache, &third_party(cache, &BTreeSet::new()), target)
}

/// Replaces the cached crates by those of the target folder, if it has any that the cache lacks.
///
/// # Errors
/// A folder cannot be read or written.
pub(crate) fn save(workspace: &Workspace, progress: &Progress) -> Result<()> {
    let mut ours = BTreeSet::new();
    for lock_file in LOCK_FILES {
        let text = fs::read_to_string(workspace.root().join(lock_file))
            .with_context(|| format!("read {lock_file}"))?;
        ours.extend(local_packages(&text));
    }
    let files = third_party(workspace.target(), &ours);
    let cache = open()?;
    let stamp = cache.folder.join(STAMP);
    if stamp.exists() && files.is_subset(&third_party(&cache.folder, &ours)) {
        return Ok(());
    }
    progress.step(format!("build: keep crates in {}", cache.folder.display()));
    let _ = fs::remove_file(&stamp);
    fs::remove_dir_all(&cache.folder)
        .and_then(|()| fs::create_dir(&cache.folder))
        .with_context(|| format!("empty {}", cache.folder.display()))?;
    copy(workspace.target(), &files, &cache.folder)?;
    fs::write(&stamp, "").with_context(|| format!("write {}", stamp.display()))
}

/// Opens this compiler's part of the cache.
fn open() -> Result<Cache> {
    let version = cargo::probe("rustc", &["--version"]).context("run rustc")?;
    let version = version.split(' ').nth(1).unwrap_or_default();
    Cache::open(&format!("crates-{version}"))
}

/// The names of the packages in a lock file that come from no registry.
fn local_packages(lock_file: &str) -> impl Iterator<Item = String> {
    let packages = lock_file.split("[[package]]").skip(1);
    packages
        .filter(|package| !package.contains("\nsource = "))
        .filter_map(|package| Some(package.split('"').nth(1)?.to_owned()))
}

/// The builds in `target` of all packages but `ours`, relative to it. Each is a folder `build/PACKAGE/HASH`.
fn third_party(target: &Path, ours: &BTreeSet<String>) -> BTreeSet<PathBuf> {
    let below = |folder: PathBuf| {
        let entries = fs::read_dir(target.join(&folder))
            .into_iter()
            .flatten()
            .flatten();
        entries.map(move |entry| folder.join(entry.file_name()))
    };
    let packages = PROFILES
        .iter()
        .flat_map(|profile| below(Path::new(profile).join("build")));
    packages
        .filter(|package| !ours.iter().any(|own| package.ends_with(own)))
        .flat_map(below)
        .collect()
}

/// Copies with the modification times, which cargo compares.
fn copy(from: &Path, files: &BTreeSet<PathBuf>, to: &Path) -> Result<()> {
    if files.is_empty() {
        return Ok(());
    }
    let mut cp = Command::new("cp");
    cp.current_dir(from)
        .args(["--archive", "--parents", "--remove-destination"])
        .args(files)
        .arg(to);
    let what = format!("copy crates from {} to {}", from.display(), to.display());
    cargo::run_to_end(&mut cp, &what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_crates_from_a_registry_are_copied() {
        let lock_file = "version = 4\n\n[[package]]\nname = \"fairlead-api\"\nversion = \"0.2.0\"\n\n\
            [[package]]\nname = \"aya-obj\"\nversion = \"0.3.0\"\nsource = \"registry\"\n";
        let theirs = [
            "debug/build/aya-obj/1a/fingerprint/lib-aya_obj",
            "debug/build/aya-obj/1a/out/libaya_obj-1a.rlib",
            "debug/build/aya-obj/2b/run/stdout",
        ];
        let ours = [
            "debug/build/fairlead-api/3c/fingerprint/lib-fairlead_api",
            "debug/build/fairlead-api/3c/out/libfairlead_api-3c.rlib",
            "debug/netctl",
        ];
        let (target, cache) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (target, cache) = (target.path(), cache.path());
        for file in theirs.iter().chain(&ours).map(|file| target.join(file)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            let file = fs::File::create(file).unwrap();
            file.set_modified(std::time::UNIX_EPOCH).unwrap();
        }
        let files = third_party(target, &local_packages(lock_file).collect());
        copy(target, &files, cache).unwrap();
        for file in theirs {
            let modified = cache.join(file).metadata().unwrap().modified().unwrap();
            assert_eq!(modified, std::time::UNIX_EPOCH, "{file}");
        }
        for file in ours {
            assert!(!cache.join(file).exists(), "{file}");
        }
    }

    #[test]
    fn only_cached_crates_count_as_compiled_after_a_copy() {
        let [cache, target] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (cached, own) = (
            "debug/build/serde/1a/fingerprint",
            "debug/build/testbed/2b/fingerprint",
        );
        fs::create_dir_all(cache.path().join(cached)).unwrap();
        fs::create_dir_all(target.path().join(own)).unwrap();
        replace(cache.path(), target.path()).unwrap();
        assert!(target.path().join(cached).exists() && !target.path().join(own).exists());
    }
}
