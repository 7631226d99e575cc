//! A member of the control plane. It reads its configuration, starts the store, the API server, the
//! controllers, the scheduler and the publisher, and runs until it is stopped.

#![forbid(unsafe_code)]

mod api_address;
mod authority;
mod backup;
mod certificates;
mod config;
mod confinement;
mod credentials;
mod descriptors;
mod enrollment;
mod heap;
mod init;
mod join;
mod kubeconfig;
mod member;
mod membership;
mod nodes;
mod options;
mod releases;
mod rotate;
mod run;
mod token;
mod upgrades;
mod vitals;
mod withdrawal;
mod workers;

use std::{io::IsTerminal, net::IpAddr, path::PathBuf, time::Duration};

use clap::{Args, Parser, Subcommand};
use fairlead_api::{FamilyRanges, duration};
use ipnetwork::IpNetwork;
use tracing_subscriber::EnvFilter;

/// A member mostly handles small objects that one thread allocates and another frees. glibc is slow at that.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The control plane of a Fairlead cluster.
#[derive(Parser)]
#[command(name = "fairlead-control", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Make a new cluster, with this host as its first member.
    Init(Init),
    /// Make this host a member of an existing cluster.
    Join(Join),
    /// Run this member until it is told to stop.
    Run(Box<Run>),
    /// Check control.toml before a restart, and change nothing.
    Check(DataDir),
    /// List and change the members of the control plane.
    #[command(subcommand)]
    Member(member::Command),
    /// Manage the API's single address. The nodes forward connections to this address to a healthy member.
    #[command(subcommand)]
    ApiAddress(api_address::Command),
    /// Manage the tokens with which machines join.
    #[command(subcommand)]
    Token(TokenCommand),
    /// Give people access to the API.
    #[command(subcommand)]
    Kubeconfig(kubeconfig::Command),
    /// Replace a key.
    #[command(subcommand)]
    Rotate(Rotate),
    /// Write, check and restore backups.
    #[command(subcommand)]
    Backup(backup::Command),
}

#[derive(Args)]
struct Run {
    #[command(flatten)]
    data_dir: DataDir,
    #[command(flatten)]
    options: options::Options,
}

#[derive(Subcommand)]
enum Rotate {
    /// Replace the cluster's certificate authorities.
    #[command(subcommand)]
    Authority(authority::Command),
    /// Replace the key that signs service-account tokens, in the whole cluster.
    SigningKey {
        #[command(flatten)]
        data_dir: DataDir,
        /// Revoke all tokens that earlier keys have signed, so that they stop working at once.
        #[arg(long)]
        revoke: bool,
    },
    /// Add a new key to the key file that encrypts a member's store. If the file does not exist, create it.
    EncryptionKey {
        /// The file that `run --encryption-key-file` names.
        file: PathBuf,
    },
}

#[derive(Args)]
struct DataDir {
    /// Where this member keeps its configuration, certificates and data.
    #[arg(long, default_value = "/var/lib/fairlead/control")]
    data_dir: PathBuf,
}

#[derive(Args)]
struct Member {
    #[command(flatten)]
    data_dir: DataDir,
    /// This member's name, unique among members.
    #[arg(long)]
    name: String,
    /// The address at which agents, users and other members reach this host.
    #[arg(long, value_name = "IP", value_parser = parse_advertised)]
    advertise: IpAddr,
}

#[derive(Args)]
struct Init {
    #[command(flatten)]
    member: Member,
    /// The range of all pods' addresses. For dual stack, give one of each family; the first sets the
    /// default family of Services.
    #[arg(long, default_value = "10.244.0.0/16", value_name = "CIDR[,CIDR]")]
    cluster_cidr: FamilyRanges,
    /// The range of ClusterIPs. It must have the same IP families as the range of the pods.
    #[arg(long, default_value = "10.96.0.0/16", value_name = "CIDR[,CIDR]")]
    service_cidr: FamilyRanges,
    /// A range of addresses for Services of type LoadBalancer; may be given several times.
    #[arg(long = "vip-pool", value_name = "CIDR", value_delimiter = ',')]
    vip_pools: Vec<IpNetwork>,
    /// A single address for the API. The nodes forward its connections to a healthy member. Use an unused address of
    /// the nodes' network segment, or an address that is routed to the nodes.
    #[arg(long, value_name = "IP")]
    api_address: Option<IpAddr>,
    /// A further DNS name or IP address for this member's API certificate; may be given several times.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    tls_san: Option<Vec<String>>,
}

#[derive(Args)]
struct Join {
    #[command(flatten)]
    member: Member,
    /// A token of the control role, from `fairlead-control token create --role control`.
    #[arg(long)]
    token: String,
    /// A member to join through, as IP:6444; several are tried in order.
    #[arg(long, value_name = "IP:PORT", value_delimiter = ',', required = true, value_parser = server)]
    server: Vec<std::net::SocketAddr>,
    /// The name or id of a member to replace. That member is removed once the new member has copied the data. A member
    /// at the same address is always replaced.
    #[arg(long, value_name = "MEMBER")]
    replace: Option<String>,
    /// A further DNS name or IP address for this member's API certificate; may be given several times.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    tls_san: Option<Vec<String>>,
}

#[derive(Subcommand)]
enum TokenCommand {
    /// Make a token and print it.
    Create(TokenCreate),
}

#[derive(Args)]
struct TokenCreate {
    #[command(flatten)]
    data_dir: DataDir,
    /// How long the token may be used, as 30m, 24h or 7d.
    #[arg(long, default_value = "24h", value_parser = parse_lifetime)]
    ttl: Duration,
    /// The role that the token allows a machine to join in: node or control.
    #[arg(long, default_value = "node", value_parser = parse_role)]
    role: fairlead_pki::Role,
    /// Make the token valid only for a node with this name, even if that node already exists. The join revokes all
    /// earlier certificates for that name.
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Let only one machine join with the token.
    #[arg(long)]
    once: bool,
}

fn parse_advertised(text: &str) -> Result<IpAddr, &'static str> {
    let names_a_host = |address: IpAddr| !address.is_unspecified() && !address.is_multicast();
    match text.parse::<IpAddr>() {
        Ok(address) if names_a_host(address.to_canonical()) => Ok(address),
        Ok(_) | Err(_) => Err("must be the IP address at which other machines reach this host"),
    }
}

fn parse_role(text: &str) -> Result<fairlead_pki::Role, fairlead_pki::TokenError> {
    text.parse()
}

fn parse_lifetime(text: &str) -> Result<Duration, &'static str> {
    let allowed = Duration::from_secs(1)..=Duration::from_hours(3650 * 24);
    match duration::parse(text) {
        Ok(lifetime) if allowed.contains(&lifetime) => Ok(lifetime),
        Ok(_) | Err(_) => Err("must be a positive number of s, m, h or d, at most ten years"),
    }
}

fn server(text: &str) -> Result<std::net::SocketAddr, &'static str> {
    text.parse()
        .map_err(|_| "must be an address with a port, such as 192.0.2.11:6444")
}

fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal())
        .with_env_filter(
            EnvFilter::try_from_default_env()
                // openraft warns about every failed attempt to reach a member. The store logs once when a member is
                // lost. `raft_inner` reports each message that arrives while the member stops.
                .unwrap_or_else(|_| {
                    EnvFilter::new("info,openraft=error,openraft::raft::raft_inner=off")
                }),
        )
        .init();
    fairlead_pki::install_crypto_provider();
    match Cli::parse().command {
        Command::Run(run) => {
            let Run { data_dir, options } = *run;
            let reached = confinement::enter(&data_dir.data_dir, options.clone())?;
            let running = run::run(&data_dir.data_dir, &reached, options);
            let runtime = heap::runtime().build()?;
            runtime.block_on(async { running.await.inspect_err(membership::exit_if_final) })
        }
        command => execute(command),
    }
}

#[tokio::main]
async fn execute(command: Command) -> anyhow::Result<()> {
    match command {
        Command::ApiAddress(command) => api_address::run(command).await,
        Command::Backup(command) => backup::run(command).await,
        Command::Check(DataDir { data_dir }) => run::check(&data_dir),
        Command::Init(init) => init::init(init),
        Command::Join(join) => join::join(join).await,
        Command::Run(_) => unreachable!("it starts its own runtime"),
        Command::Kubeconfig(command) => kubeconfig::run(command).await,
        Command::Rotate(Rotate::Authority(command)) => authority::run(command).await,
        Command::Member(command) => member::run(command).await,
        Command::Rotate(Rotate::SigningKey { data_dir, revoke }) => {
            rotate::signing_key(&data_dir.data_dir, revoke).await
        }
        Command::Rotate(Rotate::EncryptionKey { file }) => rotate::encryption_key(&file),
        Command::Token(TokenCommand::Create(create)) => token::create(create).await,
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use reference_page::SettingsFile;

    use super::*;

    #[test]
    fn reference_lists_the_flags_and_keys() {
        reference_page::check_flags(Cli::command());
        let file = SettingsFile {
            title: "control.toml",
            root: "Config",
            sources: &["control/src/config.rs", "control/src/options.rs"],
            defaults: serde_json::json!({}),
        };
        file.check();
    }

    #[test]
    fn advertised_address_must_name_a_host() {
        for (address, is_taken) in [
            ("192.0.2.11", true),
            ("127.0.0.1", true),
            ("2001:db8::1", true),
            ("0.0.0.0", false),
            ("::", false),
            ("::ffff:0.0.0.0", false),
            ("224.0.0.1", false),
        ] {
            let line = ["control", "init", "--name", "a", "--advertise", address];
            assert_eq!(Cli::try_parse_from(line).is_ok(), is_taken, "{address}");
        }
    }

    #[test]
    fn lifetimes_are_read_with_their_unit() {
        for (text, seconds) in [
            ("30m", Some(1800)),
            ("24h", Some(86400)),
            ("7d", Some(604_800)),
        ] {
            assert_eq!(
                parse_lifetime(text).ok().map(|ttl| ttl.as_secs()),
                seconds,
                "{text}"
            );
        }
        for text in ["", "h", "0h", "-1h", "5", "1w", "99999999999999999999d"] {
            assert!(parse_lifetime(text).is_err(), "{text}");
        }
    }
}
