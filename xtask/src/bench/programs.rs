//! Gathers what a benchmark runs in one folder: Fairlead's programs as packages have them, and the benchmarks' own.

use std::fs;

use anyhow::{Context, Result};
use testbed::{Progress, Workspace};

use crate::{build, cargo, dist, setup};

/// The folder below `target`.
const FOLDER: &str = "measured";
/// Always selecting all of them gives their dependencies the same features, so that these are compiled once.
const TOOL_PACKAGES: &str = "--package bench-* --package testbed";

/// The shipped programs that a cluster runs.
pub(super) const CLUSTER: &[&str] = &[
    "fairlead-control",
    "fairlead-agent",
    "fairlead-proxy",
    "fairlead-follower",
    "netctl",
];

/// Builds the `shipped` programs and the benchmarks' `tools`, and returns a workspace that has them all as its binaries.
pub(super) fn gather(
    shipped: &[&str],
    tools: &[&str],
    workspace: &Workspace,
    progress: &Progress,
) -> Result<Workspace> {
    setup::ensure(workspace, progress)?;
    build::ebpf(workspace, progress)?;
    if !shipped.is_empty() {
        dist::build(shipped, workspace, progress)?;
    }
    let chosen = tools.join(" --bin ");
    cargo::run_unwrapped(
        workspace,
        &format!("build --release {TOOL_PACKAGES} --bin {chosen}"),
    )?;

    let gathered = workspace.clone().with_profile(FOLDER);
    let folder = gathered.binaries();
    if folder.exists() {
        fs::remove_dir_all(folder).with_context(|| format!("remove {}", folder.display()))?;
    }
    fs::create_dir(folder).with_context(|| format!("make {}", folder.display()))?;
    for (profile, names) in [(dist::PROFILE, shipped), ("release", tools)] {
        for name in names {
            let built = workspace.clone().with_profile(profile).binary(name)?;
            fs::hard_link(built, folder.join(name)).with_context(|| format!("link {name}"))?;
        }
    }
    Ok(gathered)
}
