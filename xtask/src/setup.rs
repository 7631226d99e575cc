//! `cargo xtask setup`: finds or installs what building and testing needs.
//!
//! Setup looks for each tool first, so a second run changes nothing. If a tool cannot be installed, setup tries the
//! others, and then says what to do. `target/tools` is a link into the [cache](crate::cache).
//!
//! [`needs`] says which job needs which tools. Each other module finds and installs some of them.

mod archive;
pub(crate) mod arm64;
mod bind;
mod buildah;
mod client_go;
mod clients;
mod conda;
mod console;
mod containerd;
mod debian;
pub(crate) mod guest;
mod keepalived;
pub(crate) mod kernels;
mod kubectl;
mod kubernetes;
mod mdbook;
mod needs;
mod oauth2_proxy;
mod packages;
mod pip;
mod prometheus;
mod proxies;
mod receivers;
mod registry;
mod routers;
mod seaweedfs;
pub(crate) mod server;
mod software;
mod sshd;
mod tools;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use testbed::Workspace;

pub(crate) use self::needs::build::{ensure, ensure_arm64, ensure_mdbook, ensure_node};
pub(crate) use self::needs::comparisons::{
    ensure_kube_apiserver, ensure_kubernetes, ensure_peers, ensure_proxies, ensure_whole_kubernetes,
};
pub(crate) use self::needs::long_suite::{
    ensure_backups, ensure_client_go, ensure_newer_containerd, ensure_pipeline, ensure_postgres,
    ensure_receivers, ensure_sign_in, ensure_software,
};
pub(crate) use self::needs::machines::{
    ensure_arm64_machines, ensure_busybox, ensure_kernels, ensure_server, ensure_upgrades,
};
pub(crate) use self::needs::release::{ensure_release, ensure_release_tests};
pub(crate) use self::needs::run;
pub(crate) use self::needs::short_suite::{ensure_routers, ensure_tests};

/// An empty folder for what is downloaded.
fn fresh_folder(workspace: &Workspace, name: &str) -> Result<PathBuf> {
    let folder = workspace.target().join("tools/download").join(name);
    if folder.exists() {
        fs::remove_dir_all(&folder).with_context(|| format!("remove {}", folder.display()))?;
    }
    fs::create_dir_all(&folder).with_context(|| format!("make {}", folder.display()))?;
    Ok(folder)
}

/// The only file that was downloaded.
fn only_file(folder: &Path) -> Result<PathBuf> {
    let mut entries = fs::read_dir(folder)
        .with_context(|| format!("list {}", folder.display()))?
        .flatten();
    let file = entries.next().context("nothing was downloaded")?;
    Ok(file.path())
}
