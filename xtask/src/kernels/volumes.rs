//! The proof of docs/reference/storage/storage-pools.md and docs/reference/storage/replicated-volumes.md: nodes with real LVM and DRBD, one of each kernel.
//!
//! The machines boot once. Each step first fixes what the last one has broken, so a failure does not end the run.

mod copies;
mod equipment;
mod faults;
mod history;
mod keep;
mod measure;
mod objects;
mod pools;
mod site;
mod tutorial;
mod writer;

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use testbed::{Progress, Workspace};

pub(crate) use self::measure::{Figures, measure};
use self::site::Site;

/// The programs that the machines and the control plane need, as options of `cargo build`.
pub(crate) const PROGRAMS: &str = "--bin machine-init --bin traffic --bin fairlead --bin fairlead-control --bin fairlead-agent --bin netctl";

/// Of each pool's disk. A fault fills it, so it is small.
const POOL_BYTES: u64 = 512 << 20;

#[derive(Debug, Default, Args)]
pub(super) struct Choice {
    /// Instead, check pools, snapshots and replicated volumes.
    #[arg(long, conflicts_with_all = ["node", "mtu", "pods", "debian", "encryption", "sctp", "programs", "layout"])]
    pub(super) volumes: bool,
    /// With --volumes, run only these steps.
    #[arg(long, value_enum, value_delimiter = ',', requires = "volumes")]
    step: Vec<Step>,
    /// With --volumes, run the step `faults` with this many faults, and only those others that --step names.
    #[arg(long, value_name = "COUNT", requires = "volumes")]
    faults: Option<usize>,
    /// The seed from which the faults are drawn. Defaults to a random one.
    #[arg(long, requires = "volumes")]
    seed: Option<u64>,
    /// Leave out the seed's faults before this one, to go on with a run or to repeat a failure.
    #[arg(long, value_name = "NUMBER", requires = "seed")]
    from_fault: Option<usize>,
    /// With --volumes, keep the machines up afterwards, for --tell.
    #[arg(long, requires = "volumes")]
    keep: bool,
    /// Give an order to a run with --keep: `a SCRIPT` for a node, `control SCRIPT` for kubectl and netctl,
    /// `step NAME,NAME`, `reload` for the programs as they were last built, or `stop`.
    #[arg(long, value_name = "ORDER", exclusive = true)]
    tell: Option<String>,
}

/// In the order in which they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Step {
    /// `fairlead disk add` refuses a disk that holds anything, and can be repeated.
    Disk,
    /// A claim outlasts its pod, needs space, and frees it.
    Claim,
    /// A claim restores from a snapshot.
    Snapshot,
    /// A clone has its source's data, and a life of its own.
    Clone,
    /// A claim grows while a pod uses it.
    Growth,
    /// A claim is a device.
    Block,
    /// A claim moves to another class.
    Move,
    /// The tutorial: PostgreSQL keeps its row through the death of its machine.
    Tutorial,
    /// Two copies get every write, and are verified.
    Copies,
    /// Snapshots and growth of a replicated volume.
    Features,
    /// A claim moves to another node.
    MoveAway,
    /// A drain waits for a second current copy.
    Drain,
    /// A deposed primary acknowledges nothing more.
    Deposed,
    /// A copy that has lost its disk unnoticed does not take over.
    LostDisk,
    /// A pod runs again within 30 s of its machine's death, and the machine's copy catches up.
    Death,
    /// `netctl volume promote` goes on with an old copy, which then overwrites the other.
    Promote,
    /// A copy that stays away is made anew on a third machine. Then `netctl volume move` moves the other copy.
    Elsewhere,
    /// Random faults; by default one of each kind.
    Faults,
    /// Without fencing, the checker fails.
    Unfenced,
    /// Writes go on while encryption starts, and no replication is plain afterwards.
    Encrypted,
}

impl Choice {
    fn steps(&self) -> Vec<Step> {
        let is_all = self.step.is_empty() && self.faults.is_none();
        let is_chosen = |step: &Step| {
            is_all || self.step.contains(step) || (*step == Step::Faults && self.faults.is_some())
        };
        Vec::from_iter(Step::value_variants().iter().copied().filter(is_chosen))
    }

    /// Passes the order of `--tell` on, if there is one.
    pub(super) fn tell(&self, workspace: &Workspace) -> Option<Result<()>> {
        Some(keep::tell(workspace, self.tell.as_ref()?))
    }
}

impl Step {
    fn name(self) -> String {
        let value = self.to_possible_value().expect("no step is hidden");
        value.get_name().to_owned()
    }

    fn needs_writer(self) -> bool {
        use Step::{Copies, Death, Deposed, Drain, Encrypted, Faults, LostDisk, Unfenced};
        matches!(
            self,
            Copies | Drain | Deposed | LostDisk | Death | Encrypted | Faults | Unfenced
        )
    }

    fn run(self, site: &mut Site, choice: &Choice) -> Result<()> {
        site.begin_step()?;
        match self {
            Self::Disk => pools::disk(site),
            Self::Claim => pools::life(site),
            Self::Snapshot => pools::snapshot(site, "pool"),
            Self::Clone => pools::clone(site),
            Self::Growth => pools::growth(site, "pool"),
            Self::Block => pools::block(site),
            Self::Move => pools::relocation(site, "a", "pool"),
            Self::Tutorial => tutorial::follow(site),
            Self::Copies => copies::verify(site),
            Self::Features => {
                pools::snapshot(site, "replicated").and_then(|()| pools::growth(site, "replicated"))
            }
            Self::MoveAway => pools::relocation(site, "b", "replicated"),
            Self::Drain => copies::drain(site),
            Self::Deposed => copies::deposed(site),
            Self::LostDisk => copies::lost_disk(site),
            Self::Death => copies::death(site),
            Self::Encrypted => copies::encrypted(site),
            Self::Promote => copies::promote(site),
            Self::Elsewhere => copies::elsewhere(site),
            Self::Faults => faults::run(site, choice),
            Self::Unfenced => copies::unfenced(site),
        }?;
        site.end_step()
    }
}

/// Runs the chosen steps. The [`PROGRAMS`] must be built.
///
/// # Errors
/// The nodes do not start, or steps have failed.
pub(super) fn check(choice: &Choice, workspace: &Workspace, progress: &Progress) -> Result<()> {
    let mut site = Site::new(workspace, progress, POOL_BYTES)?;
    let outcome = run(&mut site, choice, &choice.steps());
    if choice.keep {
        if let Err(error) = &outcome {
            progress.step(format!("check: {error:#}"));
        }
        keep::serve(&mut site, |site, names| {
            let steps = names
                .split(',')
                .map(|name| Step::from_str(name.trim(), false));
            let steps: Result<Vec<Step>, String> = steps.collect();
            run(site, choice, &steps.map_err(anyhow::Error::msg)?)
        })?;
    }
    outcome
}

fn run(site: &mut Site, choice: &Choice, steps: &[Step]) -> Result<()> {
    ensure!(
        passes(site, "start", Site::start),
        "the nodes did not start"
    );
    let mut failed = Vec::new();
    let mut has_writer = true;
    for step in steps {
        let name = step.name();
        if step.needs_writer() && !has_writer {
            failed.push(format!("{name} (not run)"));
            continue;
        }
        let has_passed = passes(site, &name, |site| {
            if step.needs_writer() {
                let steady = copies::steady(site);
                has_writer = steady.is_ok();
                steady.context("before the step")?;
            }
            step.run(site, choice)
        });
        if !has_passed {
            failed.push(name);
        }
    }
    ensure!(failed.is_empty(), "steps failed: {}", failed.join(", "));
    Ok(())
}

/// Prints how long the work took, and after a failure the state of the site.
fn passes<'a>(
    site: &mut Site<'a>,
    name: &str,
    work: impl FnOnce(&mut Site<'a>) -> Result<()>,
) -> bool {
    let (progress, started) = (site.progress, Instant::now());
    progress.step(format!("check: {name}"));
    let outcome = work(site);
    let seconds = started.elapsed().as_secs();
    progress.step(match &outcome {
        Ok(()) => format!("check: {name}: passed in {seconds} s"),
        Err(error) => format!(
            "check: {name}: FAILED after {seconds} s: {error:#}\n{}",
            site.evidence(name)
        ),
    });
    outcome.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chosen_steps_run_in_their_own_order() {
        for (step, faults, expected) in [
            (vec![], None, Step::value_variants()),
            (
                vec![Step::Death, Step::Disk],
                None,
                &[Step::Disk, Step::Death][..],
            ),
            (vec![], Some(100), &[Step::Faults][..]),
            (
                vec![Step::Unfenced],
                Some(1),
                &[Step::Faults, Step::Unfenced][..],
            ),
        ] {
            let choice = Choice {
                step,
                faults,
                ..Choice::default()
            };
            assert_eq!(choice.steps(), expected);
        }
    }
}
