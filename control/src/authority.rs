//! `fairlead-control rotate authority`.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use fairlead_apiserver::AUTHORITIES_PATH;
use fairlead_client::Client;
use fairlead_credentials::{
    Phase,
    rotation::{Advance, Progress},
};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::{DataDir, config::Layout, parse_lifetime};

const POLL_PERIOD: Duration = Duration::from_millis(250);
/// How long a member may fail to respond, as during an election or a restart.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// A line of progress names this many nodes at most.
const NAMED_MAX: usize = 10;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Create new certificate authorities, and switch all members and nodes to them. Old certificates stay valid. You
    /// can run this command again.
    Start(Waiting),
    /// Retire the old authorities. The cluster then refuses all certificates that they signed, and all earlier join
    /// tokens. You can run this command again.
    Finish(Waiting),
    /// Show the rotation's current phase, and the members and nodes that have not reached that phase yet.
    Status(DataDir),
}

#[derive(Args)]
pub(crate) struct Waiting {
    #[command(flatten)]
    data_dir: DataDir,
    /// Do not wait for these nodes. A node that misses the whole rotation must join the cluster again.
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    without: Vec<String>,
    /// Stop waiting after this time. The rotation then stays in its current phase.
    #[arg(long, default_value = "10m", value_parser = parse_lifetime)]
    timeout: Duration,
}

pub(crate) async fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Status(data_dir) => {
            println!("{}", describe(&ask(&data_dir, None).await?, usize::MAX));
        }
        Command::Start(waiting) => {
            let progress = ask(&waiting.data_dir, None).await?;
            let steps = match progress.phase {
                Phase::Single => 2,
                Phase::Trusting => 1,
                Phase::Issuing => 0,
            };
            advance(&waiting, progress, steps).await?;
            eprintln!(
                "The new authorities sign. Replace all copies of admin.kubeconfig, and all other users' \
                 certificates. Then run:\n    fairlead-control rotate authority finish"
            );
        }
        Command::Finish(waiting) => {
            let progress = ask(&waiting.data_dir, None).await?;
            ensure!(
                progress.step > 0 && progress.phase != Phase::Trusting,
                "no new authority signs yet: run `fairlead-control rotate authority start` first"
            );
            let steps = u64::from(progress.phase == Phase::Issuing);
            advance(&waiting, progress, steps).await?;
            eprintln!(
                "The old authorities are retired. Write a new backup: older ones bring them back."
            );
        }
    }
    Ok(())
}

/// Makes `steps` steps from `progress`, and waits until all have followed the last.
async fn advance(waiting: &Waiting, mut progress: Progress, steps: u64) -> anyhow::Result<()> {
    let (goal, deadline) = (progress.step + steps, Instant::now() + waiting.timeout);
    let mut told = String::new();
    loop {
        let advance = (progress.step < goal).then(|| Advance {
            step: progress.step,
            without: waiting.without.clone(),
        });
        progress = ask(&waiting.data_dir, advance.as_ref()).await?;
        let line = describe(&progress, NAMED_MAX);
        if line != told {
            eprintln!("{line}");
            told = line;
        }
        if progress.step >= goal && progress.is_complete(&waiting.without) {
            return Ok(());
        }
        if Instant::now() >= deadline {
            bail!(
                "{told}. Start or upgrade these, or remove them, or name the nodes in --without. Then repeat this \
                 command"
            );
        }
        sleep(POLL_PERIOD).await;
    }
}

async fn ask(data_dir: &DataDir, advance: Option<&Advance>) -> anyhow::Result<Progress> {
    let deadline = Instant::now() + SILENCE_MAX;
    loop {
        // The member rewrites this file at each step.
        let kubeconfig = Layout::new(&data_dir.data_dir).load_admin()?;
        let client = Client::new(&kubeconfig)?;
        let response = match advance {
            Some(advance) => client.post(AUTHORITIES_PATH, &json!(advance)).await,
            None => client.get(AUTHORITIES_PATH).await,
        };
        match response {
            Ok(progress) => return Ok(serde_json::from_value(progress)?),
            Err(_) if Instant::now() < deadline => sleep(POLL_PERIOD).await,
            Err(error) => {
                return Err(error).with_context(|| format!("cannot ask {}", kubeconfig.server));
            }
        }
    }
}

fn describe(progress: &Progress, named_max: usize) -> String {
    let issuer = &progress.issuer;
    let phase = match progress.phase {
        Phase::Single if progress.step == 0 => "never rotated",
        Phase::Trusting => "phase 1 of 3, trust both authorities",
        Phase::Issuing => "phase 2 of 3, issue from the new authority",
        Phase::Single => "phase 3 of 3, trust only the new authority",
    };
    let members = progress.members.iter().map(|name| format!("member {name}"));
    let nodes =
        progress
            .nodes
            .iter()
            .take(named_max)
            .map(|name| match progress.unable.contains(name) {
                true => format!("node {name} (no agent has connected)"),
                false => format!("node {name}"),
            });
    let unnamed = progress.nodes.len().saturating_sub(named_max);
    let unnamed = (unnamed > 0).then(|| format!("{unnamed} more nodes"));
    let awaited: Vec<_> = members.chain(nodes).chain(unnamed).collect();
    match awaited.is_empty() {
        true => format!("{phase} ({issuer} signs): waiting for nobody"),
        false => format!(
            "{phase} ({issuer} signs): waiting for {}",
            awaited.join(", ")
        ),
    }
}
