//! `cargo xtask fuzz`: runs the targets of `tests/fuzz/` under libFuzzer.

use std::fs;

use anyhow::{Context, Result, ensure};
use clap::{Args, builder::PossibleValuesParser};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use testbed::{Progress, Workspace};

use crate::cargo;

/// Each target, and the length of its longest input in bytes. Short inputs keep the runs fast.
const TARGETS: [(&str, usize); 13] = [
    ("apply", 160),
    ("bfd", 96),
    ("bgp", 256),
    ("cel", 80),
    ("continue_token", 128),
    ("flow_sync", 256),
    ("frames", 256),
    ("json", 384),
    ("patch", 256),
    ("protobuf", 256),
    ("selector", 128),
    ("vrrp", 128),
    ("yaml", 128),
];
/// The code is safe Rust, so overflow checks replace a sanitizer.
const BUILD: &str = "--release --sanitizer none --no-trace-compares";
/// With less, every CEL expression would get a new stack. The kernel allocates only the pages that are touched.
const STACK_BYTES: u64 = 256 << 20;
/// Keeps the allocator from returning memory to the kernel after each input.
const ALLOCATOR: &str =
    "glibc.malloc.trim_threshold=268435456:glibc.malloc.mmap_threshold=33554432";
/// A run fails if the process exceeds this memory in MiB, or one input this time in seconds.
const LIMITS: &str = "-rss_limit_mb=512 -timeout=30";

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The target; all of them by default.
    #[arg(value_parser = PossibleValuesParser::new(TARGETS.map(|(name, _)| name)))]
    target: Option<String>,
    /// The number of inputs for each target.
    #[arg(long, default_value_t = 10_000_000)]
    runs: u32,
}

/// # Errors
/// cargo-fuzz is missing, or an input broke a property or a limit.
pub(crate) fn run(options: &Options, workspace: &Workspace, progress: &Progress) -> Result<()> {
    ensure!(
        cargo::probe("cargo", &["fuzz", "--version"]).is_some(),
        "cargo-fuzz is missing: run `cargo install --locked cargo-fuzz`"
    );
    let folder = workspace.root().join("tests/fuzz");
    // The targets get the product's versions of all dependencies.
    fs::copy(
        workspace.root().join("Cargo.lock"),
        folder.join("Cargo.lock"),
    )
    .context("copy Cargo.lock to tests/fuzz/")?;
    let (_, most) = getrlimit(Resource::RLIMIT_STACK)?;
    setrlimit(Resource::RLIMIT_STACK, STACK_BYTES.min(most), most)?;
    let is_chosen = |name: &str| options.target.as_ref().is_none_or(|target| target == name);
    for (name, length) in TARGETS.into_iter().filter(|(name, _)| is_chosen(name)) {
        progress.step(format!("fuzz: {name}"));
        fs::create_dir_all(folder.join("corpus").join(name)).context("create tests/fuzz/corpus")?;
        let arguments = format!(
            "fuzz run {BUILD} {name} corpus/{name} seeds/{name} -- {LIMITS} -runs={} \
             -max_len={length} -dict=dictionaries/{name}.dict -print_final_stats=1",
            options.runs
        );
        let mut command = cargo::command(workspace, &arguments);
        command.current_dir(&folder);
        command.envs([("RUSTC_BOOTSTRAP", "1"), ("GLIBC_TUNABLES", ALLOCATOR)]);
        cargo::run_to_end(&mut command, &format!("the target {name}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// libFuzzer would cut a longer seed without a word.
    #[test]
    fn every_target_has_its_files_and_its_seeds_fit() {
        let folder = Workspace::locate().unwrap().root().join("tests/fuzz");
        let wrappers = fs::read_dir(folder.join("fuzz_targets")).unwrap();
        assert_eq!(wrappers.count(), TARGETS.len());
        for (name, length) in TARGETS {
            let wrapper = fs::read_to_string(folder.join(format!("fuzz_targets/{name}.rs")));
            assert!(
                wrapper
                    .unwrap()
                    .contains(&format!("decoder_checks::{name}(input)"))
            );
            assert!(folder.join(format!("dictionaries/{name}.dict")).exists());
            for seed in fs::read_dir(folder.join("seeds").join(name)).unwrap() {
                let seed = seed.unwrap().path();
                assert!(fs::read(&seed).unwrap().len() <= length, "{seed:?}");
            }
        }
    }
}
