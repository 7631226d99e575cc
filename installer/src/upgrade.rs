//! `fairlead upgrade`. A person's upgrade is two orders to the runner, so it outlives the terminal.

mod apt;
mod dpkg;
mod health;
mod plan;
mod runner;
mod state;

use std::{
    fs,
    path::Path,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result, bail, ensure};
use fairlead_upgrade::{Machine, Order, RUNNER_DIR, State, Step};

use crate::{Upgrade, systemd::RUNNER, wait::PAUSE};

/// How long another program may hold a lock of apt, of dpkg or of ours.
const LOCK_WAIT: Duration = Duration::from_secs(300);
/// A runner that has failed this often will not finish.
const RESTARTS_MAX: u32 = 3;

pub(crate) async fn run(upgrade: &Upgrade) -> Result<()> {
    if upgrade.orders {
        return runner::run().await;
    }
    let version = upgrade.version.context("name a version")?;
    plan::is_needed(&dpkg::installed()?, version)?;
    ensure!(
        RUNNER.is_installed(),
        "systemd does not run here, or has no {}: upgrade with apt, and restart the programs",
        RUNNER.0
    );
    let folder = Path::new(RUNNER_DIR);
    fs::create_dir_all(folder).with_context(|| format!("cannot make {RUNNER_DIR}"))?;
    let steps = [Step::Download].into_iter();
    for step in steps.chain((!upgrade.download_only).then_some(Step::Install)) {
        let order = Order {
            id: format!("by-hand-{}", SystemTime::UNIX_EPOCH.elapsed()?.as_nanos()),
            step,
            version: Some(version),
            healthy_within_seconds: upgrade.timeout,
            boot_id: Machine::this().facts().boot_id,
        };
        let written = order.write(folder);
        written.with_context(|| format!("cannot write into {RUNNER_DIR}"))?;
        let outcome = follow(&order.id).await;
        Order::withdraw(folder).context("cannot remove the order")?;
        println!("{}", outcome?);
    }
    Ok(())
}

/// Starts the runner, and prints its progress. Returns its last words.
async fn follow(id: &str) -> Result<String> {
    RUNNER.start()?;
    let (restarts, mut starts, mut shown) = (RUNNER.restarts(), 0, String::new());
    loop {
        let has_ended = RUNNER.has_ended();
        let report = Machine::this().report(id);
        match report.context("cannot read the runner's reports")? {
            Some(report) if report.state == State::Done => return Ok(report.message),
            Some(report) if report.state != State::Running => bail!(report.message),
            Some(report) if report.message != shown => {
                shown = report.message;
                eprintln!("{shown}");
            }
            _ => {}
        }
        ensure!(
            starts + RUNNER.restarts() < restarts + RESTARTS_MAX,
            "{} fails. Its log ends with:\n{}",
            RUNNER.0,
            RUNNER.log()
        );
        if has_ended {
            // An earlier run was about to end, and has missed the order.
            starts += 1;
            RUNNER.start_once()?;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Repeats `take` until it gets its lock, for at most [`LOCK_WAIT`].
async fn wait_for_lock<T>(take: impl Fn() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        match take() {
            Err(_) if began.elapsed() < LOCK_WAIT => tokio::time::sleep(PAUSE).await,
            taken => return taken.with_context(|| format!("waited {} s", LOCK_WAIT.as_secs())),
        }
    }
}
