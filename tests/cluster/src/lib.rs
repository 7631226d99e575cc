//! Tests of whole clusters with unmodified clients.
//!
//! A cluster takes longer to start than most of what is tested on it, so each file in `tests/` is one topic: a list
//! of named steps. In the short suite, topics share clusters. A step that fails does not keep the next ones from
//! running, unless they need it.

mod answering;
mod holder;
mod image;
mod ingress_report;
mod kept;
mod machine;
mod netctl;
mod outage;
mod running;
mod scenario;
mod step;
mod upstream;
mod webhook;

pub use answering::Answering;
pub use holder::Holding;
pub use image::Image;
pub use ingress_report::{ConnectionKind, IngressReport};
pub use kept::{KeptTraffic, check_lives};
pub use machine::Machine;
pub use netctl::{check_netctl, netctl, netctl_command, netctl_json};
pub use outage::{Revive, take_away, wait_until_heard};
pub use running::Running;
pub use scenario::Scenario;
pub use step::Step;
pub use upstream::{LARGE, NAMED_HOSTS, NameServer};
pub use webhook::Webhook;

use std::net::IpAddr;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use testbed::cluster::{CLIENT, Cluster, Host, KUBECTL, KUBECTL_OLD};
use testbed::traffic::{DatagramsReport, MixedReport, Report};

/// The virtual address of the example.
///
/// # Errors
/// The example is not deployed, or has no address yet.
pub fn hello_vip(cluster: &Cluster) -> Result<String> {
    let service = cluster
        .kubectl()?
        .json("get service hello -n hello -o json")?;
    service["status"]["loadBalancer"]["ingress"][0]["ip"]
        .as_str()
        .map(str::to_owned)
        .context("the service has no virtual address")
}

/// Finds the leader among `members` by their logs.
///
/// # Errors
/// None of them leads.
pub fn leader(cluster: &Cluster, members: &[Host]) -> Result<Host> {
    let leads = |member: &&Host| {
        let log = std::fs::read_to_string(cluster.layout().log(**member)).unwrap_or_default();
        let last = log.lines().rfind(|line| line.contains(" leadership "));
        last.is_some_and(|line| line.contains("leads=true"))
    };
    members.iter().find(leads).copied().context("nobody leads")
}

/// Finds a member that does not lead.
///
/// # Errors
/// Nobody leads, or there is only one member.
pub fn follower(cluster: &Cluster) -> Result<Host> {
    let members: Vec<_> = cluster.spec().control_hosts().collect();
    let leader = leader(cluster, &members)?;
    let follower = members.into_iter().find(|member| *member != leader);
    follower.context("no member follows")
}

/// The kubectls with which to repeat a check. The long suite adds the oldest one that must work.
pub fn kubectls() -> &'static [&'static str] {
    testbed::by_suite(&[KUBECTL][..], &[KUBECTL, KUBECTL_OLD])
}

/// Runs a client with a kubeconfig, and returns its output.
///
/// # Errors
/// It is not installed, or it fails.
pub fn run_client(cluster: &Cluster, kubeconfig: &Path, command: &mut Command) -> Result<String> {
    command.env("KUBECONFIG", kubeconfig);
    // The clients' caches go there.
    for name in ["HOME", "TMPDIR"] {
        command.env(name, cluster.layout().folder());
    }
    for name in ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"] {
        command.env_remove(name);
    }
    let done = command.output();
    let done = done.with_context(|| format!("run {command:?}; `cargo xtask setup` installs it"))?;
    let errors = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "{command:?}: {errors}");
    Ok(String::from_utf8(done.stdout)?)
}

/// Checks that no request of a mixed load has failed.
///
/// # Errors
/// Some have.
pub fn check_lossless(report: &MixedReport) -> Result<()> {
    ensure!(
        report.failed() == 0,
        "{} of {} requests failed: {:?}",
        report.failed(),
        report.requests,
        report.failures
    );
    Ok(())
}

/// The volumes and mounts that give a container the node's programs and libraries. The example's image has none.
pub fn programs_of_the_node() -> (Vec<Value>, Vec<Value>) {
    let (mut volumes, mut mounts) = (Vec::new(), Vec::new());
    for name in ["usr", "bin", "lib", "lib64"] {
        let path = Path::new("/").join(name);
        if let Ok(source) = path.canonicalize() {
            volumes.push(json!({"name": name, "hostPath": {"path": source}}));
            mounts.push(json!({"name": name, "mountPath": path, "readOnly": true}));
        }
    }
    (volumes, mounts)
}

/// Checks that all requests were answered, by exactly `pods` pods.
///
/// # Errors
/// They were not.
pub fn check_responses(report: &Report, requests: u64, pods: usize) -> Result<()> {
    ensure!(
        report.ok == requests && report.failed == 0,
        "{} of {requests} requests were answered: {:?}",
        report.ok,
        report.errors
    );
    ensure!(
        report.pods().len() == pods,
        "{} pods answered, not {pods}: {:?}",
        report.pods().len(),
        report.answers
    );
    Ok(())
}

/// Checks that every datagram was answered, by exactly `pods` pods that all saw the address `client`.
///
/// # Errors
/// It is not so.
pub fn check_datagrams(report: &DatagramsReport, pods: usize, client: IpAddr) -> Result<()> {
    ensure!(
        report.lost() == 0,
        "{} of {} datagrams were not answered: {report:?}",
        report.lost(),
        report.sent()
    );
    let answered = report.pods();
    ensure!(
        answered.len() == pods,
        "{} pods answered, not {pods}: {answered:?}",
        answered.len()
    );
    for reply in report.replies() {
        ensure!(
            reply.client == client.to_string(),
            "{} on {} saw {}, not {client}",
            reply.pod,
            reply.node,
            reply.client
        );
    }
    Ok(())
}

/// Checks that every pod saw the address `client`.
///
/// # Errors
/// One saw another.
pub fn check_client_seen(report: &Report, client: &str) -> Result<()> {
    for reply in &report.answers {
        ensure!(
            reply.client == client,
            "{} on {} saw {}, not {client}",
            reply.pod,
            reply.node,
            reply.client
        );
    }
    Ok(())
}

/// Checks that every pod saw the address of the client host.
///
/// # Errors
/// One saw another.
pub fn check_clients_own_address(report: &Report) -> Result<()> {
    check_client_seen(report, &CLIENT.to_string())
}

/// Checks that `text` holds every one of `parts`.
///
/// # Errors
/// One is missing; the error holds the text.
pub fn check_contains(text: &str, parts: &[&str]) -> Result<()> {
    for part in parts {
        ensure!(text.contains(part), "{part:?} is missing in:\n{text}");
    }
    Ok(())
}
