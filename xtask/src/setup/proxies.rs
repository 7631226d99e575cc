//! The peers of `bench proxy` and of `tests/ingress`. Debian's are only unpacked, because installing them would start
//! services.

use std::fs;

use anyhow::{Context, Result, ensure};
use testbed::Workspace;

use super::{conda::Program, packages, tools::version_of};
use crate::cargo::probe;

/// The libraries that nginx and HAProxy need beyond those of a minimal Debian.
const LIBRARIES: &[&str] = &["libssl3", "liblua5.3-0", "libopentracing-c-wrapper0"];

/// The ends of their packages' names.
const MODULES: [&str; 3] = ["headers-more-filter", "ndk", "set-misc"];

const TRAEFIK: Program = Program {
    name: "traefik",
    package: "traefik=3.7.1=h1266ff2_0",
    sha256: "d7c2a9516e14603c86653449dbca21a8cdad7169c6a434d2178be9d36f81f158",
    version: |program| version_of(program, &["version"]),
};

/// Finds `nginx` or `haproxy`.
pub(super) fn find_debians(workspace: &Workspace, name: &str) -> Option<String> {
    // nginx prints its version as an error, so only the exit status counts.
    probe(workspace.tools().join(name), &["-v"]).map(|_| format!("Debian's {name}"))
}

/// # Errors
/// Debian's packages are out of reach.
pub(super) fn install_debians(workspace: &Workspace, name: &str) -> Result<()> {
    packages::unpack_daemon(workspace, name, LIBRARIES)
}

pub(super) fn find_modules(workspace: &Workspace) -> Option<String> {
    let is_there = workspace.tools().join("nginx-modules").is_dir();
    is_there.then(|| "Debian's".to_owned())
}

/// # Errors
/// Debian's packages are out of reach.
pub(super) fn install_modules(workspace: &Workspace) -> Result<()> {
    let root = super::fresh_folder(workspace, "nginx-modules")?;
    for name in MODULES {
        packages::unpack(workspace, &format!("libnginx-mod-http-{name}"), &root)?;
    }
    let folder = workspace.tools().join("nginx-modules");
    fs::rename(root.join("usr/lib/nginx/modules"), &folder)
        .with_context(|| format!("place {}", folder.display()))
}

pub(super) fn find_traefik(workspace: &Workspace) -> Option<String> {
    TRAEFIK.find(workspace)
}

/// # Errors
/// micromamba is missing, or conda-forge is out of reach.
pub(super) fn install_traefik(workspace: &Workspace) -> Result<()> {
    ensure!(
        TRAEFIK.install(workspace)?,
        "put micromamba on the PATH, or {}",
        TRAEFIK.package
    );
    Ok(())
}
