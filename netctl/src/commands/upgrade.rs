//! `netctl node upgrade`. Progress goes to stderr, and the summary to stdout.

use std::{net::IpAddr, process::Stdio, time::Duration};

use anyhow::{Context, anyhow, bail, ensure};
use clap::Args;
use fairlead_api::{
    codec::Codec,
    upgrade::drain::{Fate, unhealthy_copies},
};
use fairlead_client::{Client, Error};
use fairlead_upgrade::Version;
use fairlead_views::status::NodeProgress;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::{
    process::Command,
    time::{Instant, sleep, timeout},
};

use super::upgrade_changes;
use crate::{
    output::Output,
    source::{self, Source},
    table::{Column, cell, column, print_rows},
};

const LOOK_PERIOD: Duration = Duration::from_millis(250);
const POOL_VOLUMES: &str = "/apis/net.fairlead.io/v1alpha1/poolvolumes";

#[derive(Args)]
pub(crate) struct Options {
    /// The nodes, in this order; all nodes unless given.
    nodes: Vec<String>,
    /// A shell command that installs the new agent and restarts it. It runs here, with NODE and NODE_ADDRESS set.
    #[arg(long, value_name = "COMMAND")]
    exec: String,
    /// The new version. Nodes that already run this version are skipped. Every other node must run this version when it
    /// comes back.
    #[arg(long, value_name = "VERSION", value_parser = Version::of_program)]
    to: Option<Version>,
    /// Leave all pods where they are. They go on running while their agent restarts.
    #[arg(long)]
    no_drain: bool,
    /// Also evict pods with emptyDir volumes, whose data is then lost.
    #[arg(long, conflicts_with = "no_drain")]
    delete_emptydir_data: bool,
    /// How long a node's drain, its command and its return may each take.
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    timeout: u32,
    /// How long a node must stay healthy before the next one begins.
    #[arg(long, value_name = "SECONDS", default_value_t = 5)]
    settle: u32,
    /// Do not ask for confirmation. Without this flag, netctl asks on a terminal if the upgrade changes something for
    /// your objects.
    #[arg(long, short = 'y')]
    yes: bool,
}

#[derive(Serialize)]
struct Row {
    node: String,
    from: String,
    to: String,
    evicted: usize,
}

const COLUMNS: &[Column<Row>] = &[
    column("NODE", |row| cell(&row.node)),
    column("FROM", |row| cell(&row.from)),
    column("TO", |row| cell(&row.to)),
    column("EVICTED", |row| cell(&row.evicted)),
];

/// A node as the control plane sees it.
struct Seen {
    object: Value,
    progress: Option<NodeProgress>,
}

/// The upgrade of one node.
struct Step<'a> {
    api: &'a Client,
    options: &'a Options,
    node: &'a str,
}

pub(crate) async fn run(source: &Source, options: &Options, output: Output) -> anyhow::Result<()> {
    let Source::Cluster {
        client: api,
        node: only,
        ..
    } = source
    else {
        bail!("an upgrade needs the control plane: give --kubeconfig, not --socket");
    };
    let members = Version::of_program(&text(&api.get("/version").await?["gitVersion"]));
    let members = members.map_err(|why| anyhow!("the control plane's version: {why}"))?;
    let target = options.to.unwrap_or(members);
    target
        .check_against(members)
        .map_err(|why| anyhow!("--to: {why}"))?;
    let changes = upgrade_changes::check(api, target).await;
    upgrade_changes::confirm(&changes, output, options.yes)?;
    let mut nodes = Vec::from_iter(only.iter().chain(&options.nodes).cloned());
    if nodes.is_empty() {
        let all: Vec<Value> = source.objects("/api/v1/nodes").await?;
        nodes.extend(all.iter().map(|node| text(&node["metadata"]["name"])));
    }
    let steps = Vec::from_iter(nodes.iter().map(|node| Step { api, options, node }));
    let mut rows = Vec::new();
    for (done, step) in steps.iter().enumerate() {
        let stopped = || {
            format!(
                "stopped at {}, after {done} of {} nodes",
                step.node,
                steps.len()
            )
        };
        check_health(source, &nodes).await.with_context(stopped)?;
        rows.extend(step.upgrade().await.with_context(stopped)?);
    }
    print_rows(output, COLUMNS, &rows, "No node needs the upgrade.")
}

/// An earlier node may have failed since its turn, and then no further one is taken out.
async fn check_health(source: &Source, nodes: &[String]) -> anyhow::Result<()> {
    let objects: Vec<Value> = source.objects("/api/v1/nodes").await?;
    let progress: Vec<NodeProgress> = source::progress(source.control_plane()?).await?;
    for node in nodes {
        let object = objects
            .iter()
            .find(|object| object["metadata"]["name"] == *node);
        let seen = Seen {
            object: object
                .with_context(|| format!("there is no node {node}"))?
                .clone(),
            progress: progress
                .iter()
                .find(|progress| progress.node == *node)
                .cloned(),
        };
        if let Some(trouble) = seen.trouble() {
            bail!("{node} {trouble}: repair it, or name only the other nodes");
        }
    }
    Ok(())
}

impl Step<'_> {
    /// `None` if the node has the version already.
    async fn upgrade(&self) -> anyhow::Result<Option<Row>> {
        let (node, before) = (self.node, self.look().await?);
        let was_cordoned = before.object["spec"]["unschedulable"] == true;
        if was_cordoned {
            self.say("is cordoned, and will stay so");
        }
        if self
            .options
            .to
            .is_some_and(|version| Version::of_program(&before.version()) == Ok(version))
        {
            return Ok(None);
        }
        let address = address(&before.object).with_context(|| {
            format!("{node} reports no valid InternalIP: repair it, or name only the other nodes")
        })?;
        self.await_copies().await?;
        self.say("cordon");
        self.cordon(true).await?;
        let evicted = match self.drain().await {
            Ok(evicted) => evicted,
            Err(error) => return self.cordon(was_cordoned).await.and(Err(error)),
        };
        let left =
            || format!("{node} stays cordoned; once it works, run `kubectl uncordon {node}`");
        let last_session = self.look().await.with_context(left)?;
        self.execute(address).await.with_context(left)?;
        let after = self.await_return(&last_session).await.with_context(left)?;
        self.cordon(was_cordoned).await.with_context(left)?;
        self.say(&format!("back with {}", after.version()));
        Ok(Some(Row {
            node: node.to_owned(),
            from: before.version(),
            to: after.version(),
            evicted,
        }))
    }

    /// Waits until no volume depends on this node alone. The last node's copies may still catch up.
    async fn await_copies(&self) -> anyhow::Result<()> {
        let (deadline, mut told) = (Instant::now() + self.limit(), String::new());
        loop {
            let list = self.api.get(POOL_VOLUMES).await;
            let list = list.context("list the volumes in pools")?;
            let mut volumes = list["items"].as_array().into_iter().flatten();
            let Some(obstacle) =
                volumes.find_map(|it| unhealthy_copies(&Codec::from_value(it).ok()?, self.node))
            else {
                return Ok(());
            };
            ensure!(
                Instant::now() < deadline,
                "after {} s, {obstacle}: repair it, or raise --timeout",
                self.options.timeout
            );
            if obstacle != told {
                self.say(&format!("wait: {obstacle}"));
                told = obstacle;
            }
            sleep(LOOK_PERIOD).await;
        }
    }

    /// Returns how many pods it has evicted.
    async fn drain(&self) -> anyhow::Result<usize> {
        if self.options.no_drain {
            return Ok(0);
        }
        let (deadline, mut evicted, mut told) = (Instant::now() + self.limit(), 0, String::new());
        // A replacement that tolerates the cordon may come here again, and must not be evicted in turn.
        let mut first: Option<Vec<Value>> = None;
        loop {
            let pods = self
                .api
                .get(&format!(
                    "/api/v1/pods?fieldSelector=spec.nodeName%3D{}",
                    self.node
                ))
                .await?;
            let pods = pods["items"].as_array().into_iter().flatten();
            let mut pods = Vec::from_iter(pods.filter(|pod| self.evicts(pod)));
            let uid = |pod: &&Value| pod["metadata"]["uid"].clone();
            let first = first.get_or_insert_with(|| pods.iter().map(uid).collect());
            pods.retain(|pod| first.contains(&uid(pod)));
            if pods.is_empty() {
                return Ok(evicted);
            }
            let mut obstacle = format!("{} pods are still there", pods.len());
            for pod in pods
                .iter()
                .filter(|pod| pod["metadata"]["deletionTimestamp"].is_null())
            {
                let (namespace, name) = (
                    text(&pod["metadata"]["namespace"]),
                    text(&pod["metadata"]["name"]),
                );
                let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
                match self
                    .api
                    .post(
                        &format!("/api/v1/namespaces/{namespace}/pods/{name}/eviction"),
                        &eviction,
                    )
                    .await
                {
                    Ok(_) => evicted += 1,
                    Err(Error::Refused { code, .. }) if code == 404 => {}
                    Err(Error::Refused { code, message, .. }) if code == 429 => {
                        obstacle = format!("{namespace}/{name}: {message}")
                    }
                    Err(error) => {
                        return Err(error).with_context(|| format!("evict {namespace}/{name}"));
                    }
                }
            }
            ensure!(
                Instant::now() < deadline,
                "the drain did not end in {} s: {obstacle}",
                self.options.timeout
            );
            if obstacle != told {
                self.say(&format!("drain: {obstacle}"));
                told = obstacle;
            }
            sleep(LOOK_PERIOD).await;
        }
    }

    /// The other pods go on running while their agent restarts.
    fn evicts(&self, pod: &Value) -> bool {
        let fate = |pod| Fate::of(&pod, self.options.delete_emptydir_data);
        Codec::from_value(pod).map(fate).ok() == Some(Fate::Evicted)
    }

    async fn execute(&self, address: IpAddr) -> anyhow::Result<()> {
        self.say("run the command");
        let mut command = Command::new("sh");
        command
            .args(["-c", &self.options.exec])
            .stdout(Stdio::from(std::io::stderr()))
            .kill_on_drop(true);
        command
            .env("NODE", self.node)
            .env("NODE_ADDRESS", address.to_string());
        let ended = timeout(self.limit(), command.status()).await;
        let ended =
            ended.map_err(|_| anyhow!("the command did not end in {} s", self.options.timeout))?;
        let status = ended.context("cannot run sh")?;
        ensure!(status.success(), "the command failed with {status}");
        Ok(())
    }

    /// Waits for a session other than that of `before`, and for it to stay healthy.
    async fn await_return(&self, before: &Seen) -> anyhow::Result<Seen> {
        self.say("wait for the agent");
        let deadline = Instant::now() + self.limit();
        // The healthy session, since when it is so, and the generation that it has to reach.
        let mut healthy: Option<(String, Instant, u64)> = None;
        loop {
            let looked = self
                .look()
                .await
                .map_err(|error| format!("cannot be looked up: {error:#}"));
            let checked = looked.and_then(|seen| self.lack(before, &seen).map_or(Ok(seen), Err));
            let lack = match checked {
                Ok(seen) => {
                    let progress = seen
                        .progress
                        .as_ref()
                        .context("a healthy node has a session")?;
                    healthy.take_if(|(session, ..)| *session != progress.connected_at);
                    let fresh = (
                        progress.connected_at.clone(),
                        Instant::now(),
                        progress.desired_generation,
                    );
                    let (_, since, generation) = healthy.get_or_insert(fresh);
                    if progress.acknowledged_generation < *generation {
                        "has not applied its state".to_owned()
                    } else if since.elapsed().as_secs() < self.options.settle.into() {
                        "has not stayed healthy".to_owned()
                    } else {
                        return Ok(seen);
                    }
                }
                Err(lack) => {
                    healthy = None;
                    lack
                }
            };
            ensure!(
                Instant::now() < deadline,
                "after {} s the node {lack}",
                self.options.timeout
            );
            sleep(LOOK_PERIOD).await;
        }
    }

    fn lack(&self, before: &Seen, now: &Seen) -> Option<String> {
        let session = |seen: &Seen| Some(seen.progress.as_ref()?.connected_at.clone());
        let has_other_version = self
            .options
            .to
            .is_some_and(|version| Version::of_program(&now.version()) != Ok(version));
        now.trouble()
            .or_else(|| {
                (session(now) == session(before)).then(|| "has not restarted its agent".to_owned())
            })
            .or_else(|| has_other_version.then(|| format!("runs version {}", now.version())))
    }

    async fn look(&self) -> anyhow::Result<Seen> {
        let mut all = source::progress(self.api).await?.into_iter();
        let progress = all.find(|progress| progress.node == self.node);
        let object = self
            .api
            .get(&format!("/api/v1/nodes/{}", self.node))
            .await?;
        Ok(Seen { object, progress })
    }

    async fn cordon(&self, is_cordoned: bool) -> anyhow::Result<()> {
        let patch = json!({"spec": {"unschedulable": is_cordoned.then_some(true)}});
        self.api
            .patch(&format!("/api/v1/nodes/{}", self.node), &patch)
            .await?;
        Ok(())
    }

    fn limit(&self) -> Duration {
        Duration::from_secs(self.options.timeout.into())
    }

    fn say(&self, what: &str) {
        eprintln!(
            "{}",
            crate::output::printable(&format!("{}: {what}", self.node))
        );
    }
}

impl Seen {
    fn version(&self) -> String {
        text(&self.object["status"]["nodeInfo"]["kubeletVersion"])
    }

    /// Why the node is not healthy, as the end of a sentence about it.
    fn trouble(&self) -> Option<String> {
        let Some(progress) = self.progress.as_ref().filter(|progress| progress.connected) else {
            return Some("has no session with the control plane".to_owned());
        };
        if !progress.error.is_empty() {
            return Some(format!("refuses its state ({})", progress.error));
        }
        let mut conditions = self.object["status"]["conditions"]
            .as_array()
            .into_iter()
            .flatten();
        let ready = conditions
            .find(|condition| condition["type"] == "Ready")
            .unwrap_or(&Value::Null);
        (ready["status"] != "True").then(|| format!("is not ready ({})", text(&ready["message"])))
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// A Node's first `InternalIP`. The node has written that text, and a shell would split it into options of `ssh`.
fn address(node: &Value) -> Option<IpAddr> {
    let mut addresses = node["status"]["addresses"].as_array()?.iter();
    let internal = addresses.find(|address| address["type"] == "InternalIP")?;
    internal["address"].as_str()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_gets_only_an_ip_address() {
        for (text, is_valid) in [
            ("192.0.2.1", true),
            ("2001:db8::1", true),
            ("192.0.2.1 -v", false),
            ("n1.example", false),
        ] {
            let addresses = json!([{"type": "Hostname", "address": "n1"}, {"type": "InternalIP", "address": text}]);
            let found = address(&json!({"status": {"addresses": addresses}}));
            let found = found.map(|ip| ip.to_string());
            assert_eq!(found.as_deref(), is_valid.then_some(text));
        }
    }
}
