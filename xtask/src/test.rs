//! `cargo xtask test`: the checks and the short suite, as CI runs them, or the [`long`] suite.

mod arm64;
mod lints;
mod long;
mod times;

use std::fs::{self, File};
use std::thread;

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};
use fairlead_ebpf_build::{NODE, TRAFFIC};
use testbed::{Progress, Workspace};

use self::long::Part;
use self::times::Times;
use crate::cache::crates;
use crate::{build, cargo, console, image, kernels, setup};

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Run these parts of the long suite instead, or all of them.
    #[arg(long, value_name = "PART", value_delimiter = ',', num_args = 0..)]
    long: Option<Vec<Part>>,
}

/// Runs a suite, and prints where its time went.
///
/// # Errors
/// A check or a test failed.
pub(crate) fn run(options: &Options, workspace: &Workspace, progress: &Progress) -> Result<()> {
    let mut times = Times::new(progress);
    let outcome = match options.long.as_deref() {
        None => short(workspace, progress, &mut times),
        Some([]) => long::run(Part::value_variants(), workspace, progress, &mut times),
        Some(parts) => long::run(parts, workspace, progress, &mut times),
    };
    eprintln!("\n{}", times.report());
    outcome?;
    progress.step("test: all passed");
    Ok(())
}

/// A failed phase ends the suite, but a failed test does not.
fn short(workspace: &Workspace, progress: &Progress, times: &mut Times) -> Result<()> {
    times.phase("set-up", || setup::ensure(workspace, progress))?;
    times.phase("formatting", || lints::format(workspace))?;
    times.phase("console", || console::check(workspace, progress))?;
    times.phase("build", || build(workspace, progress))?;
    times.phase("licences", || lints::dependencies(workspace))?;
    times.phase("packet tests, other kernels' verifiers", || {
        // Many packet tests take turns, and would leave a CPU idle.
        thread::scope(|scope| {
            let verifiers = scope.spawn(|| kernels::check_programs(workspace, progress));
            packet_tests(workspace).and(verifiers.join().expect("no panic"))
        })
    })?;
    // Cluster tests wait much of the time, and clippy uses what they leave.
    let elsewhere = format!("binary_id(packet-tests::packets) | {}", long::own_tests());
    let others = ["--filterset", &format!("not ({elsewhere})")];
    let (tests, lints) = thread::scope(|scope| {
        let lints = scope.spawn(|| lints::clippy(workspace));
        let tests = nextest(workspace, times, "tests", &others, &[]);
        let lints = times.phase("rest of clippy", || lints.join().expect("no panic"));
        (tests, lints)
    });
    match (tests, lints) {
        (Err(tests), Err(lints)) => bail!("{tests:#}\n{lints:#}"),
        (tests, lints) => tests.and(lints)?,
    }
    crates::save(workspace, progress)
}

/// Builds all programs and tests. The tests' tools are downloaded meanwhile.
fn build(workspace: &Workspace, progress: &Progress) -> Result<()> {
    thread::scope(|scope| {
        let tools = scope.spawn(|| {
            setup::ensure_tests(workspace, progress)?;
            setup::ensure_kernels(workspace, progress)
        });
        crates::restore(workspace, progress)?;
        cargo::run(workspace, "build --workspace --all-targets")?;
        build::objects(&[NODE, TRAFFIC], workspace, progress)?;
        crates::save(workspace, progress)?;
        image::build(workspace, progress)?;
        tools.join().expect("no panic")
    })?;
    // With this list, nextest needs no lock on the target folder, which clippy holds.
    let list = "nextest list --workspace --list-type binaries-only --message-format json";
    let file = File::create(workspace.target().join(TEST_PROGRAMS)).context(TEST_PROGRAMS)?;
    cargo::run_to_end(cargo::command(workspace, list).stdout(file), list)
}

/// Runs them in one process, where they share loaded programs. With a process for each, they take four times as long.
fn packet_tests(workspace: &Workspace) -> Result<()> {
    let mut tests = cargo::command(workspace, "test --workspace --test packets --");
    tests.arg(threads()).env("CI", "true");
    cargo::run_to_end(&mut tests, "the packet tests")
}

/// The file in the target folder that lists the built test programs.
const TEST_PROGRAMS: &str = "test-programs.json";

/// The size of the group `clusters` in `.config/nextest.toml`. These tests mostly wait, so they get threads of their own.
const CLUSTERS_AT_ONCE: usize = 2;

fn threads() -> String {
    let cpus = thread::available_parallelism().map_or(1, usize::from);
    format!("--test-threads={}", cpus + CLUSTERS_AT_ONCE)
}

/// Runs built tests as one phase.
fn nextest(
    workspace: &Workspace,
    times: &mut Times,
    phase: &str,
    arguments: &[&str],
    variables: &[(&str, &str)],
) -> Result<()> {
    let report = workspace.root().join("target/nextest/ci/junit.xml");
    let _ = fs::remove_file(&report);
    let mut nextest = cargo::command(workspace, "nextest run --profile ci --binaries-metadata");
    nextest.arg(workspace.target().join(TEST_PROGRAMS));
    nextest.arg(threads());
    nextest.args(arguments).envs(variables.iter().copied());
    // A test that would skip itself fails instead.
    nextest.env("CI", "true");
    let outcome = times.phase(phase, || cargo::run_to_end(&mut nextest, "the tests"));
    times.add_tests(&fs::read_to_string(report).unwrap_or_default());
    outcome
}
