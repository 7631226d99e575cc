//! `fairlead-control member`.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use anyhow::{Context, ensure};
use clap::{Subcommand, ValueEnum};
use fairlead_apiserver::{HAND_OVER_PATH, MEMBERS_PATH, MemberList, MemberRow, REMOVAL_PATH};
use fairlead_client::{Client, Error};
use fairlead_store::{MemberId, Survivor};
use fairlead_types::terminal;
use serde_json::{Value, json};
use tokio::{
    net::TcpStream,
    time::{Instant, sleep, timeout},
};

use crate::{
    DataDir,
    config::{Layout, PEER_PORT, peer_ip},
    credentials::Credentials,
    init::new_member_id,
    membership::{consume, explain_open},
    run::store_config,
};

/// How long another member's host has to accept a connection before it counts as dead.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a change waits for a leader.
const ELECTION_WAIT: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Show each member's role, state, lag, size and version. It needs no quorum.
    #[command(alias = "ls")]
    List {
        #[command(flatten)]
        data_dir: DataDir,
        /// The output format.
        #[arg(short, long, default_value = "table")]
        output: Output,
    },
    /// Remove a member permanently. The command refuses if the control plane would lose its quorum.
    Remove {
        #[command(flatten)]
        data_dir: DataDir,
        /// Its name or id.
        member: String,
    },
    /// Make another member the leader.
    HandOver {
        #[command(flatten)]
        data_dir: DataDir,
        /// Its name or id [default: any voter that is up to date].
        member: Option<String>,
    },
    /// Recover from a permanent loss of the quorum, by making this member the only member. The member must be stopped.
    /// Any writes that this member has not received are lost.
    ForceNewCluster {
        #[command(flatten)]
        data_dir: DataDir,
        /// The keys of an encrypted store [default: the file that control.toml names].
        #[arg(long, value_name = "FILE")]
        encryption_key_file: Option<PathBuf>,
    },
}

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Output {
    Table,
    Json,
}

pub(crate) async fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::List { data_dir, output } => {
            let list = client(&data_dir)?.get(MEMBERS_PATH).await;
            let list: MemberList =
                serde_json::from_value(list.context("cannot list the members")?)?;
            match output {
                Output::Table => print!("{}", table(&list.members)),
                Output::Json => println!("{}", serde_json::to_string_pretty(&list)?),
            }
        }
        Command::Remove { data_dir, member } => {
            let removed = change(&client(&data_dir)?, REMOVAL_PATH, Some(&member)).await;
            removed.with_context(|| format!("cannot remove {member}"))?;
            eprintln!("{member} is removed. If it still runs, it stops by itself.");
        }
        Command::HandOver { data_dir, member } => {
            let response = change(&client(&data_dir)?, HAND_OVER_PATH, member.as_deref()).await;
            let response = response.context("cannot hand over the leadership")?;
            eprintln!("{} leads.", response["leader"].as_str().unwrap_or_default());
        }
        Command::ForceNewCluster {
            data_dir,
            encryption_key_file,
        } => {
            force_new_cluster(&Layout::new(&data_dir.data_dir), encryption_key_file).await?;
        }
    }
    Ok(())
}

fn client(data_dir: &DataDir) -> anyhow::Result<Client> {
    let kubeconfig = Layout::new(&data_dir.data_dir).load_admin()?;
    Ok(Client::new(&kubeconfig)?)
}

/// Posts a change, and repeats it while the leadership is in flux.
async fn change(client: &Client, path: &str, member: Option<&str>) -> anyhow::Result<Value> {
    let deadline = Instant::now() + ELECTION_WAIT;
    loop {
        match client.post(path, &json!({"member": member})).await {
            Err(error @ Error::Refused { code, .. }) if code == 503 => {
                ensure!(
                    Instant::now() < deadline,
                    "{error}. If `member list` shows that the quorum is lost, start the missing members, or else run \
                     `member force-new-cluster`"
                );
                sleep(RETRY_PAUSE).await;
            }
            response => return Ok(response?),
        }
    }
}

async fn force_new_cluster(layout: &Layout, key_file: Option<PathBuf>) -> anyhow::Result<()> {
    let mut config = layout.load_config()?;
    let keys = config
        .options
        .clone()
        .with_key_file(key_file)
        .encryption_keys(&layout.store())?;
    let store = store_config(
        layout,
        &config,
        &*Credentials::load(layout, config.clone())?,
    )?;
    let survivor = Survivor::open(store, &keys).await;
    let survivor = survivor.map_err(|error| explain_open(error, layout))?;
    // If the address has changed, the next run must still find that out, and fix its kubeconfig.
    let mut endpoint = config.member.peer_endpoint();
    for member in survivor.members() {
        if member.id.0 == config.member.id {
            endpoint.clone_from(&member.endpoint);
        } else if let Some(ip) = peer_ip(member) {
            let dialled = timeout(
                DIAL_TIMEOUT,
                TcpStream::connect(SocketAddr::new(ip, PEER_PORT)),
            );
            ensure!(
                !matches!(dialled.await, Ok(Ok(_))),
                "the member at {ip} still runs. Stop it first: two clusters must not serve the same nodes"
            );
        }
    }
    config.member.id = new_member_id();
    config.member.join_through = None;
    survivor.found(MemberId(config.member.id), &endpoint)?;
    consume(&layout.joining())?;
    layout.save_config(&config)?;
    eprintln!(
        "{} is now the cluster's only member. Start it. Remove the data directories of the other members, and let \
         them join again.",
        config.member.name
    );
    Ok(())
}

fn table(members: &[MemberRow]) -> String {
    let head = [
        "NAME", "ROLE", "STATE", "LAG", "SIZE", "VERSION", "ENDPOINT", "ID",
    ];
    let known = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
    let rows = members.iter().map(|member| {
        [
            member.name.clone(),
            member.role.clone(),
            member.state.clone(),
            known(member.lag.map(|lag| lag.to_string())),
            known(
                member
                    .size_bytes
                    .map(|bytes| format!("{}Mi", bytes.div_ceil(1 << 20))),
            ),
            known(member.version.clone()),
            member.endpoint.clone(),
            member.id.to_string(),
        ]
    });
    terminal::table(terminal::Layout::TEXT, head, rows)
}
