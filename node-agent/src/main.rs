//! The agent of a node: reads its configuration, opens the dataplane, adopts the pods, keeps one
//! session with the control plane.

#![forbid(unsafe_code)]

mod api_client;
mod bandwidth;
mod bgp;
mod check;
mod cleanup;
mod config;
mod connectors;
mod cut_off;
mod decoded;
mod desired;
mod egress_names;
mod encryption;
mod firewall;
mod flow_history;
mod health;
mod health_port;
mod host_ports;
mod images;
mod join;
mod kubelet_dir;
mod kubelet_port;
mod loads;
mod log_pipelines;
mod members;
mod network;
mod node;
mod node_logs;
mod outbox;
mod paths;
mod plain_http;
mod pod_traits;
mod proxy;
mod proxy_view;
mod renewal;
mod rotation;
mod run;
mod sent_object;
mod session;
mod shutdown;
mod sleep;
mod sleepers;
mod socket;
mod source_filter;
mod standalone;
mod static_pods;
mod tokens;
mod trouble;
mod tunnel;
mod udev;
mod uplink_report;
mod view;
mod vitals;
mod work;

use std::{
    io::IsTerminal,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    process::ExitCode,
};

use clap::{Args, CommandFactory, Parser, Subcommand};
use fairlead_dataplane::settings::default_cgroup;
use fairlead_standalone::import;
use tracing_subscriber::EnvFilter;

/// The agent of a Fairlead node.
#[derive(Parser)]
#[command(
    name = "fairlead-agent",
    version,
    args_conflicts_with_subcommands = true
)]
struct Cli {
    /// Short for the command `standalone FILE`.
    #[arg(long, value_name = "FILE")]
    standalone: Option<PathBuf>,
    #[command(subcommand)]
    command: Option<Command>,
}

impl Cli {
    /// What to do; nothing was asked for if `None`.
    fn command(self) -> Option<Command> {
        let balance = |file| {
            Command::Standalone(Standalone {
                file: Some(file),
                check: false,
                verb: None,
            })
        };
        self.command.or(self.standalone.map(balance))
    }
}

#[derive(Subcommand)]
enum Command {
    /// Make this host a node of a cluster.
    Join(Box<Join>),
    /// Get a new certificate for a node that was deleted, was off for too long, or has missed a rotation of the
    /// certificate authorities. The node's settings, images and volumes stay.
    Rejoin(Rejoin),
    /// Run the agent until it is told to stop. Pods keep running and traffic keeps flowing after the agent has stopped.
    Run(DataDir),
    /// Check agent.toml and the pods' shims before a restart or an upgrade, and change nothing.
    Check(DataDir),
    /// Balance the services in a file, without a control plane. Changes to the file take effect at once. Traffic keeps
    /// flowing after the agent has stopped.
    Standalone(Standalone),
    /// Serve this node's images to the cluster's other nodes, over TLS with the nodes' certificates.
    Registry(Registry),
    /// Remove everything the agent made: pods, programs, maps, namespaces, mounts, cgroups. The
    /// agent must not be running.
    Cleanup(Cleanup),
}

#[derive(Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    disable_help_subcommand = true
)]
struct Standalone {
    /// Services and their real servers, as YAML.
    #[arg(required = true)]
    file: Option<PathBuf>,
    /// Only check the file, and exit.
    #[arg(long)]
    check: bool,
    #[command(subcommand)]
    verb: Option<StandaloneVerb>,
}

#[derive(Subcommand)]
enum StandaloneVerb {
    /// Convert a configuration of keepalived or ipvsadm into a standalone file, and print that file. Also report each
    /// line that cannot be converted.
    Import(import::Import),
}

#[derive(Args)]
struct Registry {
    #[command(flatten)]
    data_dir: DataDir,
    /// Where to listen [default: port 6446 of the node's address].
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
}

#[derive(Args)]
struct Cleanup {
    #[command(flatten)]
    data_dir: DataDir,
    /// Clean up after the standalone balancer that has this file.
    #[arg(long, value_name = "FILE", conflicts_with = "data_dir")]
    standalone: Option<PathBuf>,
}

#[derive(Args)]
struct DataDir {
    /// Where this node keeps its configuration, certificates, images and state.
    #[arg(long, default_value = kubelet_dir::DATA_DIR)]
    data_dir: PathBuf,
}

#[derive(Args)]
struct Join {
    #[command(flatten)]
    data_dir: DataDir,
    /// This node's name, unique in the cluster.
    #[arg(long)]
    node_name: String,
    /// This node's address, on an uplink; the other nodes reach it there. For dual stack, add an
    /// address of the other family.
    #[arg(
        long = "address",
        value_name = "IP[,IP]",
        value_delimiter = ',',
        required = true
    )]
    addresses: Vec<IpAddr>,
    /// The node's outside address if it is behind 1:1 NAT, such as a cloud's public address.
    #[arg(long, value_name = "IP")]
    external_address: Option<IpAddr>,
    /// An interface that packets for VIPs arrive on; may be given several times.
    #[arg(long = "uplink", value_name = "INTERFACE", required = true)]
    uplinks: Vec<String>,
    /// A token from `fairlead-control token create`.
    #[arg(long)]
    token: String,
    /// Members of the control plane, as IP:6444.
    #[arg(long, value_name = "IP:PORT", value_delimiter = ',', required = true)]
    server: Vec<SocketAddr>,
    /// Where programs, maps and links are pinned. The agent mounts a bpf file system if needed.
    #[arg(long, default_value = "/sys/fs/bpf/fairlead")]
    bpffs: PathBuf,
    /// Processes in this cgroup (version 2) can connect to Services. The default is the root cgroup, which is
    /// /sys/fs/cgroup/unified if that exists.
    #[arg(long, default_value_os_t = default_cgroup())]
    cgroup: PathBuf,
    /// The name of the cgroup that contains the pods' cgroups.
    #[arg(long, default_value = "fairlead")]
    cgroup_prefix: String,
    /// The directory for files that do not survive a reboot: pods' sockets and network namespaces.
    #[arg(long, default_value = "/run/fairlead")]
    run_dir: PathBuf,
    /// The directory for containers' logs, in Kubernetes' layout.
    #[arg(long, default_value = "/var/log/pods")]
    log_dir: PathBuf,
    /// The file that lists the DNS servers for names outside the cluster, and for pods with the
    /// dnsPolicy Default.
    #[arg(long, default_value = config::RESOLV_CONF)]
    resolv_conf: PathBuf,
    /// Pull only images that match one of these patterns, such as registry.example/team/.
    #[arg(long, value_name = "PATTERN", value_delimiter = ',')]
    allow_images: Option<Vec<String>>,
}

#[derive(Args)]
struct Rejoin {
    #[command(flatten)]
    data_dir: DataDir,
    /// A token from `fairlead-control token create --node NAME`.
    #[arg(long)]
    token: String,
    /// Members of the control plane, as IP:6444.
    #[arg(long, value_name = "IP:PORT", value_delimiter = ',', required = true)]
    server: Vec<SocketAddr>,
}

fn main() -> ExitCode {
    // The shim of a pod is this binary run again: it must stay single-threaded, so it comes before
    // anything that could start a thread.
    let arguments: Vec<_> = std::env::args_os().collect();
    if arguments
        .get(1)
        .is_some_and(|argument| argument == fairlead_pods::SHIM_ARGUMENT)
    {
        return ExitCode::from(
            u8::try_from(fairlead_pods::shim_main(&arguments[2..])).unwrap_or(1),
        );
    }
    if arguments
        .get(1)
        .is_some_and(|argument| argument == fairlead_backups::PROCESS_ARGUMENT)
    {
        return fairlead_backups::main();
    }
    if fairlead_pods::is_cni_call() {
        return ExitCode::from(u8::try_from(fairlead_pods::cni_main()).unwrap_or(1));
    }
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        // The DNS outlives whoever reads its log.
        .log_internal_errors(false)
        .with_ansi(std::io::stderr().is_terminal())
        .with_env_filter(
            EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info")),
        )
        .init();
    if arguments
        .get(1)
        .is_some_and(|argument| argument == fairlead_dns::PROCESS_ARGUMENT)
    {
        return ExitCode::from(fairlead_dns::process::main(&arguments[2..]));
    }
    if arguments
        .get(1)
        .is_some_and(|argument| argument == fairlead_bgp::PROCESS_ARGUMENT)
    {
        return ExitCode::from(fairlead_bgp::process::main(&arguments[2..]));
    }
    if arguments
        .get(1)
        .is_some_and(|argument| argument == connectors::process::ARGUMENT)
    {
        return connectors::process::main(&arguments[2..]);
    }
    fairlead_pki::install_crypto_provider();
    let Some(command) = Cli::parse().command() else {
        // As clap does where a command is missing.
        eprintln!("{}", <Cli as CommandFactory>::command().render_help());
        return ExitCode::from(2);
    };
    fairlead_dataplane::share_heaps();
    if matches!(command, Command::Run(_)) {
        fairlead_pods::protect_agent();
    }
    let served = match command {
        Command::Registry(Registry { data_dir, listen }) => {
            images::serve_registry(&data_dir.data_dir, listen)
        }
        command => serve(command),
    };
    match served {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

#[tokio::main]
async fn serve(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Join(join) => join::join(*join).await,
        Command::Rejoin(rejoin) => join::rejoin(rejoin).await,
        Command::Run(DataDir { data_dir }) => run::run(&data_dir).await,
        Command::Check(DataDir { data_dir }) => check::check(&data_dir),
        Command::Registry(_) => unreachable!("it starts its own runtime"),
        Command::Standalone(Standalone { file, check, verb }) => match (verb, file) {
            (Some(StandaloneVerb::Import(import)), _) => import::run(&import),
            (None, Some(file)) if check => standalone::try_out(&file),
            (None, Some(file)) => standalone::run(&file).await,
            (None, None) => unreachable!("clap requires a file or a verb"),
        },
        Command::Cleanup(Cleanup {
            standalone: Some(file),
            ..
        }) => standalone::cleanup(&file).await,
        Command::Cleanup(Cleanup { data_dir, .. }) => cleanup::cleanup(&data_dir.data_dir).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reference_lists_the_flags() {
        // The page must not depend on this machine's cgroups.
        let fix = |join: clap::Command| {
            join.mut_arg("cgroup", |cgroup| cgroup.default_value("/sys/fs/cgroup"))
        };
        let program = <Cli as CommandFactory>::command();
        reference_page::check_flags(program.mut_subcommand("join", fix));
    }
}
