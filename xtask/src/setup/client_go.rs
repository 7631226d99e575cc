//! Builds the tests' client-go program from Debian's Go and Debian's library sources. Bookworm has no client-go,
//! so they come from the next release. They are unpacked for this build only; the machine keeps its packages.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use testbed::Workspace;

use crate::cargo::run_to_end;

const SOURCES: &str = "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian trixie main\n";
const LIBRARY: &str = "golang-k8s-client-go-dev";
const SOURCE: &str = "tests/cluster/tests/clients/go/main.go";

fn program(workspace: &Workspace) -> PathBuf {
    workspace.tools().join("client-go")
}

/// The copy of the source that the program was built from.
fn built_source(workspace: &Workspace) -> PathBuf {
    workspace.tools().with_file_name("client-go.go")
}

/// The program, unless its source has changed.
pub(super) fn find(workspace: &Workspace) -> Option<String> {
    let is_current =
        fs::read(built_source(workspace)).ok()? == fs::read(workspace.root().join(SOURCE)).ok()?;
    (is_current && program(workspace).is_file()).then(|| program(workspace).display().to_string())
}

/// # Errors
/// Debian's packages are out of reach, or the program does not compile.
pub(super) fn install(workspace: &Workspace) -> Result<()> {
    let folder = super::fresh_folder(workspace, "client-go")?;
    let root = folder.join("root");
    for archive in download(&folder)? {
        run_to_end(
            Command::new("dpkg").arg("-x").arg(&archive).arg(&root),
            "dpkg -x",
        )?;
    }
    let source = workspace.root().join(SOURCE);
    let mut go = Command::new(root.join("usr/lib/go/bin/go"));
    go.env_clear()
        .env("GOROOT", root.join("usr/lib/go"))
        .env("GOPATH", root.join("usr/share/gocode"))
        .env("GOCACHE", folder.join("go-cache"))
        .envs([
            ("GO111MODULE", "off"),
            ("GOTOOLCHAIN", "local"),
            ("CGO_ENABLED", "0"),
        ])
        // The compiler's time counts here, not the program's.
        .env("GOGC", "400")
        .args([
            "build",
            "-trimpath",
            "-gcflags=all=-N -l -dwarf=false",
            "-ldflags=-s -w",
            "-o",
        ])
        .arg(program(workspace))
        .arg(&source);
    run_to_end(&mut go, "go build")?;
    fs::copy(&source, built_source(workspace))
        .and_then(|_| fs::remove_dir_all(&folder))
        .with_context(|| format!("finish the build in {}", folder.display()))
}

/// Downloads the library, and the Go packages that it needs, into `folder`.
fn download(folder: &Path) -> Result<Vec<PathBuf>> {
    let archives = folder.join("archives");
    fs::create_dir_all(folder.join("lists/partial"))
        .and_then(|()| fs::create_dir_all(&archives))
        .and_then(|()| fs::write(folder.join("sources.list"), SOURCES))
        .and_then(|()| fs::write(folder.join("status"), ""))
        .with_context(|| format!("prepare {}", folder.display()))?;
    run_to_end(apt(folder).arg("update"), "apt-get update")?;
    let mut simulation = apt(folder);
    simulation.args(["--simulate", "--no-install-recommends", "install", LIBRARY]);
    let plan = simulation
        .stderr(Stdio::inherit())
        .output()
        .context("run apt-get")?;
    ensure!(plan.status.success(), "apt-get cannot resolve {LIBRARY}");
    let plan = String::from_utf8_lossy(&plan.stdout);
    let packages = plan
        .lines()
        .filter_map(|line| line.strip_prefix("Inst ")?.split(' ').next());
    let mut download = apt(folder);
    download.current_dir(&archives).arg("download");
    run_to_end(
        download.args(packages.filter(|name| name.starts_with("golang"))),
        "apt-get download",
    )?;
    let entries =
        fs::read_dir(&archives).with_context(|| format!("list {}", archives.display()))?;
    Ok(entries.flatten().map(|entry| entry.path()).collect())
}

/// An apt whose sources, lists and record of installed packages are in `folder`.
fn apt(folder: &Path) -> Command {
    let mut apt = Command::new("apt-get");
    apt.args(["--quiet", "-o", "Dir::Etc::SourceParts=-"]);
    for (option, name) in [
        ("Dir::Etc::SourceList", "sources.list"),
        ("Dir::State::Lists", "lists"),
        ("Dir::State::status", "status"),
        ("Dir::Cache", "."),
    ] {
        apt.arg("-o")
            .arg(format!("{option}={}", folder.join(name).display()));
    }
    apt
}
