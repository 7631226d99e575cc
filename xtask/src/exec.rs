//! `cargo xtask exec`: a command on a host of a cluster, or in a pod's network.

use std::ffi::OsString;
use std::process::ExitCode;
use std::str::FromStr;

use anyhow::{Context, Result};
use clap::Args;
use testbed::Workspace;
use testbed::cluster::{Cluster, DEFAULT_NAME, Host};

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The cluster's name.
    #[arg(long, default_value = DEFAULT_NAME)]
    name: String,
    /// The host: client, neighbour, router, switch, control-1…, node-1…; or NAMESPACE/POD
    place: Location,
    /// The command and its arguments.
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// Runs its other arguments where `/etc/resolv.conf` is what the first names.
const WITH_NAMES_OF: &str = r#"copy=$(mktemp) && cat "$0" >"$copy" && mount --bind "$copy" /etc/resolv.conf && rm "$copy" && exec "$@""#;

/// Where a command runs.
#[derive(Clone, Debug)]
enum Location {
    Host(Host),
    Pod { namespace: String, name: String },
}

impl FromStr for Location {
    type Err = <Host as FromStr>::Err;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once('/') {
            Some((namespace, name)) => Ok(Self::Pod {
                namespace: namespace.to_owned(),
                name: name.to_owned(),
            }),
            None => text.parse().map(Self::Host),
        }
    }
}

/// Runs a program of this machine in the location's network and cgroup, with this terminal, and ends as it does.
///
/// # Errors
/// There is no such cluster, location or command.
pub(crate) fn run(options: &Options, workspace: &Workspace) -> Result<ExitCode> {
    let cluster = Cluster::open(workspace, &options.name)?;
    let (program, arguments) = options
        .command
        .split_first()
        .context("a command is required")?;
    // The hosts reach the API at the cluster's own addresses, not at the shell's port.
    let kubeconfig = cluster
        .layout()
        .data(Host::Control(1))
        .join("admin.kubeconfig");
    let launch = match &options.place {
        Location::Host(host) => cluster.launch(*host, program)?,
        Location::Pod { namespace, name } => {
            let pod = cluster.process_of(namespace, name)?;
            let resolv_conf = format!("/proc/{}/root/etc/resolv.conf", pod.process.pid);
            let launch = cluster.launch_in_pod(&pod, "unshare")?;
            let wrapper = ["--mount", "sh", "-c", WITH_NAMES_OF, &resolv_conf];
            launch.arguments(wrapper).arguments([program])
        }
    };
    let status = launch
        .arguments(arguments)
        .environment("PATH", workspace.search_path()?)
        .environment("KUBECONFIG", kubeconfig)
        .command()?
        .status()
        .with_context(|| format!("run {}", program.display()))?;
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    Ok(code.map_or(ExitCode::FAILURE, ExitCode::from))
}
