//! The disk of a Debian server, with its kernel, systemd and containerd, and PostgreSQL's files for an image.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use clap::ValueEnum;
use testbed::Workspace;

use super::{debian, packages};
use crate::cargo::run_to_end;

/// The packages that a minimal Debian gets. The kernel comes with them, and builds its initrd.
const PACKAGES: &str = "systemd-sysv,udev,dbus,iproute2,ca-certificates,containerd,initramfs-tools,zstd,linux-image-amd64";

/// The disk is a sparse file.
const DISK_BYTES: u64 = 8 << 30;

/// The machine's own settings. Its second disk is root's home directory, which brings the program under the console.
const FILES: [(&str, &str); 5] = [
    ("etc/hostname", "a\n"),
    ("etc/resolv.conf", "nameserver 192.0.2.1\n"),
    (
        "etc/fstab",
        "/dev/vda / ext4 defaults 0 0\n/dev/vdb /root ext4 defaults 0 0\n",
    ),
    (
        "etc/systemd/network/eth0.network",
        "[Match]\nName=eth0\n[Network]\nAddress=192.0.2.11/24\nGateway=192.0.2.1\nIPv6AcceptRA=no\n",
    ),
    (
        "etc/systemd/system/console.service",
        "[Service]\nExecStart=/root/machine-init --service\nOOMScoreAdjust=-1000\n\
         [Install]\nWantedBy=multi-user.target\n",
    ),
];

const POSTGRES_LIBRARIES: &[&str] = &[
    "libicu72",
    "libpq5",
    "libreadline8",
    "libxml2",
    "libxslt1.1",
    "tzdata",
];

/// A release of Debian.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Debian {
    #[value(name = "12")]
    Bookworm,
    #[value(name = "13")]
    Trixie,
}

impl Debian {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Bookworm => "Debian 12",
            Self::Trixie => "Debian 13",
        }
    }

    /// The folder with `disk`, `vmlinuz` and `initrd.img`.
    pub(crate) fn folder(self, workspace: &Workspace) -> PathBuf {
        workspace.tools().with_file_name(match self {
            Self::Bookworm => "server",
            Self::Trixie => "server-13",
        })
    }

    fn codename(self) -> &'static str {
        match self {
            Self::Bookworm => "bookworm",
            Self::Trixie => "trixie",
        }
    }

    fn packages(self) -> String {
        match self {
            Self::Bookworm => PACKAGES.to_owned(),
            // Debian's installer adds these too, and NetworkManager with a desktop.
            Self::Trixie => {
                format!("{PACKAGES},apparmor,e2fsprogs,ifupdown,dhcpcd-base,network-manager")
            }
        }
    }
}

/// Where PostgreSQL's packages are unpacked.
pub(crate) fn postgres(workspace: &Workspace) -> PathBuf {
    workspace.tools().with_file_name("postgres")
}

/// A disk that was made from other settings counts as missing.
pub(super) fn find(release: Debian, workspace: &Workspace) -> Option<String> {
    let made_from = fs::read_to_string(release.folder(workspace).join("settings")).ok()?;
    (made_from == settings(release)).then(|| release.name().to_owned())
}

fn settings(release: Debian) -> String {
    format!("{} {FILES:?}", release.packages())
}

/// # Errors
/// Debian's packages are out of reach.
pub(super) fn install(release: Debian, workspace: &Workspace) -> Result<()> {
    let tree = super::fresh_folder(workspace, "server")?;
    // With the default, the initrd holds hundreds of drivers, and takes minutes to build and to unpack.
    let drivers = "etc/initramfs-tools/conf.d/drivers";
    write(&tree.join(drivers), "MODULES=list\n")?;
    let modules = "usr/share/initramfs-tools/modules.d/virtio";
    write(
        &tree.join(modules),
        "virtio_pci\nvirtio_blk\next4\ncrc32c\n",
    )?;
    debian::bootstrap(release.codename(), &release.packages(), &tree)?;
    for (path, text) in FILES {
        write(&tree.join(path), text)?;
    }
    let getty = tree.join("etc/systemd/system/serial-getty@.service");
    symlink("/dev/null", getty).context("mask the console's login")?;
    let mut enable = Command::new("chroot");
    enable.arg(&tree);
    enable.args(["systemctl", "enable", "console", "systemd-networkd"]);
    run_to_end(&mut enable, "systemctl enable")?;
    if release == Debian::Trixie {
        let mut disable = Command::new("chroot");
        disable.arg(&tree);
        disable.args(["systemctl", "disable", "NetworkManager"]);
        run_to_end(&mut disable, "systemctl disable")?;
    }
    // The machine reaches no mirror, and apt would read their lists at each call.
    for folder in ["var/cache/apt", "var/lib/apt/lists"] {
        fs::remove_dir_all(tree.join(folder)).with_context(|| format!("remove {folder}"))?;
    }

    let destination = release.folder(workspace);
    fs::create_dir_all(&destination).with_context(|| format!("make {}", destination.display()))?;
    for file in ["vmlinuz", "initrd.img"] {
        fs::copy(tree.join(file), destination.join(file))
            .with_context(|| format!("copy {file}"))?;
    }
    make_disk(&tree, &destination.join("disk"))?;
    fs::remove_dir_all(&tree).with_context(|| format!("remove {}", tree.display()))?;
    write(&destination.join("settings"), &settings(release))
}

/// Makes a disk with ext4 that holds `tree`.
///
/// # Errors
/// The disk cannot be written.
pub(crate) fn make_disk(tree: &Path, disk: &Path) -> Result<()> {
    let made = File::create(disk).and_then(|file| file.set_len(DISK_BYTES));
    made.with_context(|| format!("make {}", disk.display()))?;
    let mut format = Command::new("mkfs.ext4");
    run_to_end(format.args(["-q", "-d"]).args([tree, disk]), "mkfs.ext4")
}

/// The versions of PostgreSQL's libraries.
pub(super) fn find_postgres(workspace: &Workspace) -> Option<String> {
    let server = postgres(workspace).join("usr/lib/postgresql/15/bin/postgres");
    packages::find(POSTGRES_LIBRARIES).filter(|_| server.is_file())
}

/// # Errors
/// Debian's packages are out of reach.
pub(super) fn install_postgres(workspace: &Workspace) -> Result<()> {
    packages::install(POSTGRES_LIBRARIES)?;
    let root = postgres(workspace);
    fs::create_dir_all(&root).with_context(|| format!("make {}", root.display()))?;
    // The server comes last, because it is what `find_postgres` looks for.
    ["postgresql-client-15", "postgresql-15"]
        .into_iter()
        .try_for_each(|package| packages::unpack(workspace, package, &root))
}

fn write(path: &Path, text: &str) -> Result<()> {
    let folder = path.parent().expect("the path has a folder");
    let written = fs::create_dir_all(folder).and_then(|()| fs::write(path, text));
    written.with_context(|| format!("write {}", path.display()))
}
