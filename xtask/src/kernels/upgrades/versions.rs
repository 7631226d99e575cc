//! Upgrades to a good release and to a broken one, under load.

use std::io;
use std::os::unix::net::UnixStream;
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use testbed::traffic::Mixed;

use super::installation::{REQUEST_TIMEOUT, VIP, wait_for_pods};
use super::releases;
use super::site::{MACHINES, Site, on_each};
use super::upgrade::{Upgrade, steps};

const REQUESTS: u64 = 100_000;
/// The rate of [`Mixed`] before it is slowed.
const MIXED_PER_SECOND: u32 = 3000;
const RATE_MAX: u32 = 200;
const RATE_MIN: u32 = 20;

pub(super) fn good(site: &Site) -> Result<()> {
    let version = releases::good();
    let sent = undisturbed(site, || {
        Upgrade::start(site, &version)?
            .ends_as("Succeeded")
            .map(drop)
    })?;
    if sent < REQUESTS {
        eprintln!(
            "The Upgrade has ended before {REQUESTS} requests, so the rest follow now. A higher --rate avoids that."
        );
        let rate = site.requests_per_second.unwrap_or(RATE_MAX);
        send(site, rate, REQUESTS - sent, io::empty())?;
    }
    check_version(site, &version)
}

/// The first machine goes back, and the others install nothing.
pub(super) fn broken(site: &Site) -> Result<()> {
    let version = releases::broken();
    undisturbed(site, || {
        let status = Upgrade::start(site, &version)?.ends_as("Failed")?;
        ensure!(
            steps(&status) == ["Downloaded", "Downloaded", "WentBack"],
            "{status:#}"
        );
        Ok(())
    })?;
    check_version(site, &releases::good())
}

/// Checks that no request fails during `event`, and that no container restarts. Returns the number of requests.
fn undisturbed(site: &Site, event: impl FnOnce() -> Result<()>) -> Result<u64> {
    let containers = || site.kubectl("get pods -l app=hello -o jsonpath={..containerID}");
    let before = containers()?;
    ensure!(before.split(' ').count() == MACHINES.len(), "{before}");
    let (until, end) = UnixStream::pair()?;
    let sent = thread::scope(|scope| {
        let load = scope.spawn(|| send(site, rate(site), 0, until));
        let outcome = event();
        drop(end);
        outcome.and(load.join().expect("the load does not panic"))
    })?;
    let after = containers()?;
    ensure!(after == before, "the containers {before} are now {after}");
    Ok(sent)
}

/// The load runs in real time, so a fixed rate would take most of a slow host's processors from the Upgrade.
/// This rate sends [`REQUESTS`] in the time that the earlier steps took.
fn rate(site: &Site) -> u32 {
    site.requests_per_second.unwrap_or_else(|| {
        let rate = REQUESTS / site.opened.elapsed().as_secs().max(1);
        u32::try_from(rate).map_or(RATE_MAX, |it| it.clamp(RATE_MIN, RATE_MAX))
    })
}

/// The router spreads the connections over all machines, and retries no request.
fn send(site: &Site, rate: u32, requests_min: u64, until: impl io::Read + Send) -> Result<u64> {
    let load = Mixed {
        target: VIP,
        requests_min,
        session: Duration::from_hours(1),
        slower: MIXED_PER_SECOND / rate,
        timeout: REQUEST_TIMEOUT,
    };
    let report = site.router.run(|| load.run(until, io::sink()))??;
    eprintln!("{} of {} requests failed", report.failed(), report.requests);
    ensure!(report.failed() == 0, "{report:?}");
    Ok(report.requests)
}

/// Checks the packages and the running programs of all machines.
fn check_version(site: &Site, version: &str) -> Result<()> {
    let script = "dpkg --audit; dpkg-query --show --showformat='${db:Status-Abbrev}${Version}\\n' 'fairlead*' netctl | sort -u
        for unit in fairlead-control fairlead-agent; do
            /proc/$(systemctl show --property=MainPID --value $unit)/exe --version
        done";
    let expected = format!("ii {version}\nfairlead-control {version}\nfairlead-agent {version}");
    on_each(&MACHINES, |machine| {
        let found = site.run(machine, script)?;
        ensure!(found == expected, "{machine} has:\n{found}");
        Ok(())
    })?;
    wait_for_pods(site)
}
