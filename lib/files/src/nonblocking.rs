//! Opens files that a pod can own.
//!
//! A file's owner can hold a lease on it (fcntl(2)), even through a read-only mount. An ordinary open then waits for
//! 45 s, and the owner can take a new lease afterwards. These opens fail with `WouldBlock` instead. The file's reads
//! and writes are as usual. A directory has no leases, and `O_PATH` ignores them.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use nix::fcntl::OFlag;

/// [`File::options`] that wait for no lease.
pub fn options() -> OpenOptions {
    let mut options = File::options();
    options.custom_flags(OFlag::O_NONBLOCK.bits());
    options
}

/// [`File::open`] that waits for no lease.
pub fn open(path: impl AsRef<Path>) -> io::Result<File> {
    options().read(true).open(path)
}

/// [`File::create`] that waits for no lease. A refused call leaves the content alone.
pub fn create(path: impl AsRef<Path>) -> io::Result<File> {
    options().write(true).create(true).truncate(true).open(path)
}
