//! `netctl trigger`: starts a Trigger's run, and lists its runs.

use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use fairlead_client::{Client, Error};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::{
    global::Global,
    output::Output,
    source::Source,
    table::{Column, cell, column, print_rows, wide},
};

const WAIT_PERIOD: Duration = Duration::from_millis(500);
/// A wait outlasts a change of leader, but not a control plane that stays away.
const OUTAGE_MAX: Duration = Duration::from_secs(60);

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Start a run.
    Run(Options),
    /// List the last runs with their cause, result and duration.
    Runs {
        /// NAMESPACE/NAME; the namespace is the context's unless given.
        trigger: String,
    },
}

#[derive(Args)]
pub(crate) struct Options {
    /// NAMESPACE/NAME; the namespace is the context's unless given.
    trigger: String,
    /// The commit, which Jobs get as TRIGGER_COMMIT.
    #[arg(long, value_name = "HASH")]
    commit: Option<String>,
    /// The branch, which Jobs get as TRIGGER_BRANCH.
    #[arg(long, value_name = "NAME")]
    branch: Option<String>,
    /// The tag of git, or of the image to set.
    #[arg(long)]
    tag: Option<String>,
    /// The digest of the image to set.
    #[arg(long)]
    digest: Option<String>,
    /// Any text that identifies this request. If you repeat the command with the same id, it shows the first run and
    /// starts no new run.
    #[arg(long)]
    id: Option<String>,
    /// Wait for the result, and exit with 1 unless the run succeeds.
    #[arg(long)]
    wait: bool,
}

const COLUMNS: &[Column<Value>] = &[
    column("RUN", |run| cell(&run["number"])),
    column("CAUSE", |run| cell(&run["cause"])),
    wide("USER", |run| cell(&run["user"])),
    column("REF", |run| {
        cell(&run["values"].get("tag").or(run["values"].get("branch")))
    }),
    column("COMMIT", |run| {
        cell(&run["values"]["commit"]).chars().take(10).collect()
    }),
    wide("DIGEST", |run| cell(&run["values"]["digest"])),
    column("RESULT", |run| cell(&run["result"])),
    column("STARTED", |run| cell(&run["startTime"])),
    column("DURATION", |run| {
        cell(&run["durationSeconds"].as_i64().map(|it| format!("{it}s")))
    }),
    column("MESSAGE", message),
];

pub(crate) async fn run(global: &Global, command: Command) -> anyhow::Result<()> {
    let source = Source::new(global)?;
    let client = source.control_plane()?;
    match command {
        Command::Run(options) => {
            start(
                client,
                &path(&source, &options.trigger),
                &options,
                global.output,
            )
            .await
        }
        Command::Runs { trigger } => {
            let runs = runs(client, &path(&source, &trigger)).await;
            let runs = runs.with_context(|| format!("ask for the Trigger {trigger}"))?;
            print_rows(
                global.output,
                COLUMNS,
                &runs,
                "The Trigger has not run yet.",
            )
        }
    }
}

async fn start(
    client: &Client,
    path: &str,
    options: &Options,
    output: Output,
) -> anyhow::Result<()> {
    let Options {
        trigger,
        commit,
        branch,
        tag,
        digest,
        id,
        wait,
    } = options;
    let fields = [
        ("commit", commit),
        ("branch", branch),
        ("tag", tag),
        ("digest", digest),
        ("id", id),
    ];
    let body: Value = fields
        .into_iter()
        .filter_map(|(key, value)| Some((key, json!(value.as_ref()?))))
        .collect();
    let response = client
        .post(&format!("/fairlead/v1/{path}/run"), &body)
        .await;
    let response = response.with_context(|| format!("start a run of {trigger}"))?;
    let Some(mut run) = response.get("run").cloned() else {
        bail!("--id was used before: {}", cell(&response["ignored"]));
    };
    if *wait {
        run = follow(client, path, run).await?;
    }
    print_rows(output, COLUMNS, std::slice::from_ref(&run), "")?;
    if *wait && run["result"] != "Succeeded" {
        bail!("run {} did not succeed: {}", run["number"], message(&run));
    }
    Ok(())
}

/// Returns the run once it has ended, and tells its progress on stderr.
async fn follow(client: &Client, path: &str, mut run: Value) -> anyhow::Result<Value> {
    let mut last_response = Instant::now();
    while run["result"] == "Queued" || run["result"] == "Running" {
        sleep(WAIT_PERIOD).await;
        let runs = match runs(client, path).await {
            Err(Error::Refused { code, .. }) if code.as_u16() == 404 => {
                bail!("the Trigger was deleted")
            }
            Err(Error::Refused { code, .. }) if code.as_u16() == 403 => {
                bail!(
                    "run {} goes on, but --wait needs the verb \"get\" on the Trigger",
                    run["number"]
                )
            }
            Err(_) if last_response.elapsed() < OUTAGE_MAX => continue,
            answered => answered.context("ask for the run")?,
        };
        last_response = Instant::now();
        let found = runs.into_iter().find(|it| it["number"] == run["number"]);
        let found = found.context("the run has left the Trigger's status")?;
        if found["result"] == "Running" && found["message"] != run["message"] {
            eprintln!("{}", crate::output::printable(&message(&found)));
        }
        run = found;
    }
    Ok(run)
}

async fn runs(client: &Client, path: &str) -> Result<Vec<Value>, Error> {
    let trigger = client
        .get(&format!("/apis/net.fairlead.io/v1alpha1/{path}"))
        .await?;
    Ok(trigger["status"]["runs"]
        .as_array()
        .cloned()
        .unwrap_or_default())
}

fn path(source: &Source, trigger: &str) -> String {
    format!(
        "namespaces/{}",
        source.qualified(trigger).replacen('/', "/triggers/", 1)
    )
}

/// It can quote an admission webhook, whose text must not drive the terminal.
fn message(run: &Value) -> String {
    cell(&run["message"]).replace(char::is_control, " ")
}
