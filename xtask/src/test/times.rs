//! Where a test run's time went: its phases, and its slowest tests.

use std::time::Instant;

use anyhow::Result;
use fairlead_types::terminal::{self, Layout};
use testbed::Progress;

const TESTS_SHOWN: usize = 20;

/// Names and their durations in seconds.
pub(super) struct Times<'a> {
    progress: &'a Progress,
    phases: Vec<(String, f64)>,
    tests: Vec<(String, f64)>,
}

impl<'a> Times<'a> {
    pub(super) fn new(progress: &'a Progress) -> Self {
        Self {
            progress,
            phases: Vec::new(),
            tests: Vec::new(),
        }
    }

    /// Announces a phase, runs it, and records its duration.
    pub(super) fn phase(&mut self, name: &str, run: impl FnOnce() -> Result<()>) -> Result<()> {
        self.progress.step(format!("test: {name}"));
        let started = Instant::now();
        let outcome = run();
        let seconds = started.elapsed().as_secs_f64();
        self.phases.push((name.to_owned(), seconds));
        outcome
    }

    /// Records the tests in a JUnit report of nextest.
    pub(super) fn add_tests(&mut self, junit: &str) {
        let tests = junit.split("<testcase").skip(1).filter_map(|element| {
            let attribute = |name| {
                element
                    .split_once(&format!(" {name}=\""))?
                    .1
                    .split('"')
                    .next()
            };
            let name = format!("{} {}", attribute("classname")?, attribute("name")?);
            Some((name, attribute("time")?.parse().ok()?))
        });
        self.tests.extend(tests);
        self.tests.sort_by(|a, b| b.1.total_cmp(&a.1));
    }

    /// A table of the slowest tests, and one of the phases.
    pub(super) fn report(&self) -> String {
        let row = |(name, seconds): &(String, f64)| vec![format!("{seconds:7.0}"), name.clone()];
        let total = ("total".to_owned(), self.phases.iter().map(|it| it.1).sum());
        let phases = Vec::from_iter(self.phases.iter().chain([&total]).map(row));
        let phases = terminal::table(Layout::TEXT, ["SECONDS", "PHASE"], &phases);
        if self.tests.is_empty() {
            return phases;
        }
        let tests = Vec::from_iter(self.tests.iter().take(TESTS_SHOWN).map(row));
        terminal::table(Layout::TEXT, ["SECONDS", "SLOWEST TESTS"], &tests) + "\n" + &phases
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_has_the_slowest_tests_and_a_failed_phase() {
        let progress = Progress::quiet();
        let mut times = Times::new(&progress);
        let case =
            |n| format!(r#"<testcase name="t{n}" classname="api" timestamp="x" time="{n}.2">"#);
        times.add_tests(&String::from_iter((1..=21).map(case)));
        times.phase("build", || anyhow::bail!("no")).unwrap_err();
        let report = times.report();
        let lines = Vec::from_iter(report.lines().map(str::trim));
        assert_eq!(lines[1], "21  api t21");
        assert_eq!(lines[20..23], ["2  api t2", "", "SECONDS  PHASE"]);
        assert!(lines[23].ends_with("  build"), "{report}");
    }
}
