//! Reads what the checks need to know of the kernel, the disk and the installed programs.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

use anyhow::{Context, Result};
use flate2::read::GzDecoder;
use nix::sys::statfs::{OVERLAYFS_SUPER_MAGIC, statfs};

use crate::{installed::NODE_DIR, programs, systemd};

pub(crate) struct System {
    /// As `uname -r` prints it.
    pub(crate) release: String,
    /// The options that the kernel was built with, if the machine keeps them.
    pub(crate) kernel_config: Option<String>,
    /// The text of `/proc/self/mounts`.
    pub(crate) mounts: String,
    /// The controllers of the root cgroup, on a machine with only version 2.
    pub(crate) controllers: String,
    pub(crate) has_systemd: bool,
    /// The programs and units of ours that are not installed.
    pub(crate) missing: Vec<&'static str>,
    pub(crate) runs_standalone: bool,
    pub(crate) has_mkfs: bool,
    /// Of the file system that the node's data will be on.
    pub(crate) free_percent: u64,
    pub(crate) is_on_overlay: bool,
}

impl System {
    pub(crate) fn read() -> Result<Self> {
        let read =
            |path: &str| fs::read_to_string(path).with_context(|| format!("cannot read {path}"));
        let release = read("/proc/sys/kernel/osrelease")?.trim().to_owned();
        let kernel_config = File::open("/proc/config.gz")
            .and_then(|file| io::read_to_string(GzDecoder::new(file)))
            .or_else(|_| fs::read_to_string(format!("/boot/config-{release}")));
        let has_systemd = systemd::is_running();
        let programs = [programs::CONTROL, programs::AGENT].into_iter();
        let programs = programs.filter(|program| programs::find(program).is_none());
        let units = [systemd::MEMBER, systemd::AGENT].into_iter();
        let units = units.filter(|unit| has_systemd && !unit.is_installed());
        let mut above_data = Path::new(NODE_DIR).ancestors();
        let disk = above_data.find_map(|path| statfs(path).ok());
        let disk = disk.with_context(|| format!("cannot find the file system of {NODE_DIR}"))?;
        Ok(Self {
            release,
            kernel_config: kernel_config.ok(),
            mounts: read("/proc/self/mounts")?,
            controllers: read("/sys/fs/cgroup/cgroup.controllers").unwrap_or_default(),
            has_systemd,
            missing: programs.chain(units.map(|unit| unit.0)).collect(),
            runs_standalone: systemd::STANDALONE.is_active(),
            has_mkfs: programs::find("mkfs.ext4").is_some(),
            free_percent: (disk.blocks_available() * 100)
                .checked_div(disk.blocks())
                .unwrap_or(100),
            is_on_overlay: disk.filesystem_type() == OVERLAYFS_SUPER_MAGIC,
        })
    }
}
