//! The systems that tests and benchmarks compare Fairlead with.

use anyhow::Result;
use testbed::{Progress, Workspace};

use super::long_suite::NEED_OF_NEWER_CONTAINERD;
use super::{Need, provide};
use crate::setup::{kubernetes, packages, proxies, tools};

/// The tools that only the comparison with Kubernetes needs.
const NEEDS_OF_KUBERNETES: [Need; 3] = [
    Need {
        name: "jq",
        purpose: "plans the move from Kubernetes",
        find: |_| tools::version_of("jq", &["--version"]),
        install: |_| packages::install(&["jq"]),
    },
    Need {
        name: "Kubernetes",
        purpose: "its servers, kubelet and etcd, in target/tools/bin",
        find: kubernetes::find,
        install: kubernetes::install,
    },
    NEED_OF_NEWER_CONTAINERD,
];

/// The part of them that `bench api` needs.
const NEED_OF_BENCH_API: Need = Need {
    name: "kube-apiserver",
    purpose: "with etcd, in target/tools/bin",
    find: kubernetes::find_api_server,
    install: kubernetes::install_api_server,
};

/// What only `bench idle` adds to them, beside Traefik.
const NEED_OF_BENCH_IDLE: Need = Need {
    name: "kube-proxy and CoreDNS",
    purpose: "the rest of a machine with Kubernetes, in target/tools/bin",
    find: kubernetes::find_network,
    install: kubernetes::install_network,
};

/// The peers that only `bench proxy` needs.
const NEEDS_OF_BENCH_PROXY: [Need; 3] = [
    Need {
        name: "nginx",
        purpose: "a proxy to compare with, in target/tools/bin/nginx",
        find: |workspace| proxies::find_debians(workspace, "nginx"),
        install: |workspace| proxies::install_debians(workspace, "nginx"),
    },
    Need {
        name: "haproxy",
        purpose: "a proxy to compare with, in target/tools/bin/haproxy",
        find: |workspace| proxies::find_debians(workspace, "haproxy"),
        install: |workspace| proxies::install_debians(workspace, "haproxy"),
    },
    Need {
        name: "traefik",
        purpose: "a proxy to compare with, in target/tools/bin/traefik",
        find: proxies::find_traefik,
        install: proxies::install_traefik,
    },
];

/// What only the comparison with nginx needs, beside the peers of `bench proxy`.
const NEED_OF_PEERS: Need = Need {
    name: "nginx's modules",
    purpose: "directives that ingress-nginx uses, in target/tools/bin/nginx-modules",
    find: proxies::find_modules,
    install: proxies::install_modules,
};

/// Finds or installs what the comparison with Kubernetes needs, and reports only what changed.
///
/// # Errors
/// Something could not be installed; the error says what to do.
pub(crate) fn ensure_kubernetes(workspace: &Workspace, progress: &Progress) -> Result<()> {
    provide(&NEEDS_OF_KUBERNETES, workspace, progress, false)
}

/// Finds or installs the peer of `bench api`, and reports only what changed.
///
/// # Errors
/// It could not be installed; the error says what to do.
pub(crate) fn ensure_kube_apiserver(workspace: &Workspace, progress: &Progress) -> Result<()> {
    provide([&NEED_OF_BENCH_API], workspace, progress, false)
}

/// Finds or installs the peer of `bench idle`, and reports only what changed.
///
/// # Errors
/// Something could not be installed; the error says what to do.
pub(crate) fn ensure_whole_kubernetes(workspace: &Workspace, progress: &Progress) -> Result<()> {
    ensure_kubernetes(workspace, progress)?;
    ensure_proxies(workspace, progress, |name| name == "traefik")?;
    provide([&NEED_OF_BENCH_IDLE], workspace, progress, false)
}

/// Finds or installs those peers of `bench proxy` whose names are wanted, and reports only what changed.
///
/// # Errors
/// One could not be installed; the error says what to do.
pub(crate) fn ensure_proxies(
    workspace: &Workspace,
    progress: &Progress,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<()> {
    let needs = NEEDS_OF_BENCH_PROXY.iter();
    provide(
        needs.filter(|need| is_wanted(need.name)),
        workspace,
        progress,
        false,
    )
}

/// Finds or installs nginx and Traefik, and reports only what changed.
///
/// # Errors
/// One could not be installed; the error says what to do.
pub(crate) fn ensure_peers(workspace: &Workspace, progress: &Progress) -> Result<()> {
    ensure_proxies(workspace, progress, |name| name != "haproxy")?;
    provide(&[NEED_OF_PEERS], workspace, progress, false)
}
