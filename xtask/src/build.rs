//! Building everything once, in the order in which one thing needs another.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use fairlead_files::{Survives, write_atomically};
use testbed::{Progress, Workspace};

use crate::cache::crates;
use crate::{cargo, image};

/// The programs that a cluster and its user run.
const CLUSTER: &str = "--bin fairlead-control --bin fairlead-agent --bin fairlead-proxy --bin fairlead-follower --bin netctl --bin traffic --bin xtask";

/// Builds the eBPF objects, every program, and the example's image.
///
/// # Errors
/// One does not build.
pub(crate) fn everything(workspace: &Workspace, progress: &Progress) -> Result<()> {
    ebpf(workspace, progress)?;
    programs(workspace, progress, "--bins")
}

/// Builds the programs that a cluster runs, and the example's image.
///
/// # Errors
/// One does not build.
pub(crate) fn cluster(workspace: &Workspace, progress: &Progress) -> Result<()> {
    programs(workspace, progress, CLUSTER)
}

/// Always selects from the whole workspace. A single package's dependencies have other features, so cargo would
/// compile them again.
fn programs(workspace: &Workspace, progress: &Progress, chosen: &str) -> Result<()> {
    crates::restore(workspace, progress)?;
    progress
        .step("build: compile the programs (minutes the first time, then only what has changed)");
    cargo::run(workspace, &format!("build --workspace {chosen}"))?;
    crates::save(workspace, progress)?;
    image::build(workspace, progress)
}

/// Builds all eBPF objects and puts them in `target/bpf`.
///
/// # Errors
/// One does not build.
pub(crate) fn ebpf(workspace: &Workspace, progress: &Progress) -> Result<()> {
    objects(&fairlead_ebpf_build::ALL, workspace, progress)
}

/// Like [`ebpf`], for some of the objects.
///
/// # Errors
/// One does not build.
pub(crate) fn objects(objects: &[&str], workspace: &Workspace, progress: &Progress) -> Result<()> {
    crates::restore(workspace, progress)?;
    progress.step("build: compile the eBPF objects");
    let built = fairlead_ebpf_build::build(workspace.root(), workspace.target(), objects)?;
    let folder = workspace.target().join("bpf");
    fs::create_dir_all(&folder).with_context(|| format!("create {}", folder.display()))?;
    for object in objects {
        publish(
            &built.folder.join(object),
            &folder.join(format!("{object}.o")),
        )?;
    }
    progress.step(format!("build: deepest stack {}", built.deepest));
    if let Some((program, maps)) = built.maps.iter().max_by_key(|(_, maps)| **maps) {
        progress.step(format!(
            "build: most maps in one program: {maps}, {program}"
        ));
    }
    progress.step(format!("build: {}", folder.display()));
    Ok(())
}

/// Copies an object into place, unless it is there already: whatever depends on it would be built anew. A file of
/// its own takes the place of the old one, which may have other names (hard links) and readers.
fn publish(built: &Path, object: &Path) -> Result<()> {
    let bytes = fs::read(built).with_context(|| format!("read {}", built.display()))?;
    if fs::read(object).is_ok_and(|present| present == bytes) {
        return Ok(());
    }
    write_atomically(object, &bytes, Survives::ProcessCrash)
        .with_context(|| format!("write {}", object.display()))
}
