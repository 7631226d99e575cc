//! The long suite: tests that are slow by nature. Each part builds what it needs, so it can run alone.

use std::process::Command;

use anyhow::{Result, ensure};
use clap::ValueEnum;
use testbed::{LONG_SUITE, Progress, Workspace};

use super::times::Times;
use crate::{cargo, kernels, setup, skew};

/// Nextest's filter for the rarer ways in which an agent takes over or enlarges maps. Each test loads the programs up
/// to ten times. The short suite keeps an upgrade and its reversal, an interrupted one, and a growth under traffic.
const TAKEOVERS: &str = "(package(fairlead-dataplane) & test(/::succession::/) \
    & test(/told_nothing|their_tails|the_tails|growth|uplink_was_removed/)) \
    | (package(cluster-tests) & test(/^upgrade::agent_uses_the_maps/))";

/// Nextest's filter for the clusters that combine features which the short suite tests one by one.
const COMBINATIONS: &str = "package(cluster-tests) & test(/^(matrix|survival|sleep|shop)::/)";

/// Nextest's filter for the tests that only the long suite runs.
pub(super) fn own_tests() -> String {
    format!("({TAKEOVERS}) | ({COMBINATIONS})")
}

/// A part of the long suite.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Part {
    /// Millions of random packets.
    Packets,
    /// Many kills of an agent while pods start and end.
    Kills,
    /// Rollouts under 100,000 requests, beside nftables, and datagrams while pods and agents change.
    Rollouts,
    /// 100,000 requests through an Ingress, while its routes, certificate, proxies and pods change.
    Ingress,
    /// 100,000 requests through FRR and through BIRD, while nodes are upgraded, drained and added.
    Bgp,
    /// Every path between pods of four VPCs, kept connections and sleeping Services through failures, and the example shop.
    Combinations,
    /// Interrupted and reversed takeovers and growths of the maps, and the use of the maps that an upgrade adds.
    Takeovers,
    /// 10,000 Services in the maps, many lengths of packets, and more histories of plans.
    Sizes,
    /// The documented times after the death of a node, the leader or a standalone balancer.
    Failover,
    /// The same pods and objects on Fairlead and on Kubernetes, and the move from one to the other.
    Kubernetes,
    /// Backups, with their upload to an S3 server.
    Backups,
    /// 5 million lines through a log pipeline to OpenSearch, while the follower, the agent and the receiver fail.
    Logs,
    /// The example pipeline: from a git push through buildah and a registry to a rollout.
    Pipeline,
    /// Whole nodes on Debian's kernels under qemu, with NFS, iSCSI, WireGuard and a loss of power.
    Kernels,
    /// Debian 12 under qemu with systemd: the packages, the guide, restarts, memory pressure and a reboot.
    Debian,
    /// An upgrade from the last release, under load.
    Skew,
    /// 500 faults in clusters of 3 and 5 members, while clients check every answer.
    Chaos,
    /// Thirty minutes of objects and pods that come and go, with flat memory and disk.
    Churn,
    /// The shipped programs are built and linted for arm64.
    Arm64,
}

/// Runs every part, even after one has failed.
///
/// # Errors
/// The build or a part failed.
pub(super) fn run(
    parts: &[Part],
    workspace: &Workspace,
    progress: &Progress,
    times: &mut Times,
) -> Result<()> {
    times.phase("set-up", || setup::ensure(workspace, progress))?;
    if parts != [Part::Arm64] {
        times.phase("build", || super::build(workspace, progress))?;
    }
    let mut failures = Vec::new();
    for part in parts {
        let name = part.to_possible_value().expect("no part is hidden");
        let name = name.get_name();
        let mut at_full_size = |filter| {
            let arguments = ["--filterset", filter, "--success-output", "immediate"];
            super::nextest(workspace, times, name, &arguments, &[(LONG_SUITE, "1")])
        };
        let outcome = match part {
            Part::Packets => at_full_size("package(packet-tests) & test(/^(random|trace)::/)"),
            Part::Kills => at_full_size("package(cluster-tests) & test(/^node::/)"),
            Part::Rollouts => {
                at_full_size("package(cluster-tests) & test(/^(rollouts|datagrams)::/)")
            }
            Part::Bgp => at_full_size("package(cluster-tests) & test(/^bgp::/)"),
            Part::Ingress => at_full_size("package(cluster-tests) & test(/^ingress_load::/)"),
            Part::Combinations => at_full_size(COMBINATIONS),
            Part::Takeovers => at_full_size(TAKEOVERS),
            Part::Sizes => at_full_size(
                "(package(fairlead-dataplane) & (test(thousands_of_services) | test(/^mtu::/))) \
                 | (package(fairlead-plan) & test(/::(histories|model)::/))",
            ),
            Part::Failover => at_full_size(
                "(package(cluster-tests) & test(/^(api_address|services|three_controls)::/)) \
                 | (package(fairlead-dataplane) & test(hosts_follow_a_vip)) \
                 | (package(fairlead-agent) & test(/^failover::/))",
            ),
            Part::Kubernetes => setup::ensure_kubernetes(workspace, progress).and_then(|()| {
                let filter = "package(kubernetes-tests)";
                let arguments = [
                    "--filterset",
                    filter,
                    "--run-ignored",
                    "all",
                    "--success-output",
                    "immediate",
                ];
                super::nextest(workspace, times, name, &arguments, &[(LONG_SUITE, "1")])
            }),
            Part::Backups => setup::ensure_s3(workspace, progress).and_then(|()| {
                let filter = "package(cluster-tests) & test(/^backups::/)";
                let arguments = ["--filterset", filter, "--run-ignored", "all"];
                super::nextest(workspace, times, name, &arguments, &[])
            }),
            Part::Logs => setup::ensure_receivers(workspace, progress).and_then(|()| {
                let filter =
                    "package(fairlead-follower) | (package(cluster-tests) & test(/^log_load::/))";
                let arguments = [
                    "--filterset",
                    filter,
                    "--run-ignored",
                    "all",
                    "--success-output",
                    "immediate",
                ];
                super::nextest(workspace, times, name, &arguments, &[(LONG_SUITE, "1")])
            }),
            Part::Pipeline => setup::ensure_pipeline(workspace, progress).and_then(|()| {
                let filter = "package(cluster-tests) & test(/^pipeline::/)";
                let arguments = ["--filterset", filter, "--run-ignored", "all"];
                super::nextest(workspace, times, name, &arguments, &[])
            }),
            Part::Kernels => times.phase(name, || {
                kernels::run(&kernels::Options::default(), workspace, progress)
            }),
            Part::Debian => times.phase(name, || kernels::check_debian(workspace, progress)),
            Part::Arm64 => times.phase(name, || super::arm64::build(workspace, progress)),
            Part::Skew => times.phase(name, || {
                skew::run(&skew::Options::default(), workspace, progress)
            }),
            Part::Chaos => times.phase(name, || {
                skew::build_release(skew::LAST_RELEASE, workspace, progress)?;
                chaos(workspace, &["faults", "--from", skew::LAST_RELEASE])
            }),
            Part::Churn => times.phase(name, || chaos(workspace, &["churn"])),
        };
        failures.extend(outcome.err().map(|error| format!("{name}: {error:#}")));
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// Runs the program of `tests/chaos`.
fn chaos(workspace: &Workspace, arguments: &[&str]) -> Result<()> {
    let mut chaos = Command::new(workspace.binary("chaos")?);
    cargo::run_to_end(chaos.args(arguments), "the run")
}
