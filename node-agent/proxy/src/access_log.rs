//! Keeps the access log's files writable for the proxy, which may not create any. Others, such as logrotate, may
//! rename, remove or replace them.

use std::{
    fs::{self, Metadata, OpenOptions, Permissions},
    io,
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown},
};

use crate::Config;

/// As the proxy leaves the files at its start: it writes as their group.
const FILE_MODE: u32 = 0o660;

pub(crate) fn restore(config: &Config) -> io::Result<()> {
    // The proxy owns its state, and its group has the number of its user.
    let group = fs::metadata(&config.state)?.uid();
    let current = config.access_log();
    for path in [current.with_added_extension("1"), current] {
        let is_writable =
            |file: Metadata| file.gid() == group && file.mode() & FILE_MODE == FILE_MODE;
        if !fs::metadata(&path).is_ok_and(is_writable) {
            fs::create_dir_all(&config.logs)?;
            let mut options = OpenOptions::new();
            let file = options
                .append(true)
                .create(true)
                .mode(FILE_MODE)
                .open(path)?;
            file.set_permissions(Permissions::from_mode(FILE_MODE))?;
            fchown(&file, None, Some(group))?;
        }
    }
    Ok(())
}
