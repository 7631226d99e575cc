//! Packages for `apt install ./…`, made of a filled `dist` folder by dpkg-deb.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use testbed::Workspace;

use super::copy;
use crate::cargo::{probe, run_to_end};

/// Where units expect programs that people install by hand, and where those of packages are.
const BY_HAND: &str = "/usr/local/bin/";
const BY_PACKAGE: &str = "/usr/bin/";

/// What a package holds besides its program.
struct Package {
    /// Also its program's.
    name: &'static str,
    summary: &'static str,
    /// Packages of ours that it needs, in its own version or a later one.
    needs: &'static [&'static str],
    /// Debian's packages that only some of its features need.
    recommends: &'static [&'static str],
    /// Of systemd; they are neither enabled nor started, for they need `init` or `join` first.
    units: &'static [&'static str],
    /// Files of the dist folder, and where they go.
    files: &'static [(&'static str, &'static str)],
}

const PACKAGES: [Package; 4] = [
    Package {
        name: "fairlead",
        summary: "sets up a machine of a Fairlead cluster with one command, and resets it",
        needs: &["fairlead-control", "fairlead-agent"],
        recommends: &[],
        units: &["fairlead-upgrade.path", "fairlead-upgrade.service"],
        files: &[],
    },
    Package {
        name: "fairlead-control",
        summary: "control plane of Fairlead clusters: the Kubernetes API on a raft log",
        needs: &[],
        recommends: &[],
        units: &["fairlead-control.service", "fairlead-control.socket"],
        files: &[
            ("deploy.md", "usr/share/doc/fairlead-control/deploy.md"),
            ("releases.md", "usr/share/doc/fairlead-control/releases.md"),
            (
                "upgrading.md",
                "usr/share/doc/fairlead-control/upgrading.md",
            ),
            (
                "examples/hello.yaml",
                "usr/share/doc/fairlead-control/examples/hello.yaml",
            ),
            (
                "examples/vpc.yaml",
                "usr/share/doc/fairlead-control/examples/vpc.yaml",
            ),
        ],
    },
    Package {
        name: "fairlead-agent",
        summary: "node of a Fairlead cluster, or a load balancer by itself: pods and eBPF packet path",
        needs: &[],
        recommends: &["ca-certificates", "openssh-client", "restic"],
        units: &[
            "fairlead-agent.service",
            "fairlead-registry.service",
            "fairlead-standalone.service",
        ],
        files: &[
            (
                "examples/standalone.yaml",
                "usr/share/fairlead/services.yaml",
            ),
            ("bin/fairlead-proxy", "usr/bin/fairlead-proxy"),
            ("bin/fairlead-follower", "usr/bin/fairlead-follower"),
        ],
    },
    Package {
        name: "netctl",
        summary: "looks into the packet path of Fairlead nodes",
        needs: &[],
        recommends: &[],
        units: &[],
        files: &[],
    },
];

/// How shells call a command's completions, and where they look for them.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/netctl"),
    ("zsh", "usr/share/zsh/vendor-completions/_netctl"),
    ("fish", "usr/share/fish/vendor_completions.d/netctl.fish"),
];

/// Packs the programs of the folder `dist`, and puts the packages there.
///
/// # Errors
/// This machine has no dpkg-deb, or something cannot be read or written.
pub(super) fn all(workspace: &Workspace, dist: &Path, compression: &str) -> Result<Vec<PathBuf>> {
    let version = version(workspace);
    let architecture = probe("dpkg", &["--print-architecture"])
        .context("run dpkg: packages are made on Debian and its relatives")?;
    let folder = tempfile::tempdir().context("make a folder for the packages")?;
    let pack = |package: &Package| {
        let tree = folder.path().join(package.name);
        fill(package, dist, &tree)?;
        describe(package, &tree, &version, &architecture)?;
        let file = dist.join(format!("{}_{version}_{architecture}.deb", package.name));
        let mut dpkg = Command::new("dpkg-deb");
        dpkg.args(["--root-owner-group", &format!("-Z{compression}"), "--build"])
            .args([&tree, &file])
            .stdout(std::io::stderr());
        run_to_end(&mut dpkg, "dpkg-deb")?;
        Ok(file)
    };
    PACKAGES.iter().map(pack).collect()
}

/// A later commit makes a later version, so that apt takes it for an upgrade.
fn version(workspace: &Workspace) -> String {
    let released = env!("CARGO_PKG_VERSION");
    let root = workspace.root().display().to_string();
    let format = ["--date=format-local:%Y%m%d%H%M%S", "--format=%cd.%h"];
    let commit = probe("git", &["-C", &root, "log", "-1", format[0], format[1]]);
    commit.map_or_else(
        || released.to_owned(),
        |commit| format!("{released}+{commit}"),
    )
}

/// Lays the package's files out as they will be on a machine.
fn fill(package: &Package, dist: &Path, tree: &Path) -> Result<()> {
    let program = dist.join("bin").join(package.name);
    copy(&program, &tree.join("usr/bin").join(package.name))?;
    copy(
        &dist.join("LICENSE"),
        &tree
            .join("usr/share/doc")
            .join(package.name)
            .join("copyright"),
    )?;
    for (from, to) in package.files {
        copy(&dist.join(from), &tree.join(to))?;
    }
    for unit in package.units {
        let text = fs::read_to_string(dist.join("systemd").join(unit))
            .with_context(|| format!("read {unit}"))?;
        let to = tree.join("usr/lib/systemd/system").join(unit);
        write(&to, &text.replace(BY_HAND, BY_PACKAGE), 0o644)?;
    }
    if package.name == "netctl" {
        for (shell, to) in COMPLETIONS {
            let script = probe(&program, &["completion", shell]);
            write(
                &tree.join(to),
                &script.context("netctl completes no commands")?,
                0o644,
            )?;
        }
        let pages = tree.join("usr/share/man/man1");
        fs::create_dir_all(&pages).context("make a folder for manual pages")?;
        let mut write_pages = Command::new(&program);
        run_to_end(
            write_pages.arg("manual-pages").arg(&pages),
            "netctl manual-pages",
        )?;
        let pages = fs::read_dir(&pages)
            .context("list the manual pages")?
            .flatten();
        let mut compress = Command::new("gzip");
        compress.arg("-9n").args(pages.map(|page| page.path()));
        run_to_end(&mut compress, "gzip")?;
    }
    Ok(())
}

/// Writes what dpkg wants to know: deb-control(5).
fn describe(package: &Package, tree: &Path, version: &str, architecture: &str) -> Result<()> {
    let mut versions = String::new();
    for program in fs::read_dir(tree.join("usr/bin")).context("list the package's programs")? {
        let program = program?.path();
        versions += &probe("readelf", &["--version-info", &program.to_string_lossy()])
            .context("run readelf, of the package binutils")?;
    }
    let control = tree.join("DEBIAN");
    let needs = package.needs.iter();
    let needs = String::from_iter(needs.map(|name| format!(", {name} (>= {version})")));
    let recommends = match package.recommends {
        [] => String::new(),
        names => format!("Recommends: {}\n", names.join(", ")),
    };
    let text = format!(
        "Package: {name}\nVersion: {version}\nArchitecture: {architecture}\n\
         Maintainer: Fairlead\nSection: net\nPriority: optional\n\
         Depends: libc6 (>= 2.{glibc}), libgcc-s1{needs}\n{recommends}Description: {summary}\n",
        name = package.name,
        glibc = glibc(&versions),
        summary = package.summary,
    );
    write(&control.join("control"), &text, 0o644)?;
    if !package.units.is_empty() {
        let units = package.units.join(" ");
        for (name, text) in [
            ("postinst", include_str!("postinst.sh")),
            ("prerm", include_str!("prerm.sh")),
            ("postrm", include_str!("postrm.sh")),
        ] {
            write(&control.join(name), &text.replace("@UNITS@", &units), 0o755)?;
        }
    }
    Ok(())
}

/// The newest minor version of glibc 2 that the output of `readelf --version-info` names.
fn glibc(versions: &str) -> u32 {
    let minors = versions.split("GLIBC_2.").skip(1).filter_map(|rest| {
        let digits = rest.split(|one: char| !one.is_ascii_digit()).next()?;
        digits.parse().ok()
    });
    minors.max().unwrap_or(0)
}

fn write(path: &Path, text: &str, mode: u32) -> Result<()> {
    let parent = path.parent().expect("files of packages are in folders");
    fs::create_dir_all(parent)
        .and_then(|()| fs::write(path, text))
        .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(mode)))
        .with_context(|| format!("write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_needs_the_newest_glibc_that_it_names() {
        let versions = "2 (GLIBC_2.2.5) Name: GLIBC_2.34  Name: GLIBC_2.9\nName: GLIBC_PRIVATE";
        assert_eq!(glibc(versions), 34);
        assert_eq!(glibc("GLIBC_2."), 0);
    }
}
