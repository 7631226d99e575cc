//! Keeps the machine's udev from reading pods' volumes.
//!
//! A pod writes any bytes into a block volume. udev would activate a volume group or a RAID that it finds there, and
//! would give that volume the link of a label by which the machine mounts its own disks.

use std::{fs, io, path::Path};

use fairlead_files::{Survives, write_atomically};

use crate::kubelet_dir::DATA_DIR;

const UDEV_DIR: &str = "/run/udev";
/// It must precede `13-dm-disk.rules`.
const FILE: &str = "12-fairlead.rules";
/// The rules of systemd, LVM and mdadm obey these. LVM still makes its own links.
const IGNORE: &str = concat!(
    r#"ENV{UDEV_DISABLE_PERSISTENT_STORAGE_RULES_FLAG}="1", "#,
    r#"ENV{DM_UDEV_DISABLE_DISK_RULES_FLAG}="1", ENV{DM_UDEV_DISABLE_OTHER_RULES_FLAG}="1""#
);

/// Writes the rules, which last until the next boot. No volume has a device before the agent has started again.
pub(crate) fn hide_volumes(data_dir: &Path) {
    if data_dir == Path::new(DATA_DIR)
        && let Err(error) = write_rules(Path::new(UDEV_DIR), data_dir)
    {
        tracing::warn!(%error, "cannot write {UDEV_DIR}/rules.d/{FILE}, so udev reads pods' block volumes");
    }
}

fn write_rules(udev_dir: &Path, data_dir: &Path) -> io::Result<()> {
    if !udev_dir.is_dir() {
        return Ok(());
    }
    // The kernel shows a loop device's file without links.
    let data_dir = fs::canonicalize(data_dir)?;
    let files = format!(r#"ATTR{{loop/backing_file}}=="{}/*""#, data_dir.display());
    let devices = [files.as_str(), r#"ATTR{dm/name}=="fairlead-pvc--*""#];
    let rules = devices.map(|device| format!("SUBSYSTEM==\"block\", {device}, {IGNORE}\n"));
    let dir = udev_dir.join("rules.d");
    fs::create_dir_all(&dir)?;
    let text = rules.concat();
    write_atomically(&dir.join(FILE), text.as_bytes(), Survives::ProcessCrash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_name_the_real_directory_and_need_a_udev() {
        let dir = tempfile::tempdir().unwrap();
        let [udev, data, link] = ["udev", "data", "link"].map(|name| dir.path().join(name));
        fs::create_dir(&data).unwrap();
        std::os::unix::fs::symlink(&data, &link).unwrap();
        write_rules(&udev, &link).unwrap();
        assert!(!udev.exists());

        fs::create_dir(&udev).unwrap();
        write_rules(&udev, &link).unwrap();
        let rules = fs::read_to_string(udev.join("rules.d").join(FILE)).unwrap();
        for device in ["/data/*", "fairlead-pvc--*"] {
            let rule = format!("{device}\", {IGNORE}\n");
            assert!(rules.contains(&rule), "{rules}");
        }
    }
}
