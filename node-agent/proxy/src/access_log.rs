//! Creates the access log's files again if somebody has renamed or removed them. The proxy may not create any.

use std::{
    fs::{self, OpenOptions, Permissions},
    io,
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown},
};

use crate::Config;

/// As the proxy leaves the files at its start: it writes as their group.
const FILE_MODE: u32 = 0o660;

pub(crate) fn restore(config: &Config) -> io::Result<()> {
    let current = config.access_log();
    for path in [current.with_added_extension("1"), current] {
        if !path.exists() {
            fs::create_dir_all(&config.logs)?;
            let mut options = OpenOptions::new();
            let file = options
                .append(true)
                .create_new(true)
                .mode(FILE_MODE)
                .open(path)?;
            // The proxy owns its state, and its group has the number of its user.
            fchown(&file, None, Some(fs::metadata(&config.state)?.uid()))?;
            file.set_permissions(Permissions::from_mode(FILE_MODE))?;
        }
    }
    Ok(())
}
