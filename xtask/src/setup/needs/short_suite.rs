//! What the short suite needs.

use anyhow::Result;
use testbed::{Progress, Workspace};

use super::build::NEED_OF_CONSOLE;
use super::{Need, provide};
use crate::setup::{
    bind, clients, containerd, debian, keepalived, kubectl, packages, prometheus, receivers,
    registry, routers, tools,
};

/// The routers of the tests of BGP, and of `up --bgp`.
const NEED_OF_BGP: Need = Need {
    name: "FRR and BIRD",
    purpose: "BGP routers, in target/tools/routers",
    find: routers::find,
    install: routers::install,
};

pub(super) const NEED_OF_REGISTRY: Need = Need {
    name: "docker-registry",
    purpose: "nodes pull images from it, in target/tools/bin/docker-registry",
    find: registry::find,
    install: registry::install,
};

/// The tools that only the tests need.
pub(super) const NEEDS_OF_TESTS: [Need; 20] = [
    NEED_OF_BGP,
    Need {
        name: "cargo-nextest",
        purpose: "runs the tests",
        find: |_| tools::version_of("cargo-nextest", &["nextest", "--version"]),
        install: tools::install_nextest,
    },
    Need {
        name: "cargo-deny",
        purpose: "checks the dependencies' licences, in target/tools/bin/cargo-deny",
        find: tools::find_deny,
        install: tools::install_deny,
    },
    NEED_OF_CONSOLE,
    Need {
        name: "Chromium",
        purpose: "the browser that the console's tests drive",
        find: |_| tools::version_of("chromium", &["--version"]),
        install: |_| packages::install(&["chromium", "fonts-dejavu-core"]),
    },
    Need {
        name: "kubectl 1.20",
        purpose: "the oldest client that must work, in target/tools/bin/kubectl-1.20",
        find: kubectl::find_old,
        install: kubectl::install_old,
    },
    Need {
        name: "containerd",
        purpose: "a runtime of the CRI, with runc and CNI plugins, in target/tools/containerd",
        find: containerd::find,
        install: containerd::install,
    },
    Need {
        name: "keepalived",
        purpose: "a partner for VRRP, in target/tools/bin/keepalived",
        find: keepalived::find,
        install: keepalived::install,
    },
    NEED_OF_REGISTRY,
    Need {
        name: "Prometheus",
        purpose: "with Alertmanager, in target/tools/prometheus",
        find: prometheus::find,
        install: prometheus::install,
    },
    Need {
        name: "helm 4",
        purpose: "installs a chart, in target/tools/bin/helm",
        find: clients::find_helm,
        install: clients::install_helm,
    },
    Need {
        name: "Redis",
        purpose: "the database of the example shop; this package starts no service",
        find: |_| packages::find(&["redis-tools"]),
        install: |_| packages::install(&["redis-tools"]),
    },
    Need {
        name: "Python client",
        purpose: "Kubernetes' library for Python and aioquic, in target/tools/python",
        find: clients::find_python_client,
        install: clients::install_python_client,
    },
    Need {
        name: "pebble",
        purpose: "an ACME issuer, with a name server for its challenges",
        find: |_| packages::find(&["pebble"]),
        install: |_| packages::install(&["pebble"]),
    },
    Need {
        name: "BIND",
        purpose: "takes dynamic updates for ACME, in target/tools/bind9",
        find: bind::find,
        install: bind::install,
    },
    Need {
        name: "rsyslog",
        purpose: "receives logs, in target/tools/rsyslog",
        find: receivers::find_rsyslog,
        install: receivers::install_rsyslog,
    },
    Need {
        name: "kcat",
        purpose: "runs and reads librdkafka's mock brokers",
        find: |_| packages::find(&["kcat"]),
        install: |_| packages::install(&["kcat"]),
    },
    Need {
        name: "aiosmtpd",
        purpose: "a mail server for Notifiers; this package starts no service",
        find: |_| packages::find(&["python3-aiosmtpd"]),
        install: |_| packages::install(&["python3-aiosmtpd"]),
    },
    Need {
        name: "debootstrap",
        purpose: "lays out a machine with nothing on it but Debian",
        find: |_| packages::find(&["debootstrap"]),
        install: |_| packages::install(&["debootstrap"]),
    },
    Need {
        name: "a bare Debian",
        purpose: "packages are installed on it, in target/tools/debian",
        find: |workspace| debian::BOOKWORM.find(workspace),
        install: |workspace| debian::BOOKWORM.install(workspace),
    },
];

/// Finds or installs what the tests need, and reports only what changed.
///
/// # Errors
/// Something could not be installed; the error says what to do.
pub(crate) fn ensure_tests(workspace: &Workspace, progress: &Progress) -> Result<()> {
    provide(&NEEDS_OF_TESTS, workspace, progress, false)
}

/// Finds or installs the BGP routers, and reports only what changed.
///
/// # Errors
/// They could not be installed; the error says what to do.
pub(crate) fn ensure_routers(workspace: &Workspace, progress: &Progress) -> Result<()> {
    provide([&NEED_OF_BGP], workspace, progress, false)
}
