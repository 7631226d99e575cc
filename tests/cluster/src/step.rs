//! One step of a scenario, and the choice of the steps that run.

use std::fmt;
use std::panic::Location;
use std::path::Path;

use anyhow::Result;
use testbed::cluster::Cluster;

type Check = fn(&mut Cluster) -> Result<()>;

/// One thing that is tested: what must hold, and how it is checked. It is shown as `file::name`.
pub struct Step {
    /// The condition and the outcome, as a sentence.
    name: &'static str,
    check: Check,
    location: &'static Location<'static>,
    is_needed: bool,
    is_long: bool,
}

impl Step {
    /// A step that later steps can do without.
    #[track_caller]
    pub const fn new(name: &'static str, check: Check) -> Self {
        Self {
            name,
            check,
            location: Location::caller(),
            is_needed: false,
            is_long: false,
        }
    }

    /// A step that leaves something on which later steps of its topic build.
    #[track_caller]
    pub const fn needed(name: &'static str, check: Check) -> Self {
        Self {
            is_needed: true,
            ..Self::new(name, check)
        }
    }

    /// Leaves the step out of the short suite. Its topic needs a test in the long suite.
    #[must_use]
    pub const fn long(self) -> Self {
        Self {
            is_long: true,
            ..self
        }
    }

    pub(crate) fn check(&self, cluster: &mut Cluster) -> Result<()> {
        (self.check)(cluster)
    }

    pub(crate) fn is_needed(&self) -> bool {
        self.is_needed
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topic = Path::new(self.location.file()).file_stem();
        write!(f, "{}::{}", topic.unwrap_or_default().display(), self.name)
    }
}

/// The steps of one topic whose names contain `wanted`, with the needed steps before them.
pub(crate) fn choose<'a>(steps: &'a [Step], wanted: &str, with_long: bool) -> Vec<&'a Step> {
    let is_wanted = |step: &&Step| step.to_string().contains(wanted);
    let mut chosen = Vec::from_iter(steps.iter().filter(|step| with_long || !step.is_long));
    let last = chosen.iter().rposition(is_wanted);
    chosen.truncate(last.map_or(0, |last| last + 1));
    chosen.retain(|step| step.is_needed || is_wanted(step));
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chosen_step_runs_after_those_that_it_needs() {
        const STEPS: &[Step] = &[
            Step::new("looks", |_| Ok(())),
            Step::needed("deploys", |_| Ok(())),
            Step::new("scales", |_| Ok(())).long(),
            Step::new("rolls", |_| Ok(())),
            Step::needed("drains", |_| Ok(())),
        ];
        for (wanted, with_long, expected) in [
            ("", true, "looks deploys scales rolls drains"),
            ("step::", true, "looks deploys scales rolls drains"),
            ("looks", true, "looks"),
            ("step::rolls", true, "deploys rolls"),
            ("drains", true, "deploys drains"),
            ("dns::rolls", true, ""),
            ("", false, "looks deploys rolls drains"),
            ("scales", false, ""),
        ] {
            let chosen = choose(STEPS, wanted, with_long)
                .into_iter()
                .map(|step| step.name);
            assert_eq!(Vec::from_iter(chosen).join(" "), expected, "{wanted:?}");
        }
    }
}
