//! The runner's decisions.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use fairlead_upgrade::{Order, Report, State, Version};
use serde::{Deserialize, Serialize};

use super::health::Sign;

/// Besides the reports on the orders that are still there.
const REPORTS_KEPT: usize = 16;
const MESSAGE_BYTES_MAX: usize = 4000;
/// An installation may itself be what stops the machine, so it begins only this often in each direction.
const STARTS_MAX: u32 = 3;
/// Stays free for the reports, dpkg's database, and a release that has grown.
const SPARE_BYTES: u64 = 100 << 20;

pub(super) const NO_PACKAGES: &str = "Fairlead was not installed by apt on this machine, so it cannot upgrade itself. \
    Install the new release in the way that you installed this one, and restart its units";

/// Our installed packages, by name.
pub(super) type Packages = BTreeMap<String, Package>;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Package {
    pub(super) version: String,
    /// dpkg's two letters: `ii` is installed, and `hi` is held.
    pub(super) status: String,
}

/// A step that must be finished, even after a loss of power.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) order: Order,
    pub(super) phase: Phase,
    /// How often this phase has begun.
    pub(super) starts: u32,
    /// What must hold after an installation.
    pub(super) signs: Vec<Sign>,
    /// Why the former packages must not be installed again.
    #[serde(default)]
    pub(super) no_return: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Phase {
    Forward,
    Back { cause: String },
    Stays { cause: String },
    Stuck { cause: String, why: String },
    Rebooting { boot_id: String },
}

impl Progress {
    /// The progress at the next start of its phase.
    pub(super) fn begin(mut self) -> Self {
        if self.starts >= STARTS_MAX {
            self = self.fail(format!("the runner was interrupted {STARTS_MAX} times"));
        }
        self.starts += 1;
        self
    }

    /// The progress after its phase has failed.
    pub(super) fn fail(self, why: String) -> Self {
        let phase = match self.phase {
            Phase::Forward if self.no_return.is_some() => Phase::Stays { cause: why },
            Phase::Forward => Phase::Back { cause: why },
            Phase::Back { cause } => Phase::Stuck { cause, why },
            same @ (Phase::Stays { .. } | Phase::Stuck { .. } | Phase::Rebooting { .. }) => same,
        };
        Self {
            phase,
            starts: 0,
            ..self
        }
    }
}

pub(super) fn is_finished(id: &str, reports: &[Report]) -> bool {
    let mut reports = reports.iter();
    reports.any(|report| report.id == id && report.state != State::Running)
}

/// Adds or replaces a report. One whose order is still there is never dropped, or the order would be obeyed again.
pub(super) fn record(reports: &mut Vec<Report>, mut report: Report, orders: &[Order]) {
    let end = report.message.floor_char_boundary(MESSAGE_BYTES_MAX);
    report.message.truncate(end);
    reports.retain(|old| old.id != report.id);
    reports.push(report);
    let latest = reports.split_off(reports.len().saturating_sub(REPORTS_KEPT));
    reports.retain(|old| orders.iter().any(|order| order.id == old.id));
    reports.extend(latest);
}

/// Whether a package is older than `wanted`.
///
/// # Errors
/// The packages must not be replaced by those of `wanted`.
pub(super) fn is_needed(installed: &Packages, wanted: Version) -> Result<bool> {
    ensure!(!installed.is_empty(), NO_PACKAGES);
    let mut is_needed = false;
    for (name, Package { version, status }) in installed {
        let release = Version::of_package(version)
            .with_context(|| format!("{name} {version} is of no release: upgrade it with apt"))?;
        ensure!(
            release <= wanted,
            "{name} {version} is newer than {wanted}. To downgrade, read the release notes, and use apt"
        );
        ensure!(
            status.ends_with('i'),
            "{name} is only partly installed: run `apt --fix-broken install`"
        );
        ensure!(
            release == wanted || !status.starts_with('h'),
            "{name} is held: run `apt-mark unhold {name}`"
        );
        is_needed |= release < wanted;
    }
    Ok(is_needed)
}

/// Why the machine cannot go back to `installed`. Each of `oldest` is a new package's word on the oldest release that
/// can follow it, or empty.
pub(super) fn no_return(installed: &Packages, oldest: &[String]) -> Option<String> {
    let releases = installed
        .values()
        .map(|it| Version::of_package(&it.version));
    let former = releases.flatten().min()?;
    let forbids = |text: &&String| !text.is_empty() && !text.parse().is_ok_and(|it| former >= it);
    oldest.iter().find(forbids)?;
    Some(format!("allows no way back to {former}"))
}

/// The newest build of `wanted` that apt offers for every package. `offers` is the output of `apt-cache madison`, which
/// lists the newest first.
pub(super) fn build<'a>(offers: &'a str, installed: &Packages, wanted: Version) -> Option<&'a str> {
    let offers = Vec::from_iter(offers.lines().filter_map(|line| {
        let mut cells = line.split('|').map(str::trim);
        Some((cells.next()?, cells.next()?))
    }));
    let has_all = |build: &str| {
        let mut names = installed.keys();
        names.all(|name| offers.contains(&(name.as_str(), build)))
    };
    let mut builds = offers.iter().map(|(_, build)| *build);
    builds.find(|build| Version::of_package(build) == Some(wanted) && has_all(build))
}

/// Each `NAME=VERSION` that a simulation of `apt-get install` would install.
pub(super) fn downloads(simulation: &str) -> Vec<String> {
    let package = |line: &str| {
        let (name, rest) = line.strip_prefix("Inst ")?.split_once(' ')?;
        let version = rest.split_once('(')?.1.split(' ').next()?;
        Some(format!("{name}={version}"))
    };
    simulation.lines().filter_map(package).collect()
}

/// A file system.
pub(super) struct Disk {
    pub(super) path: &'static str,
    pub(super) device: u64,
    pub(super) free_bytes: u64,
}

/// Checks that each disk has space for so many copies of the installed files.
pub(super) fn check_space(installed_bytes: u64, copies: &[(Disk, u64)]) -> Result<()> {
    for (disk, _) in copies {
        let here = copies.iter().filter(|(it, _)| it.device == disk.device);
        let needed = here.map(|(_, count)| count).sum::<u64>() * installed_bytes + SPARE_BYTES;
        ensure!(
            disk.free_bytes >= needed,
            "the disk of {} has {} MiB free, and the upgrade needs {} MiB: make room",
            disk.path,
            disk.free_bytes >> 20,
            needed >> 20
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use fairlead_upgrade::Step;

    use super::*;

    fn packages(text: &str) -> Packages {
        let package = |line: &str| {
            let words = Vec::from_iter(line.split(' ').map(str::to_owned));
            let [name, status, version] = words.try_into().unwrap();
            (name, Package { version, status })
        };
        text.split_terminator(", ").map(package).collect()
    }

    fn order(id: &str) -> Order {
        Order {
            id: id.to_owned(),
            step: Step::Reboot,
            version: None,
            healthy_within_seconds: 1,
            boot_id: String::new(),
        }
    }

    #[test]
    fn only_whole_older_packages_are_replaced() {
        for (installed, expected) in [
            ("a ii 0.3.0+1.f, b ii 0.3.0", "true"),
            ("a ii 0.4.0, b ii 0.3.9", "true"),
            ("a ii 0.4.0+1.f, b hi 0.4.0", "false"),
            ("a ii 0.3.0, b ii 0.10.0", "b 0.10.0 is newer than 0.4.0"),
            ("a hi 0.3.0", "apt-mark unhold a"),
            ("a iU 0.4.0", "a is only partly installed"),
            ("a ii 1:0.3", "is of no release"),
            ("", "not installed by apt"),
        ] {
            let found = is_needed(&packages(installed), "0.4.0".parse().unwrap());
            let found = found.map_or_else(|error| error.to_string(), |it| it.to_string());
            assert!(found.contains(expected), "{installed}: {found}");
        }
    }

    #[test]
    fn all_packages_come_from_one_build() {
        let offers = "a | 0.4.10 | x\n a | 0.4.1+3.c | x\n a | 0.4.1+2.b | x\n a | 0.4.1 | x\n a | 0.4.0 | x\n\
                      b | 0.4.10 | x\n b | 0.4.1+2.b | x\n b | 0.4.1 | x";
        let installed = packages("a ii 0.3.0, b ii 0.3.0");
        for (wanted, expected) in [
            ("0.4.10", Some("0.4.10")),
            ("0.4.1", Some("0.4.1+2.b")),
            ("0.4.0", None),
            ("0.5.0", None),
        ] {
            assert_eq!(build(offers, &installed, wanted.parse().unwrap()), expected);
        }
    }

    #[test]
    fn new_dependencies_are_downloaded_too() {
        let simulation = "Reading package lists...\nInst libx (1:2.0-1 Debian:12/stable [amd64])\n\
                          Inst a [0.3.0] (0.4.0+1.f here [amd64]) []\nConf a (0.4.0+1.f here [amd64])";
        assert_eq!(downloads(simulation), ["libx=1:2.0-1", "a=0.4.0+1.f"]);
    }

    #[test]
    fn folders_on_one_disk_share_its_space() {
        for (devices, free_mib, fits) in [
            ([1, 1], [600, 600], true),
            ([1, 1], [599, 599], false),
            ([1, 2], [400, 300], true),
            ([1, 2], [900, 299], false),
        ] {
            let disk = |index: usize| Disk {
                path: "/",
                device: devices[index],
                free_bytes: free_mib[index] << 20,
            };
            let found = check_space(100 << 20, &[(disk(0), 3), (disk(1), 2)]);
            assert_eq!(found.is_ok(), fits, "{devices:?} {free_mib:?}");
        }
    }

    #[test]
    fn interrupted_installation_goes_on_then_back_and_then_stops() {
        for (no_return, expected) in [
            (None, "For For For Bac Bac Bac Stu Stu"),
            (Some(String::new()), "For For For Sta Sta Sta Sta Sta"),
        ] {
            let mut progress = Progress {
                order: order("a"),
                phase: Phase::Forward,
                starts: 0,
                signs: Vec::new(),
                no_return,
            };
            let phases = Vec::from_iter((0..8).map(|_| {
                progress = progress.clone().begin();
                format!("{:?}", progress.phase)[..3].to_owned()
            }));
            assert_eq!(phases.join(" "), expected);
        }
    }

    #[test]
    fn any_new_package_can_forbid_the_way_back() {
        let installed = packages("a ii 0.3.1+1.f, b ii 0.3.2");
        for (oldest, is_forbidden) in [
            (["", ""], false),
            (["0.3.0", "0.3.1"], false),
            (["", "0.3.2"], true),
            (["0.10.0", ""], true),
            (["never", ""], true),
        ] {
            let found = no_return(&installed, &oldest.map(str::to_owned));
            let expected = is_forbidden.then_some("allows no way back to 0.3.1");
            assert_eq!(found.as_deref(), expected, "{oldest:?}");
        }
    }

    #[test]
    fn order_that_stays_is_never_obeyed_again() {
        let report = |id: &str, state| Report {
            id: id.to_owned(),
            state,
            message: "é".repeat(MESSAGE_BYTES_MAX),
        };
        let (mut reports, orders) = (Vec::new(), [order("stays")]);
        record(&mut reports, report("stays", State::Running), &orders);
        assert!(!is_finished("stays", &reports));
        record(&mut reports, report("stays", State::Failed), &orders);
        for id in 0..40 {
            record(&mut reports, report(&id.to_string(), State::Done), &orders);
        }
        assert!(is_finished("stays", &reports) && is_finished("39", &reports));
        assert_eq!(reports.len(), REPORTS_KEPT + 1);
        assert_eq!(reports[0].message.len(), MESSAGE_BYTES_MAX);
    }
}
