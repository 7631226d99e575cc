//! Releases of the programs under several version numbers, in the folder that the router serves.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use testbed::{Progress, Workspace};

use super::site::ROUTER;
use crate::cargo::run_to_end;
use crate::dist::{Architecture, PROGRAMS};

/// The version of the built programs.
pub(super) const BUILT: &str = env!("CARGO_PKG_VERSION");

/// In a debug build, an idle leader takes more than half of an emulated processor. The lowest level of optimisation
/// is used because it compiles fastest.
///
/// [`PUBLISH`] replaces the version's text inside the programs. The optimiser turns a copy of so short a text into
/// numbers in several instructions, so it stays off in the two crates that copy the version into their reports.
const PROFILE: [&str; 5] = [
    "--release",
    "--config=profile.release.opt-level=1",
    "--config=profile.release.lto='off'",
    "--config=profile.release.package.fairlead-store.opt-level=0",
    "--config=profile.release.package.fairlead-upgrade.opt-level=0",
];

/// Emulated processors check and copy each package several times, so the programs lose their symbols too.
const PUBLISH: &str = r#"
    mkdir -p -m 700 "$GNUPGHOME"; rm -rf programs; mkdir programs
    trap 'gpgconf --kill gpg-agent; rm -r programs' EXIT
    gpg --batch --quiet --list-secret-keys test >/dev/null 2>&1 ||
        gpg --batch --quiet --passphrase '' --quick-generate-key test ed25519
    for name in $PROGRAMS; do
        case " $BROKEN " in
            *" $name "*) cp /usr/bin/false programs/$name ;;
            *) strip -o programs/$name "$BINARIES/$name" ;;
        esac
    done
    [ $VERSION = $BUILT ] || LC_ALL=C sed -i "s/$(echo $BUILT | sed 's/[.]/[.]/g')/$VERSION/g" programs/*
    "$XTASK" release --built --programs "$PWD/programs" --only apt --key test --url $URL --version $VERSION --output release"#;

/// Compiles the programs that the machines install.
pub(super) fn build(workspace: &Workspace, progress: &Progress) -> Result<()> {
    progress.step("build: optimised programs for the machines");
    let mut build = Architecture::Amd64.build(workspace, &target(workspace));
    run_to_end(build.args(PROFILE), "the optimised build")
}

fn target(workspace: &Workspace) -> PathBuf {
    workspace.target().join("upgrades-build")
}

/// The release that follows the built one.
pub(super) fn good() -> String {
    later(1)
}

/// The next one, whose member and agent fail at once.
pub(super) fn broken() -> String {
    later(2)
}

/// Writes all three versions into `folder/release`.
pub(super) fn publish_all(workspace: &Workspace, folder: &Path) -> Result<()> {
    publish(workspace, folder, BUILT, &[])?;
    publish(workspace, folder, &good(), &[])?;
    publish(
        workspace,
        folder,
        &broken(),
        &["fairlead-control", "fairlead-agent"],
    )
}

/// The version so many patches after the built one. It is just as long, so it can replace that inside the programs.
fn later(patches: u8) -> String {
    let (start, last) = BUILT.split_at(BUILT.len() - 1);
    let last: u8 = last.parse().expect("a version ends with a digit");
    assert!(
        last + patches < 10,
        "{BUILT} has no later version of its length"
    );
    format!("{start}{}", last + patches)
}

/// Adds a version, in which the `broken` programs fail at once.
fn publish(workspace: &Workspace, folder: &Path, version: &str, broken: &[&str]) -> Result<()> {
    let mut shell = Command::new("sh");
    shell.args(["-ec", PUBLISH]).current_dir(folder);
    shell.env("GNUPGHOME", folder.join("keys"));
    let programs = Architecture::Amd64.programs(&target(workspace), "release");
    shell.env("BINARIES", programs);
    shell.env("XTASK", workspace.binary("xtask")?);
    shell.env("PROGRAMS", PROGRAMS.join(" "));
    shell.env("BROKEN", broken.join(" "));
    shell.env("BUILT", BUILT).env("VERSION", version);
    shell.env("URL", format!("http://{ROUTER}"));
    run_to_end(&mut shell, &format!("release {version}"))
}
