//! The servers and clients that single parts of the long suite need.

use anyhow::Result;
use testbed::{Progress, Workspace};

use super::short_suite::NEEDS_OF_TESTS;
use super::{Need, provide};
use crate::setup::{
    buildah, client_go, containerd, kubernetes, oauth2_proxy, receivers, seaweedfs, server,
    software, sshd,
};

/// The database of the checks that keep data.
pub(super) const NEED_OF_POSTGRES: Need = Need {
    name: "PostgreSQL",
    purpose: "the files of an image, in target/tools/postgres",
    find: server::find_postgres,
    install: server::install_postgres,
};

pub(super) const NEED_OF_NEWER_CONTAINERD: Need = Need {
    name: "containerd 1.7",
    purpose: "the long suite's CRI runtime, in target/tools/containerd-1.7",
    find: containerd::find_newer,
    install: containerd::install_newer,
};

/// The tools that only the long tests of backups need.
const NEEDS_OF_BACKUPS: [Need; 3] = [
    Need {
        name: "seaweedfs",
        purpose: "an S3 server, in target/tools/bin/weed",
        find: seaweedfs::find,
        install: seaweedfs::install,
    },
    Need {
        name: "sshd",
        purpose: "an SFTP server, in target/tools/bin/sshd",
        find: sshd::find,
        install: sshd::install,
    },
    NEED_OF_POSTGRES,
];

/// The server that only the long tests of sign-in need.
const NEED_OF_SIGN_IN: Need = Need {
    name: "oauth2-proxy",
    purpose: "an authentication server, in target/tools/bin/oauth2-proxy",
    find: oauth2_proxy::find,
    install: oauth2_proxy::install,
};

/// The receiver that only the long tests of log pipelines need.
const NEED_OF_LOGS: Need = Need {
    name: "OpenSearch",
    purpose: "receives logs, in target/tools/opensearch",
    find: receivers::find_opensearch,
    install: receivers::install_opensearch,
};

/// The tool that only the example pipeline needs.
const NEED_OF_PIPELINE: Need = Need {
    name: "buildah",
    purpose: "builds images in a pod, in target/tools/buildah",
    find: buildah::find,
    install: buildah::install,
};

/// Other people's programs that the long suite runs in pods.
const NEEDS_OF_SOFTWARE: [Need; 5] = [
    Need {
        name: "Argo CD",
        purpose: "in target/tools/bin/argocd",
        find: |workspace| software::ARGO_CD.find(workspace),
        install: |workspace| software::ARGO_CD.require(workspace),
    },
    Need {
        name: "Vault",
        purpose: "in target/tools/bin/vault",
        find: |workspace| software::VAULT.find(workspace),
        install: |workspace| software::VAULT.require(workspace),
    },
    Need {
        name: "JupyterHub",
        purpose: "with KubeSpawner and a notebook server, in target/tools/jupyterhub",
        find: software::find_jupyterhub,
        install: software::install_jupyterhub,
    },
    Need {
        name: "configurable-http-proxy",
        purpose: "JupyterHub's proxy, in target/tools/configurable-http-proxy",
        find: software::find_proxy,
        install: software::install_proxy,
    },
    Need {
        name: "kube-scheduler",
        purpose: "places JupyterHub's pods, in target/tools/bin/kube-scheduler",
        find: |workspace| kubernetes::SCHEDULER.find(workspace),
        install: |workspace| kubernetes::SCHEDULER.require(workspace),
    },
];

/// The client whose build takes minutes.
const NEED_OF_CLIENT_GO: Need = Need {
    name: "client-go program",
    purpose: "uses Kubernetes' library for Go, in target/tools/bin/client-go",
    find: client_go::find,
    install: client_go::install,
};

/// Finds or installs the files of PostgreSQL, and reports only what changed.
///
/// # Errors
/// They could not be installed; the error says what to do.
pub(crate) fn ensure_postgres(workspace: &Workspace, progress: &Progress) -> Result<()> {
    provide([&NEED_OF_POSTGRES], workspace, progress, false)
}

/// Finds or installs containerd 1.7, and reports only what changed.
///
/// # Errors
/// It could not be installed; the error says what to do.
pub(crate) fn ensure_newer_containerd(workspace: &Workspace, progress: &Progress) -> Result<()> {
    provide(&[NEED_OF_NEWER_CONTAINERD], workspace, progress, false)
}

/// Finds or installs the servers for the tests of backups, and reports only what changed.
///
/// # Errors
/// One could not be installed; the error says what to do.
pub(crate) fn ensure_backups(workspace: &Workspace, progress: &Progress) -> Result<()> {
    provide(&NEEDS_OF_BACKUPS, workspace, progress, false)
}

/// Finds or installs oauth2-proxy, and reports only what changed.
///
/// # Errors
/// It could not be installed; the error says what to do.
pub(crate) fn ensure_sign_in(workspace: &Workspace, progress: &Progress) -> Result<()> {
    provide(&[NEED_OF_SIGN_IN], workspace, progress, false)
}

/// Finds or installs the receivers of log pipelines, and reports only what changed.
///
/// # Errors
/// One could not be installed; the error says what to do.
pub(crate) fn ensure_receivers(workspace: &Workspace, progress: &Progress) -> Result<()> {
    let needs = NEEDS_OF_TESTS.iter().chain([&NEED_OF_LOGS]);
    provide(needs, workspace, progress, false)
}

/// Finds or installs the tools of the example pipeline, and reports only what changed.
///
/// # Errors
/// One could not be installed; the error says what to do.
pub(crate) fn ensure_pipeline(workspace: &Workspace, progress: &Progress) -> Result<()> {
    let needs = NEEDS_OF_TESTS.iter().chain([&NEED_OF_PIPELINE]);
    provide(needs, workspace, progress, false)
}

/// Finds or installs Argo CD, Vault and JupyterHub, and reports only what changed.
///
/// # Errors
/// One could not be installed; the error says what to do.
pub(crate) fn ensure_software(workspace: &Workspace, progress: &Progress) -> Result<()> {
    let needs = NEEDS_OF_TESTS.iter().chain(&NEEDS_OF_SOFTWARE);
    provide(needs, workspace, progress, false)
}

/// Finds or builds the program that uses client-go, and reports only what changed.
///
/// # Errors
/// It could not be built; the error says what to do.
pub(crate) fn ensure_client_go(workspace: &Workspace, progress: &Progress) -> Result<()> {
    provide([&NEED_OF_CLIENT_GO], workspace, progress, false)
}
