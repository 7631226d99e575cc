//! Kubernetes' own programs, which the long suite compares Fairlead with. Only one release counts, because the
//! differences that the docs list are that release's.

use std::path::Path;

use anyhow::Result;
use testbed::Workspace;

use super::{conda::Program, tools::version_of};
use crate::cargo::probe;

const SERVER: &str = "kubernetes-server=1.34.3=h6950dcc_0";
const NODE: &str = "kubernetes-node=1.34.3=h6950dcc_0";

pub(super) const SCHEDULER: Program = Program {
    name: "kube-scheduler",
    package: SERVER,
    sha256: "2a1ceda5d5bb23ff2c63c7a0fbd955bb5d4efa7446a0bf7170fbd07db63d86fa",
    version: release,
};

const PROGRAMS: [Program; 5] = [
    Program {
        name: "etcd",
        package: "etcd=3.4.16=ha8f183a_0",
        sha256: "2f41d4e180d766213eba231a2e86e3d9f6c04a37df7af0a3da6941fec8d09677",
        version: |program| version(program, "Version: 3."),
    },
    Program {
        name: "kube-apiserver",
        package: SERVER,
        sha256: "05062aeefc3ba1cd7cf8cbd5c8a69f03655f3b034c35a61f3e2fddc20993e5bb",
        version: release,
    },
    Program {
        name: "kube-controller-manager",
        package: SERVER,
        sha256: "ad5d27036dbfc02ba7b512ff7e3b924e38702a2366ca0dc2628de195ef8d77d9",
        version: release,
    },
    SCHEDULER,
    Program {
        name: "kubelet",
        package: NODE,
        sha256: "2ad870ad8534b0060053fae12b24bd7983ca093ab445e1f8effb52b5cf0690d7",
        version: release,
    },
];

/// They serve Services and their names.
const NETWORK: [Program; 2] = [
    Program {
        name: "coredns",
        package: "coredns=1.8.4=ha8f183a_0",
        sha256: "c14c6f4a6aeabacd6fd5e4c29fd0047b008a87aa81bab68f952d202e0ba04ea7",
        version: |program| version_of(program, &["-version"]),
    },
    Program {
        name: "kube-proxy",
        package: NODE,
        sha256: "0ce1b5dd2ecfbd9f83086f74545a3d4289d636254c23969f3ca88b5b7fe48558",
        version: release,
    },
];

/// The first two of [`PROGRAMS`] serve the API.
const API_PROGRAMS: usize = 2;

pub(super) fn find(workspace: &Workspace) -> Option<String> {
    find_all(&PROGRAMS, workspace)
}

pub(super) fn install(workspace: &Workspace) -> Result<()> {
    install_all(&PROGRAMS, workspace)
}

pub(super) fn find_api_server(workspace: &Workspace) -> Option<String> {
    find_all(&PROGRAMS[..API_PROGRAMS], workspace)
}

pub(super) fn install_api_server(workspace: &Workspace) -> Result<()> {
    install_all(&PROGRAMS[..API_PROGRAMS], workspace)
}

pub(super) fn find_network(workspace: &Workspace) -> Option<String> {
    find_all(&NETWORK, workspace)
}

pub(super) fn install_network(workspace: &Workspace) -> Result<()> {
    install_all(&NETWORK, workspace)
}

fn find_all(programs: &[Program], workspace: &Workspace) -> Option<String> {
    let versions = programs.iter().map(|program| program.find(workspace));
    versions.collect::<Option<Vec<_>>>()?.pop()
}

/// # Errors
/// micromamba is missing, or conda-forge is out of reach.
fn install_all(programs: &[Program], workspace: &Workspace) -> Result<()> {
    let mut missing = programs.iter().filter(|one| one.find(workspace).is_none());
    missing.try_for_each(|program| program.require(workspace))
}

fn release(program: &Path) -> Option<String> {
    version(program, "v1.34.")
}

fn version(program: &Path, wanted: &str) -> Option<String> {
    let printed = probe(program, &["--version"])?;
    let line = printed.lines().find(|line| line.contains(wanted))?;
    Some(line.to_owned())
}
