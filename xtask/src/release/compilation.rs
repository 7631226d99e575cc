//! Compiles a commit so that the programs do not depend on where the clone lies.
//!
//! Remapping paths is not enough for that. The eBPF programs are a workspace of their own, so cargo mixes the absolute
//! path of `lib/dataplane-common` into their symbols, and their BTF quotes each source line by its real path. So the
//! commit is copied to a fixed path, and cargo's home gets a fixed name there.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use testbed::{Progress, Workspace};

use crate::cargo::{output, run_to_end};
use crate::dist::{Architecture, Programs};
use crate::setup;

/// The profile of Cargo.toml that optimises each program as a whole.
const PROFILE: &str = "published";
/// Cargo obeys `.cargo/config.toml` in each folder above the sources, so no other user may write to any of them.
const PARENT: &str = "/var/cache/fairlead-release";
const BUILD_FOLDER: &str = "/var/cache/fairlead-release/build";
/// The API server reads it when it is compiled.
const MANUAL_URL: &str = "FAIRLEAD_MANUAL_URL";

/// The copy of the commit. It is removed with this value, and so are the programs.
pub(super) struct Compilation<'a> {
    workspace: &'a Workspace,
}

impl<'a> Compilation<'a> {
    /// # Errors
    /// The work tree differs from the commit, or another release is being compiled.
    pub(super) fn prepare(workspace: &'a Workspace, progress: &Progress) -> Result<Self> {
        let git = |arguments: &[&str]| {
            let mut git = Command::new("git");
            output(git.current_dir(workspace.root()).args(arguments), "git")
        };
        let changes = git(&["status", "--short"])?;
        ensure!(
            changes.is_empty(),
            "a release is made of a commit, so commit or remove these changes:\n{changes}"
        );
        setup::ensure(workspace, progress)?;
        fs::create_dir_all(PARENT)
            .with_context(|| format!("run `sudo install -d -o $USER {PARENT}` once"))?;
        fs::create_dir(BUILD_FOLDER).with_context(|| {
            format!("make {BUILD_FOLDER}; if no other release is being made, remove it")
        })?;
        let compilation = Self { workspace };
        git(&[
            "checkout-index",
            "--all",
            &format!("--prefix={BUILD_FOLDER}/source/"),
        ])?;
        let home = env::var_os("CARGO_HOME").map(PathBuf::from);
        let home = home.or_else(|| Some(env::home_dir()?.join(".cargo")));
        let home = std::path::absolute(home.context("set CARGO_HOME")?)?;
        symlink(home, Path::new(BUILD_FOLDER).join("cargo")).context("link cargo's home")?;
        Ok(compilation)
    }

    /// `manual` is the address to which the console links.
    ///
    /// # Errors
    /// This machine cannot compile for one of the architectures, or something does not build.
    pub(super) fn run(
        &self,
        wanted: &[Architecture],
        manual: Option<&str>,
        progress: &Progress,
    ) -> Result<Vec<Programs>> {
        let native = Architecture::of(&env::current_exe()?)?;
        ensure!(
            wanted.contains(&native),
            "add {} to --architectures: its netctl writes the manual pages",
            native.name()
        );
        if wanted.iter().any(|one| !one.is_native()) {
            ensure!(
                native == Architecture::Amd64,
                "this machine compiles only for itself: pass --architectures {}",
                native.name()
            );
            setup::ensure_arm64(self.workspace, progress)?;
        }
        let build_folder = Path::new(BUILD_FOLDER);
        let target = build_folder.join("target");
        let mut rustc = Command::new("rustc");
        let sysroot = output(rustc.args(["--print", "sysroot"]), "rustc")?;
        let compile = |architecture: &Architecture| {
            let name = architecture.name();
            progress.step(format!(
                "release: compile for {name}: that takes up to an hour"
            ));
            let mut build = architecture.build(self.workspace, &target);
            build
                .args(["--profile", PROFILE])
                .current_dir(build_folder.join("source"))
                .env("CARGO_HOME", build_folder.join("cargo"))
                // rustup keeps the standard library's sources in the user's home. This also displaces the user's flags.
                .env(
                    "CARGO_ENCODED_RUSTFLAGS",
                    format!("--remap-path-prefix={sysroot}=/rust"),
                )
                // The allocator's C code holds the time of its compilation.
                .env("SOURCE_DATE_EPOCH", "1")
                .env_remove(MANUAL_URL)
                .envs(manual.map(|url| (MANUAL_URL, url)));
            run_to_end(&mut build, &format!("the build for {name}"))?;
            Ok(Programs {
                folder: architecture.programs(&target, PROFILE),
                netctl: native.programs(&target, PROFILE).join("netctl"),
                are_for_tests: false,
            })
        };
        wanted.iter().map(compile).collect()
    }
}

impl Drop for Compilation<'_> {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(BUILD_FOLDER) {
            eprintln!("warning: remove {BUILD_FOLDER}: {error}");
        }
    }
}
