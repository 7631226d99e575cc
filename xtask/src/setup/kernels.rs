//! Debian's kernels, unpacked for virtual machines: this machine keeps its own.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use testbed::Workspace;

use super::packages;
use crate::cards;
use crate::cargo::{probe, run_to_end};
use crate::dist::Architecture;

/// The kernels' series.
pub(crate) const SERIES: [&str; 2] = ["6.1", "6.12"];

/// The same for arm64. Debian's flavour `16k` has pages of 16 KiB, as the Raspberry Pi 5 has.
pub(crate) const ARM64_SERIES: [&str; 2] = ["6.1-arm64", "6.12-arm64-16k"];

/// Beside a kernel, names the package it is from.
const SOURCE: &str = "package";

/// The folder of its modules that machines need.
const MODULES: &str = "modules";

/// Beside a kernel, lists the modules that were looked for. If the list changes, the kernel is unpacked again.
const WANTED: &str = "wanted";

/// SCTP, with the modules that it needs beside those of every node.
pub(crate) const SCTP_MODULES: &str = "sctp udp_tunnel ip6_udp_tunnel";

/// The modules for a disk with ext4.
pub(crate) const DISK_MODULES: &str = "virtio_blk ext4 jbd2 mbcache crc16";

/// The modules for a disk with ext4, loop devices, and both ends of NFS and of iSCSI, with those that they need.
pub(crate) const STORAGE_MODULES: &str = "virtio_blk ext4 jbd2 mbcache crc16 loop \
    nfs nfsv4 nfsd nfs_acl sunrpc auth_rpcgss lockd grace fscache netfs dns_resolver \
    iscsi_tcp libiscsi libiscsi_tcp scsi_transport_iscsi scsi_mod scsi_common sd_mod \
    t10-pi crc-t10dif crct10dif_common crct10dif_generic crc64 crc64-rocksoft crc64_rocksoft_generic \
    iscsi_target_mod target_core_mod target_core_file configfs";

/// Thin pools, DRBD and loop devices, with the modules that they need beside those of every node.
pub(crate) const POOL_MODULES: &str =
    "dm-mod dm-bufio dm-bio-prison dm-persistent-data dm-thin-pool drbd lru_cache loop";

/// WireGuard, with the modules that it needs.
pub(crate) const WIREGUARD_MODULES: &str = "wireguard udp_tunnel ip6_udp_tunnel libchacha20poly1305 libchacha \
    chacha-x86_64 poly1305-x86_64 curve25519-x86_64 libcurve25519-generic";

/// Further modules for a whole test network.
pub(crate) const LAYOUT_MODULES: &str = "bridge nft_fib nft_fib_inet nft_fib_ipv4 nft_fib_ipv6";

/// A packet test adds a filter of this kind beside ours.
pub(crate) const FILTER_MODULE: &str = "cls_u32";

/// Where setup puts the kernel of a series, as `vmlinuz`, and its `modules`.
pub(crate) fn folder(workspace: &Workspace, series: &str) -> PathBuf {
    workspace.target().join("tools/kernels").join(series)
}

/// The processor that the kernel of a series runs on.
pub(crate) fn architecture(series: &str) -> Architecture {
    match ARM64_SERIES.contains(&series) {
        true => Architecture::Arm64,
        false => Architecture::Amd64,
    }
}

/// The kernel of a series.
pub(crate) fn image(workspace: &Workspace, series: &str) -> PathBuf {
    folder(workspace, series).join("vmlinuz")
}

/// The packages they are from, when all are there.
pub(super) fn find(workspace: &Workspace) -> Option<String> {
    find_all(workspace, &SERIES)
}

/// Like [`find`], for any kernels.
pub(super) fn find_all(workspace: &Workspace, series: &[&str]) -> Option<String> {
    let found: Option<Vec<String>> = series
        .iter()
        .map(|series| {
            let kernel = image(workspace, series);
            let package = fs::read_to_string(kernel.with_file_name(SOURCE)).ok()?;
            let is_whole = kernel.is_file()
                && fs::read_to_string(kernel.with_file_name(WANTED)).ok()? == wanted().join(" ");
            is_whole.then_some(package)
        })
        .collect();
    Some(found?.join(", "))
}

/// # Errors
/// Debian's packages are out of reach, or have no kernel of a series.
pub(super) fn install(workspace: &Workspace) -> Result<()> {
    for series in SERIES {
        install_series(workspace, series)
            .with_context(|| format!("get Debian's kernel {series}"))?;
    }
    Ok(())
}

fn install_series(workspace: &Workspace, series: &str) -> Result<()> {
    let package = package_of(series).or_else(|_| {
        packages::update()?;
        package_of(series)
    })?;
    let unpacked = super::fresh_folder(workspace, &format!("kernel-{series}"))?;
    packages::download(&package, &unpacked)?;
    let archive = super::only_file(&unpacked)?;
    let mut unpack = Command::new("dpkg");
    unpack.arg("-x").arg(&archive).arg(&unpacked);
    run_to_end(&mut unpack, &format!("unpack {package}"))?;
    take(workspace, series, &package, &unpacked)
}

/// Moves the kernel and its modules out of an unpacked `package`, and removes the rest.
pub(super) fn take(
    workspace: &Workspace,
    series: &str,
    package: &str,
    unpacked: &Path,
) -> Result<()> {
    let destination = folder(workspace, series);
    let modules = destination.join(MODULES);
    let release = package.trim_start_matches("linux-image-");
    let kernel = unpacked.join(format!("boot/vmlinuz-{release}"));
    fs::create_dir_all(&modules)
        .and_then(|()| fs::rename(kernel, image(workspace, series)))
        .and_then(|()| take_modules(&unpacked.join("lib/modules"), &modules))
        .and_then(|()| fs::write(destination.join(SOURCE), package))
        .and_then(|()| fs::write(destination.join(WANTED), wanted().join(" ")))
        .and_then(|()| fs::remove_dir_all(unpacked))
        .with_context(|| format!("place {}", destination.display()))
}

fn wanted() -> Vec<&'static str> {
    let mut modules = cards::all_modules();
    modules.push(FILTER_MODULE);
    modules.extend(LAYOUT_MODULES.split(' '));
    modules.extend(POOL_MODULES.split(' '));
    modules.extend(SCTP_MODULES.split(' '));
    modules.extend(STORAGE_MODULES.split(' '));
    modules.extend(WIREGUARD_MODULES.split(' '));
    modules
}

/// Moves the modules that machines need out of a tree of folders, into one.
fn take_modules(tree: &Path, to: &Path) -> io::Result<()> {
    let wanted = wanted();
    for entry in fs::read_dir(tree)? {
        let path = entry?.path();
        if path.is_dir() {
            take_modules(&path, to)?;
            continue;
        }
        let name = path
            .file_name()
            .and_then(|name| name.to_str())
            .unwrap_or_default();
        let module = name.split('.').next().unwrap_or_default();
        if name.contains(".ko") && wanted.contains(&module) {
            fs::rename(&path, to.join(name))?;
        }
    }
    Ok(())
}

/// The package with the newest kernel of a series: what Debian's packages without a version of their own depend on.
/// Which of these has the series, depends on the release.
fn package_of(series: &str) -> Result<String> {
    let candidates = [
        format!("linux-image-{series}-amd64"),
        "linux-image-amd64".to_owned(),
    ];
    for candidate in &candidates {
        let listed = probe("apt-cache", &["depends", "--important", candidate]);
        if let Some(package) = listed.and_then(|listed| dependency(&listed, series)) {
            return Ok(package);
        }
    }
    bail!("none of {} depends on one", candidates.join(" and "));
}

/// The kernel of a series in what apt-cache(8) prints of a package's dependencies.
fn dependency(listed: &str, series: &str) -> Option<String> {
    let prefix = format!("linux-image-{series}.");
    listed
        .split_whitespace()
        .find(|word| word.starts_with(&prefix))
        .map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kernel_is_found_among_the_dependencies_of_its_series_only() {
        let listed = "linux-image-amd64\n  Depends: linux-image-6.1.0-56-amd64\n";
        let expected = "linux-image-6.1.0-56-amd64".to_owned();
        assert_eq!(dependency(listed, "6.1"), Some(expected));
        assert_eq!(dependency(listed, "6.12"), None);
        let listed = "linux-image-6.12-amd64\n  Depends: linux-image-6.12.9-amd64\n";
        assert_eq!(dependency(listed, "6.1"), None);
    }
}
