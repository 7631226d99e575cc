//! Node.js, which builds and tests the console: the user's own if it is new enough, or else conda-forge's.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use testbed::Workspace;

use super::conda;
use crate::cargo::probe;

/// The oldest major version that `engines` in `console/package.json` allows.
const MAJOR: u32 = 26;
const PROGRAMS: [&str; 2] = ["node", "npm"];

/// The version in `target/tools/bin`.
pub(super) fn find_node(workspace: &Workspace) -> Option<String> {
    version_in(&workspace.tools())
}

/// # Errors
/// The PATH has neither Node.js nor micromamba, or conda-forge is out of reach.
pub(super) fn install_node(workspace: &Workspace) -> Result<()> {
    let tools = workspace.tools();
    for name in PROGRAMS {
        // A link to a program that is gone or too old.
        let _ = fs::remove_file(tools.join(name));
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folder = match std::env::split_paths(&path).find(|folder| version_in(folder).is_some()) {
        Some(own) => std::path::absolute(own)?,
        None => download(workspace)?,
    };
    PROGRAMS.into_iter().try_for_each(|name| {
        symlink(folder.join(name), tools.join(name)).with_context(|| format!("link {name}"))
    })
}

/// Returns the folder with the programs.
fn download(workspace: &Workspace) -> Result<PathBuf> {
    ensure!(
        probe("micromamba", &["--version"]).is_some(),
        "put Node.js {MAJOR} or newer on the PATH, with npm; or micromamba"
    );
    // The cache outlives this clone, so the links must not lead through its `target`.
    let prefix = fs::canonicalize(workspace.tools())?.with_file_name("node");
    let _ = fs::remove_dir_all(&prefix);
    conda::create(&prefix, &[&format!("nodejs={MAJOR}")])?;
    Ok(prefix.join("bin"))
}

fn version_in(folder: &Path) -> Option<String> {
    let version = probe(folder.join("node"), &["--version"])?;
    (is_new_enough(&version) && folder.join("npm").exists()).then_some(version)
}

fn is_new_enough(version: &str) -> bool {
    let parts = version.trim_start_matches('v').split_once('.');
    parts.is_some_and(|(major, _)| major.parse().is_ok_and(|major: u32| major >= MAJOR))
}

#[cfg(test)]
mod tests {
    #[test]
    fn node_before_26_is_too_old() {
        for (version, expected) in [
            ("v18.20.4", false),
            ("v25.9.0", false),
            ("v26.0.0", true),
            ("v27.1.0", true),
            ("", false),
        ] {
            assert_eq!(super::is_new_enough(version), expected, "{version}");
        }
    }
}
