//! `netctl policy suggest`: writes the NetworkPolicies that allow just the recorded flows of a namespace.

mod hosts;
mod manifest;
mod plan;
mod selectors;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use anyhow::{bail, ensure};
use clap::Args;
use fairlead_api::names;
use fairlead_views::{Query, history::History, merge::OnNode, moment, query};
use ipnetwork::IpNetwork;
use jiff::Timestamp;

use self::{
    hosts::{Node, Pool},
    plan::Input,
};
use super::flows::history::gaps;
use crate::{
    output::{self, Output},
    source::{Source, ask_agent, progress},
};

/// The options of `policy suggest`.
#[derive(Args)]
pub(crate) struct Options {
    /// The namespace whose pods get policies.
    #[arg(value_parser = namespace)]
    namespace: String,
    /// Only traffic after this time: an age such as 12h, or a time such as 2026-12-28T22:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    since: Option<Timestamp>,
    /// Write the policies in audit mode, in which they report flows instead of denying them.
    #[arg(long)]
    audit: bool,
    /// Add a policy that isolates all other pods of the namespace, including future ones.
    #[arg(long)]
    default_deny: bool,
    /// Write the policies even if some nodes return no flow history. The policies may then deny the traffic of those
    /// nodes' pods.
    #[arg(long)]
    partial: bool,
}

pub(crate) async fn run(source: &Source, options: &Options, output: Output) -> anyhow::Result<()> {
    let namespace = &options.namespace;
    source.ensure_exists("namespace", namespace).await?;
    let query = query::FlowHistory {
        since: options.since.map(|time| time.to_string()),
        namespace: Some(namespace.clone()),
        ..query::FlowHistory::default()
    };
    let replies = source.view(&query).await?;
    let mut warnings = Vec::new();
    // The user may lack the right to list them.
    let nodes = source.objects::<Node>("/api/v1/nodes").await;
    let nodes = nodes.unwrap_or_default();
    let silent = silent_nodes(source, &nodes, &replies).await?.join(", ");
    if !silent.is_empty() {
        let risk = format!(
            "no history came from {silent}, so the policies may deny the traffic of pods there"
        );
        ensure!(
            options.partial,
            "{risk}: see `netctl status`, or accept that with --partial"
        );
        warnings.push(risk);
    }
    for OnNode { body, node } in &replies {
        warnings.extend(gaps(body).iter().map(|gap| format!("node {node}: {gap}")));
    }
    let api = query::Services {
        service: Some("default/kubernetes".to_owned()),
        ..query::Services::default()
    };
    let mut pools = Pool::of_proxies(&nodes);
    pools.push(Pool::of_api(&ask_one(source, &replies, &api).await));
    let mut suggestion = plan::suggest(&Input {
        namespace,
        replies: &replies,
        pod_ranges: &pod_ranges(source, &replies).await,
        pools: &pools,
        denies_by_default: options.default_deny,
    });
    suggestion.warnings.splice(..0, warnings);
    for warning in suggestion.all_warnings() {
        eprintln!("warning: {}", manifest::printable(&warning));
    }
    if suggestion.period.is_none() {
        let hint = if options.since.is_some() {
            ", or give an earlier --since"
        } else {
            ""
        };
        bail!("no flow of a pod in {namespace} is recorded: let its workloads run first{hint}");
    }
    ensure!(
        !suggestion.policies.is_empty(),
        "no workload of {namespace} can get a policy"
    );
    match output {
        Output::Json => output::document(output, &manifest::list(&suggestion, options.audit)),
        Output::Table | Output::Wide | Output::Yaml => {
            output::write(&manifest::yaml(&suggestion, options.audit))
        }
    }
}

fn namespace(text: &str) -> Result<String, String> {
    match names::dns_1123_label(text) {
        Some(_) => Err("give a namespace's name (see `kubectl get namespaces`)".to_owned()),
        None => Ok(text.to_owned()),
    }
}

/// The cluster's nodes that gave no reply, including those that `--node` left out. An agent's socket knows none.
async fn silent_nodes(
    source: &Source,
    nodes: &[Node],
    replies: &[OnNode<History>],
) -> anyhow::Result<Vec<String>> {
    let Source::Cluster { client, .. } = source else {
        return Ok(Vec::new());
    };
    let mut names = BTreeSet::from_iter(progress(client).await?.into_iter().map(|one| one.node));
    // A new leader knows only the nodes that have reached it.
    names.extend(nodes.iter().map(|node| node.metadata.name.clone()));
    for reply in replies {
        names.remove(&reply.node);
    }
    Ok(Vec::from_iter(names))
}

/// The default VPC's ranges, as one node knows them. A tenant's may overlap those of outside hosts.
async fn pod_ranges(source: &Source, replies: &[OnNode<History>]) -> Vec<IpNetwork> {
    let vpcs = ask_one(source, replies, &query::Vpcs {}).await;
    let default = vpcs.into_iter().filter(|vpc| vpc.vni == 0);
    let cidrs = default.flat_map(|vpc| vpc.cidrs);
    cidrs.filter_map(|cidr| cidr.parse().ok()).collect()
}

/// Asks one of the nodes that gave history. The reply only refines some rules, so a failure gives an empty one.
async fn ask_one<Q: Query<Reply: Default>>(
    source: &Source,
    replies: &[OnNode<History>],
    query: &Q,
) -> Q::Reply {
    let reply = match (source, replies.first()) {
        (Source::Agent(agent), _) => ask_agent(agent, query).await.ok(),
        (Source::Cluster { .. }, Some(reply)) => source.ask(&reply.node, query).await.ok(),
        (Source::Cluster { .. }, None) => None,
    };
    reply.unwrap_or_default()
}
