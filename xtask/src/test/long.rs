//! The long suite: tests that are slow by nature. Each part builds what it needs, so it can run alone.

use std::process::Command;

use anyhow::{Result, ensure};
use clap::ValueEnum;
use testbed::{LONG_SUITE, Workspace};

use super::due::Subject;
use super::part::Part;
use super::runner::Runner;
use crate::{cargo, console, kernels, manual, setup, skew};

/// Nextest's filter for the rarer ways in which an agent takes over or enlarges maps. Each test loads the programs up
/// to ten times. The short suite keeps an upgrade and its reversal, an interrupted one, and a growth under traffic.
const TAKEOVERS: &str = "(package(fairlead-dataplane) & test(/::succession::/) \
    & test(/told_nothing|their_tails|the_tails|growth|uplink_was_removed/)) \
    | (package(cluster-tests) & test(/^upgrade::agent_uses_the_maps/))";

/// Nextest's filter for the clusters that combine features which the short suite tests one by one.
const COMBINATIONS: &str = "package(cluster-tests) & test(/^(matrix|survival|sleep|shop)::/)";

/// Nextest's filter for the tests that only the long suite runs. The first steps of `console` and `datagrams` also
/// run on the short suite's clusters.
pub(super) fn own_tests() -> String {
    format!(
        "({TAKEOVERS}) | ({COMBINATIONS}) | package(bench-*) \
         | (package(cluster-tests) & test(/^(console|datagrams|layouts|packages|release|tutorials)::/))"
    )
}

/// Runs every part, even after one has failed, and records those that have passed.
///
/// # Errors
/// The build or a part failed.
pub(super) fn run(parts: &[Part], only_due: bool, runner: &mut Runner) -> Result<()> {
    let (root, target) = (runner.workspace.root(), runner.workspace.target());
    // The subjects are read before the build, so a part stays due for an edit during the run.
    let mut chosen = Vec::new();
    for part in parts {
        let subject = Subject::read(*part, root, target)?;
        if !only_due || subject.is_due() {
            chosen.push((*part, subject));
        }
    }
    if only_due {
        let names = Vec::from_iter(chosen.iter().map(|(part, _)| part.name())).join(", ");
        let names = if names.is_empty() { "no part" } else { &names };
        runner.progress.step(format!("test: due: {names}"));
    }
    if chosen.iter().any(|(part, _)| !matches!(part, Part::Manual)) {
        runner.build()?;
    }
    let mut failures = Vec::new();
    for (part, subject) in chosen {
        let outcome = run_part(part, runner);
        if runner.step.is_none() {
            subject.record(outcome.is_ok())?;
        }
        failures.extend(
            outcome
                .err()
                .map(|error| format!("{}: {error:#}", part.name())),
        );
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

fn run_part(part: Part, runner: &mut Runner) -> Result<()> {
    let (workspace, progress, name) = (runner.workspace, runner.progress, &part.name());
    ensure!(
        runner.step.is_none() || !part.is_one_program(),
        "this part has no steps: leave `--step` out"
    );
    // Only tests that belong to one part alone are ignored, so the others' filters match none of them.
    let mut at_full_size = |filter| {
        let arguments = [
            "--filterset",
            filter,
            "--run-ignored",
            "all",
            "--success-output",
            "immediate",
        ];
        runner.nextest(name, &arguments, &[(LONG_SUITE, "1")])
    };
    match part {
        Part::Packets => at_full_size("package(packet-tests) & test(/^(random|trace)::/)"),
        Part::Kills => {
            setup::ensure_newer_containerd(workspace, progress)?;
            at_full_size(
                "(package(cluster-tests) & test(/^node::/)) | (package(fairlead-pods) & test(/^runtimes::/))",
            )
        }
        Part::Rollouts => at_full_size("package(cluster-tests) & test(/^(rollouts|datagrams)::/)"),
        Part::Bgp => at_full_size("package(cluster-tests) & test(/^bgp::/)"),
        Part::Ingress => {
            setup::ensure_sign_in(workspace, progress)?;
            at_full_size(
                "(package(cluster-tests) & test(/^ingress_load::/)) \
                 | (package(fairlead-proxy) & test(/^sign_in::/))",
            )
        }
        Part::Peers => {
            setup::ensure_peers(workspace, progress)?;
            at_full_size("package(ingress-tests)")
        }
        Part::Combinations => at_full_size(COMBINATIONS),
        Part::Layouts => at_full_size("package(cluster-tests) & test(/^layouts::/)"),
        Part::Takeovers => at_full_size(TAKEOVERS),
        Part::Sizes => at_full_size(
            "(package(fairlead-dataplane) & (test(thousands_of_services) | test(/^mtu::/))) \
                 | (package(fairlead-plan) & test(/::(histories|model)::/))",
        ),
        Part::Failover => at_full_size(
            "(package(cluster-tests) & test(/^(api_address|services|three_controls|upgrade_object)::/)) \
                 | (package(fairlead-dataplane) & test(hosts_follow_a_vip)) \
                 | (package(fairlead-agent) & test(/^failover::/))",
        ),
        Part::Kubernetes => {
            setup::ensure_kubernetes(workspace, progress)?;
            at_full_size("package(kubernetes-tests)")
        }
        Part::Backups => {
            setup::ensure_backups(workspace, progress)?;
            at_full_size(
                "package(fairlead-backups) | (package(cluster-tests) & test(/^(volume_)?backups::/))",
            )
        }
        Part::Logs => {
            setup::ensure_receivers(workspace, progress)?;
            at_full_size(
                "package(fairlead-follower) | (package(cluster-tests) & test(/^log_load::/))",
            )
        }
        Part::Tenants => at_full_size("package(cluster-tests) & test(/^noisy_neighbour::/)"),
        Part::Doctor => {
            setup::ensure_busybox(workspace, progress)?;
            at_full_size("package(cluster-tests) & test(/^troubles::/)")
        }
        Part::Pipeline => {
            setup::ensure_pipeline(workspace, progress)?;
            at_full_size("package(cluster-tests) & test(/^pipeline::/)")
        }
        Part::Software => {
            setup::ensure_software(workspace, progress)?;
            at_full_size("package(cluster-tests) & test(/^software::/)")
        }
        Part::Console => {
            console::install(workspace, progress)?;
            at_full_size("package(cluster-tests) & test(/^console::/)")
        }
        Part::Manual => runner.times.phase(name, || {
            manual::run(&manual::Options::default(), workspace, progress)
        }),
        Part::ClientGo => {
            setup::ensure_client_go(workspace, progress)?;
            at_full_size("package(cluster-tests) & test(/^client_go::/)")
        }
        Part::Packages => {
            setup::ensure_release(workspace, progress, false)?;
            at_full_size("package(cluster-tests) & test(/^packages::/)")
        }
        Part::Release => {
            setup::ensure_release_tests(workspace, progress)?;
            at_full_size("package(cluster-tests) & test(/^release::/)")
        }
        Part::Tutorials => {
            setup::ensure_kubernetes(workspace, progress)?;
            setup::ensure_release(workspace, progress, false)?;
            at_full_size("package(cluster-tests) & test(/^tutorials::/)")
        }
        Part::Benchmarks => at_full_size("package(bench-*)"),
        Part::Kernels => runner.times.phase(name, || {
            kernels::run(&kernels::Options::default(), workspace, progress)
        }),
        Part::Volumes => runner
            .times
            .phase(name, || kernels::check_volumes(workspace, progress)),
        Part::Debian => runner
            .times
            .phase(name, || kernels::check_debian(workspace, progress)),
        Part::Upgrades => runner
            .times
            .phase(name, || kernels::upgrades::check(workspace, progress)),
        Part::Arm64 => runner.times.phase(name, || {
            kernels::arm64::build(workspace, progress)?;
            kernels::arm64::check(kernels::arm64::Check::value_variants(), workspace, progress)
        }),
        Part::Skew => runner.times.phase(name, || {
            skew::run(&skew::Options::default(), workspace, progress)
        }),
        Part::Chaos => runner.times.phase(name, || {
            skew::build_release(skew::LAST_RELEASE, workspace, progress)?;
            chaos(workspace, &["faults", "--from", skew::LAST_RELEASE])
        }),
        Part::Churn => runner.times.phase(name, || chaos(workspace, &["churn"])),
    }
}

/// Runs the program of `tests/chaos`.
fn chaos(workspace: &Workspace, arguments: &[&str]) -> Result<()> {
    let mut chaos = Command::new(workspace.binary("chaos")?);
    cargo::run_to_end(chaos.args(arguments), "the run")
}
