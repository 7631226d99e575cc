//! Checks that a device holds nothing, and that nothing uses it.

use std::{
    fs::{self, File},
    io::{self, Seek, SeekFrom},
    os::unix::fs::{FileExt, FileTypeExt, MetadataExt, OpenOptionsExt},
    path::Path,
};

use anyhow::{Context, Result, bail, ensure};
use nix::{
    fcntl::OFlag,
    sys::stat::{major, minor},
};

use crate::programs;

/// Encrypted data and some metadata have no signature, so this much of each end must be zero.
const END_BYTES: u64 = 1 << 20;

/// The device's path without links.
pub(super) fn block_device(given: &Path) -> Result<String> {
    let missing = || format!("cannot find {}", given.display());
    let path = fs::canonicalize(given).with_context(missing)?;
    let found = path.metadata().with_context(missing)?;
    ensure!(
        found.file_type().is_block_device(),
        "{} is no block device: give a disk or a partition, such as /dev/sdb",
        given.display()
    );
    Ok(path.display().to_string())
}

/// With `has_label`, LVM has marked the device as its own, but keeps nothing on it.
pub(super) fn require(device: &str, has_label: bool) -> Result<()> {
    let unreadable = || format!("cannot read {device}");
    let opened = File::options()
        .read(true)
        .custom_flags(OFlag::O_EXCL.bits())
        .open(device);
    let mut file = match opened {
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
            bail!("{device} is mounted, or another device is built on it: see `lsblk {device}`")
        }
        other => other.with_context(unreadable)?,
    };
    let number = file.metadata().with_context(unreadable)?.rdev();
    let sysfs = format!("/sys/dev/block/{}:{}", major(number), minor(number));
    check_layout(device, Path::new(&sysfs))?;
    if has_label {
        return Ok(());
    }
    let is_zero = ends_are_zero(&mut file).with_context(unreadable)?;
    drop(file);
    let options = ["--no-act", "--noheadings", "--output", "TYPE", device];
    let found = programs::run("wipefs", &options)?;
    let found = match Vec::from_iter(found.split_whitespace()).join(", ") {
        none if none.is_empty() && is_zero => return Ok(()),
        none if none.is_empty() => "data of an unknown kind".to_owned(),
        kinds => kinds,
    };
    bail!(
        "{device} holds {found}. If you are sure that nobody needs that, erase it with `blkdiscard --force --zeroout {device}`"
    )
}

fn check_layout(device: &str, sysfs: &Path) -> Result<()> {
    let mut entries = fs::read_dir(sysfs).into_iter().flatten().flatten();
    if let Some(partition) = entries.find(|entry| entry.path().join("partition").exists()) {
        let name = partition.file_name().to_string_lossy().into_owned();
        bail!("{device} has the partition {name}: give an empty partition, or an empty disk");
    }
    let direct = fs::read_to_string(sysfs.join("loop/dio")).unwrap_or_default();
    ensure!(
        direct.trim() != "0",
        "{device} is a loop device that writes through the page cache: run `losetup --direct-io=on {device}`"
    );
    Ok(())
}

fn ends_are_zero(file: &mut File) -> io::Result<bool> {
    let bytes = file.seek(SeekFrom::End(0))?;
    let mut end = vec![0; bytes.min(END_BYTES) as usize];
    for offset in [0, bytes.saturating_sub(END_BYTES)] {
        file.read_exact_at(&mut end, offset)?;
        if end.iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_at_either_end_are_found() {
        for (offset, expected) in [(0, false), (2 << 20, true), ((4 << 20) - 1, false)] {
            let mut file = tempfile::tempfile().unwrap();
            file.set_len(4 << 20).unwrap();
            file.write_all_at(&[1], offset).unwrap();
            assert_eq!(ends_are_zero(&mut file).unwrap(), expected, "{offset}");
        }
    }

    #[test]
    fn partitions_buffered_loops_and_files_are_refused() {
        for (file, text, expected) in [
            ("loop/dio", "1\n", ""),
            ("loop/dio", "0\n", "--direct-io=on"),
            ("sdb1/partition", "1\n", "the partition sdb1"),
        ] {
            let sysfs = tempfile::tempdir().unwrap();
            let file = sysfs.path().join(file);
            fs::create_dir(file.parent().unwrap()).unwrap();
            fs::write(&file, text).unwrap();
            let refusal = check_layout("/dev/sdb", sysfs.path()).err();
            let refusal = refusal.map(|error| error.to_string()).unwrap_or_default();
            assert_eq!(refusal.is_empty(), expected.is_empty(), "{refusal}");
            assert!(refusal.contains(expected), "{refusal}");
            assert!(block_device(&file).is_err());
        }
    }
}
