//! The clients that only the tests use: helm, Kubernetes' library for Python, and aioquic.

use std::fs;

use anyhow::{Result, ensure};
use testbed::Workspace;

use super::conda::Program;
use super::pip;
use crate::cargo::probe;

const HELM: Program = Program {
    name: "helm",
    package: "kubernetes-helm=4.2.0=h519d9b9_0",
    sha256: "8101057a541c4e16ef20c83f0f4422ee36b4675219a3284125c28af66bec03ba",
    version: |helm| probe(helm, &["version", "--short"]).filter(|it| it.starts_with("v4.")),
};

/// The Python packages, each with its version and checksums.
const REQUIREMENTS: &str = "tests/cluster/tests/clients/requirements.txt";

pub(super) fn find_helm(workspace: &Workspace) -> Option<String> {
    HELM.find(workspace)
}

/// # Errors
/// The machine has neither helm 4 nor micromamba. Debian has no helm.
pub(super) fn install_helm(workspace: &Workspace) -> Result<()> {
    ensure!(
        HELM.install(workspace)?,
        "put helm 4 on the PATH, or micromamba, which can install it"
    );
    Ok(())
}

/// The version of Kubernetes' library, if it is the required one and this Python can load both libraries.
pub(super) fn find_python_client(workspace: &Workspace) -> Option<String> {
    let folder = workspace.python_packages();
    let script = "import sys; sys.path.insert(0, sys.argv[1]); import aioquic, kubernetes; print(kubernetes.__version__)";
    let version = probe("python3", &["-c", script, folder.to_str()?])?;
    let required = fs::read_to_string(workspace.root().join(REQUIREMENTS)).ok()?;
    required
        .contains(&format!("\nkubernetes=={version} "))
        .then_some(version)
}

/// # Errors
/// The Python package index is out of reach, or a file has another checksum.
pub(super) fn install_python_client(workspace: &Workspace) -> Result<()> {
    let destination = workspace.python_packages();
    pip::install(
        workspace,
        "python3",
        REQUIREMENTS,
        &["--no-compile"],
        &destination,
    )
}
