//! The programs that the long suite runs in pods: Argo CD, Vault, and JupyterHub with its proxy.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use testbed::Workspace;

use super::conda::{Package, Program};
use super::{pip, tools::version_of};

/// The client's program is also each of the servers.
pub(super) const ARGO_CD: Program = Program {
    name: "argocd",
    package: "argocd-cli=3.4.3=ha770c72_0",
    sha256: "55a27a53b611dc3af0fb39e6feb20862635e0d2d6f08ea84f516e8598739ef9c",
    version: |program| {
        version_of(program, &["version", "--client"]).filter(|it| it.contains(" v3."))
    },
};

pub(super) const VAULT: Program = Program {
    name: "vault",
    package: "vault=1.21.4=hfc2019e_0",
    sha256: "89f04a125a432a54b7f40f53468cc2aacd11dd41dc7c252dcff43ab8c1777875",
    version: |program| version_of(program, &["version"]),
};

const PROXY: Package = Package {
    name: "configurable-http-proxy",
    version: "5.2.0",
    build: "h5ac6406_0",
    sha256: "bf1afe636d0430928f26468e4c41dbff8ada8534c34f289c4818a6c224bf5c57",
};

const REQUIREMENTS: &str = "tests/cluster/tests/software/requirements.txt";

fn folder(workspace: &Workspace, name: &str) -> PathBuf {
    workspace.tools().with_file_name(name)
}

pub(super) fn find_proxy(workspace: &Workspace) -> Option<String> {
    let is_there = PROXY.check(&folder(workspace, PROXY.name)).is_ok();
    is_there.then(|| PROXY.version.to_owned())
}

/// # Errors
/// As [`Package::install`].
pub(super) fn install_proxy(workspace: &Workspace) -> Result<()> {
    PROXY.install(&folder(workspace, PROXY.name), &[])
}

/// Packages that were installed from other requirements count as missing.
pub(super) fn find_jupyterhub(workspace: &Workspace) -> Option<String> {
    let installed = fs::read_to_string(folder(workspace, "jupyterhub/requirements.txt")).ok()?;
    let required = fs::read_to_string(workspace.root().join(REQUIREMENTS)).ok()?;
    let mut words = required.split_whitespace();
    let version = words.find_map(|word| word.strip_prefix("jupyterhub=="))?;
    (installed == required).then(|| version.to_owned())
}

/// # Errors
/// As [`pip::install`].
pub(super) fn install_jupyterhub(workspace: &Workspace) -> Result<()> {
    let destination = folder(workspace, "jupyterhub");
    // The image gets Debian's Python, whichever is first on the PATH.
    pip::install(
        workspace,
        "/usr/bin/python3",
        REQUIREMENTS,
        &[],
        &destination,
    )?;
    let required = workspace.root().join(REQUIREMENTS);
    let copied = fs::copy(required, destination.join("requirements.txt"));
    copied.map(drop).context("copy the requirements")
}
