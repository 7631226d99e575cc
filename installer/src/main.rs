//! Puts a machine into a cluster, and takes it out again. It checks the machine, and drives `fairlead-control`,
//! `fairlead-agent` and systemd.
//!
//! Only an upgrade keeps state of its own. Any other run reads from the programs' files what is done already, and does
//! the rest.

#![forbid(unsafe_code)]

mod api;
mod checks;
mod disk;
mod firewall;
mod goal;
mod installed;
mod kubeconfig;
mod network;
mod ports;
mod preflight;
mod programs;
mod proxies;
mod reset;
mod setup;
mod system;
mod systemd;
mod upgrade;
mod wait;

use std::{
    fs::{File, TryLockError},
    net::{IpAddr, SocketAddr},
    os::unix::fs::OpenOptionsExt,
    path::PathBuf,
    process::ExitCode,
};

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, Parser, Subcommand};
use fairlead_pki::JoinToken;
use fairlead_upgrade::Version;
use ipnetwork::IpNetwork;

use crate::{checks::Check, goal::Goal, installed::Installed};

const LOCK: &str = "/run/fairlead.lock";

/// Set up a machine of a Fairlead cluster, upgrade it, or remove Fairlead's data from it.
#[derive(Parser)]
#[command(name = "fairlead", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Create a cluster, with this machine as its first node and as the first member of its control plane. If you run
    /// the command again, it does only the steps that are missing.
    Init(Init),
    /// Add this machine to a cluster. If you run the command again, it does only the steps that are missing.
    Join(Join),
    /// On a member: make a token, and print the command that joins another machine.
    JoinCommand(JoinCommand),
    /// Install a release from apt's sources on this machine. If the new release does not become healthy, the machine
    /// goes back to its former release.
    Upgrade(Upgrade),
    /// Leave the cluster, and delete this machine's pods, local volumes and data. The volumes in the node's storage
    /// pool are kept.
    Reset(Reset),
    /// Manage the disks of this node's pool of volumes.
    #[command(subcommand)]
    Disk(DiskCommand),
}

#[derive(Subcommand)]
enum DiskCommand {
    /// Give an empty disk to this node's pool. The first disk creates the pool. If you run the command again, it does
    /// only the steps that are missing.
    Add(AddDisk),
}

#[derive(Args)]
struct AddDisk {
    /// A disk or a partition that holds nothing, such as /dev/sdb.
    device: PathBuf,
    /// The agent's data directory.
    #[arg(long, value_name = "DIR", default_value = installed::NODE_DIR)]
    data_dir: PathBuf,
}

#[derive(Args)]
struct Init {
    /// The range of all pods' addresses. For dual stack, give one of each family [default: 10.244.0.0/16].
    #[arg(long, value_name = "CIDR[,CIDR]", value_delimiter = ',')]
    cluster_cidr: Vec<IpNetwork>,
    /// The range of ClusterIPs. It must have the same IP families as the range of the pods [default: 10.96.0.0/16].
    #[arg(long, value_name = "CIDR[,CIDR]", value_delimiter = ',')]
    service_cidr: Vec<IpNetwork>,
    /// A range of addresses for Services of type LoadBalancer; may be given several times.
    #[arg(long = "vip-pool", value_name = "CIDR", value_delimiter = ',')]
    vip_pools: Vec<IpNetwork>,
    /// A single address for the API, which always leads to a healthy member of the control plane. Use an unused address
    /// of the nodes' network segment, or an address that is routed to the nodes.
    #[arg(long, value_name = "IP")]
    api_address: Option<IpAddr>,
    /// A further DNS name or IP address for this member's API certificate; may be given several times.
    #[arg(long = "tls-san", value_name = "NAME", value_delimiter = ',')]
    tls_sans: Vec<String>,
    #[command(flatten)]
    machine: Machine,
}

#[derive(Args)]
struct Join {
    /// A member of the cluster. The port is 6444 unless given.
    #[arg(long, value_name = "IP[:PORT]", value_parser = parse_server)]
    server: SocketAddr,
    /// The token from `fairlead join-command`.
    #[arg(long)]
    token: JoinToken,
    /// The cluster's ranges of pods and Services, pods first. They are checked against this machine's networks, and
    /// the node gets an address of each of their families.
    #[arg(long, value_name = "CIDR[,CIDR]", value_delimiter = ',')]
    ranges: Vec<IpNetwork>,
    /// Also make this machine a member of the control plane. The token must be from `fairlead join-command --member`.
    #[arg(long)]
    member: bool,
    /// A further DNS name or IP address for this member's API certificate; may be given several times.
    #[arg(
        long = "tls-san",
        value_name = "NAME",
        value_delimiter = ',',
        requires = "member"
    )]
    tls_sans: Vec<String>,
    #[command(flatten)]
    machine: Machine,
}

#[derive(Args)]
struct Machine {
    /// The name of this machine's node and member [default: the host name].
    #[arg(long)]
    name: Option<String>,
    /// The address at which the cluster's other machines reach this machine. For dual stack, add one of the other
    /// family [default: the source address of the default route; for `join`, of the route to the server].
    #[arg(long = "address", value_name = "IP[,IP]", value_delimiter = ',')]
    addresses: Vec<IpAddr>,
    /// The machine's outside address if it is behind 1:1 NAT, such as a cloud's public address. It becomes the Node's
    /// `ExternalIP`, and a member puts it into its API certificate.
    #[arg(long, value_name = "IP")]
    external_address: Option<IpAddr>,
    /// An interface that carries the cluster's traffic; may be given several times [default: those of the address and
    /// of the default route].
    #[arg(long = "uplink", value_name = "INTERFACE", value_delimiter = ',')]
    uplinks: Vec<String>,
    /// If ufw or firewalld is on, let it admit the cluster's traffic. `fairlead reset` undoes that.
    #[arg(long)]
    open_firewall: bool,
    /// Only check the machine, and change nothing.
    #[arg(long)]
    check: bool,
    /// Continue even if these checks fail.
    #[arg(long, value_name = "CHECK", value_delimiter = ',')]
    ignore: Vec<Check>,
    /// How long to wait for the control plane member to become ready, and then for the node.
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    timeout: u32,
}

#[derive(Args)]
struct JoinCommand {
    /// Let the machine join as a member and a node. Such a token gives full control of the cluster.
    #[arg(long)]
    member: bool,
    /// How long the command may be used, as 30m, 24h or 7d.
    #[arg(long, default_value = setup::TOKEN_LIFETIME)]
    ttl: String,
    /// Let any number of machines join with the command, instead of one.
    #[arg(long)]
    reusable: bool,
}

#[derive(Args)]
struct Upgrade {
    /// The release, such as 0.4.0.
    #[arg(
        id = "release",
        value_name = "VERSION",
        required_unless_present = "orders"
    )]
    version: Option<Version>,
    /// Only download and verify the packages. Nothing restarts.
    #[arg(long)]
    download_only: bool,
    /// How long the new programs may take to become healthy.
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=3600))]
    timeout: u32,
    /// Carry out the upgrade steps that this machine's member or agent has requested. fairlead-upgrade.service uses
    /// this flag.
    #[arg(long, exclusive = true)]
    orders: bool,
}

#[derive(Args)]
struct Reset {
    /// Do not ask.
    #[arg(short, long)]
    yes: bool,
    /// Continue even if this member cannot be removed from the control plane. The other members may then lack a quorum.
    #[arg(long)]
    force: bool,
}

fn parse_server(text: &str) -> Result<SocketAddr, &'static str> {
    let bare = |_| text.parse().map(|ip| SocketAddr::new(ip, ports::AGENTS));
    match text.parse::<SocketAddr>().or_else(bare) {
        Ok(server) if server.port() == ports::API => {
            Err("6443 is the API's port; machines join through port 6444, which you may leave out")
        }
        Ok(server) => Ok(server),
        Err(_) => Err("must be a member's IP address, with or without a port"),
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    fairlead_pki::install_crypto_provider();
    match run(Cli::parse().command).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run(command: Command) -> Result<()> {
    ensure!(
        nix::unistd::geteuid().is_root(),
        "this needs root: run it with sudo"
    );
    if let Command::Upgrade(upgrade) = &command {
        // The runner takes the lock, and only while it installs.
        return upgrade::run(upgrade).await;
    }
    let _lock = lock()?;
    let installed = Installed::read()?;
    match command {
        Command::Init(init) => setup::run(Goal::Init(&init), &installed).await,
        Command::Join(join) => setup::run(Goal::Join(&join), &installed).await,
        Command::JoinCommand(JoinCommand {
            member,
            ttl,
            reusable,
        }) => {
            let own = installed.member;
            let own = own.context("this machine is no member: run this command on one")?;
            println!("{}", setup::join_command(&own, member, &ttl, reusable)?);
            Ok(())
        }
        Command::Disk(DiskCommand::Add(add)) => disk::add(&add),
        Command::Upgrade(_) => unreachable!("it has returned above"),
        Command::Reset(reset) => reset::run(&reset, &installed).await,
    }
}

/// Keeps other runs out until the file is closed.
fn lock() -> Result<File> {
    let file = File::options()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(LOCK);
    let file = file.with_context(|| format!("cannot open {LOCK}"))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            bail!("another `fairlead` runs on this machine: wait until it ends")
        }
        Err(TryLockError::Error(error)) => Err(error).context(format!("cannot lock {LOCK}")),
    }
}

/// Joins values with commas, as flags take them.
fn commas<T: ToString>(values: impl IntoIterator<Item = T>) -> String {
    Vec::from_iter(values.into_iter().map(|value| value.to_string())).join(",")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn reference_lists_the_flags() {
        reference_page::check_flags(Cli::command());
    }

    #[test]
    fn server_needs_no_port() {
        for (text, expected) in [
            ("192.0.2.11", Some("192.0.2.11:6444")),
            ("192.0.2.11:7", Some("192.0.2.11:7")),
            ("2001:db8::1", Some("[2001:db8::1]:6444")),
            ("https://192.0.2.11", None),
        ] {
            let found = parse_server(text).ok().map(|server| server.to_string());
            assert_eq!(found.as_deref(), expected);
        }
    }

    #[test]
    fn port_of_the_api_is_refused_with_the_right_one() {
        let refusal = parse_server("192.0.2.11:6443").unwrap_err();
        assert!(refusal.contains("port 6444"), "{refusal}");
    }
}
