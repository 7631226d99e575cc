//! `cargo xtask upgrades`: three machines with Debian 13 install a release, and then upgrade and reboot themselves.
//!
//! They are the machines of docs/start/install.md. Each has another manager of its network, and gets its address by DHCP.

mod installation;
mod reboots;
mod releases;
mod site;
mod upgrade;
mod versions;

use std::time::Instant;

use anyhow::{Context, Result};
use clap::Args;
use testbed::{Progress, Workspace};

use self::site::Site;
use crate::setup;

type Step = fn(&Site) -> Result<()>;

/// Each step starts from the state that the last one left.
const STEPS: [(&str, Step); 9] = [
    ("the machines get their addresses", installation::addresses),
    ("one command makes a cluster", installation::init),
    ("the cluster serves", installation::serve),
    ("two more members join", installation::join),
    ("AppArmor confines a pod", installation::apparmor),
    ("an Upgrade loses no request", versions::good),
    ("a broken release is undone", versions::broken),
    ("the machines reboot in turn", reboots::in_turn),
    ("a lost machine stops the Upgrade", reboots::lost),
];

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Keep the machines up afterwards, even after a failure.
    #[arg(long)]
    keep: bool,
    /// Go on with the machines that were kept, at the step whose name contains this text.
    #[arg(long, value_name = "TEXT")]
    from_step: Option<String>,
    /// Run a script on a machine that is up: `a SCRIPT`. `router SCRIPT` has kubectl and netctl. `stop` removes the machines.
    #[arg(long, value_name = "ORDER", exclusive = true)]
    tell: Option<String>,
    /// The requests per second during an upgrade. By default, the rate follows the speed of the steps before it.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=3000))]
    rate: Option<u32>,
    /// Use the programs as they were last built.
    #[arg(long)]
    no_build: bool,
}

/// # Errors
/// Something does not build, or a step fails.
pub(crate) fn run(options: &Options, workspace: &Workspace, progress: &Progress) -> Result<()> {
    if let Some(order) = &options.tell {
        return tell(order, workspace);
    }
    if !options.no_build {
        setup::ensure(workspace, progress)?;
        super::build_programs(workspace, progress)?;
        releases::build(workspace, progress)?;
    }
    let names = STEPS.map(|(what, _)| what);
    let from = options.from_step.as_deref().unwrap_or_default();
    let first = names.iter().position(|what| what.contains(from));
    let first = first.with_context(|| format!("no step's name contains {from:?}: {names:#?}"))?;
    let mut outcome = Ok(());
    if options.from_step.is_none() {
        setup::ensure_upgrades(workspace, progress)?;
        outcome = site::start(workspace);
    }
    let outcome = outcome.and_then(|()| {
        let site = Site::open(workspace, options.rate)?;
        run_steps(&site, first, progress)
    });
    if options.keep {
        progress.step("check: the machines stay up until `cargo xtask upgrades --tell stop`");
        return outcome;
    }
    outcome.and(site::stop(workspace))
}

/// Runs all steps. The debug programs must be built.
///
/// # Errors
/// The machines' programs do not build, or a step fails.
pub(crate) fn check(workspace: &Workspace, progress: &Progress) -> Result<()> {
    releases::build(workspace, progress)?;
    let options = Options {
        keep: false,
        from_step: None,
        tell: None,
        rate: None,
        no_build: true,
    };
    run(&options, workspace, progress)
}

fn run_steps(site: &Site, first: usize, progress: &Progress) -> Result<()> {
    for (what, step) in &STEPS[first..] {
        progress.step(format!("check: {what}"));
        let began = Instant::now();
        step(site).with_context(|| format!("{}\ncheck that {what}", site.evidence()))?;
        progress.step(format!("check: passed in {} s", began.elapsed().as_secs()));
    }
    Ok(())
}

fn tell(order: &str, workspace: &Workspace) -> Result<()> {
    let site = || Site::open(workspace, None);
    let said = match order.split_once(' ').unwrap_or((order, "")) {
        ("stop", _) => return site::stop(workspace),
        ("router", script) => site()?.on_router(script)?,
        (machine, script) => site()?.run(machine, script)?,
    };
    println!("{said}");
    Ok(())
}
