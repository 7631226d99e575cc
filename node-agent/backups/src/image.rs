//! What a mover has instead of an image.

use std::path::{Path, PathBuf};

use crate::PROCESS_ARGUMENT;

/// A container's process is the agent's sealed program until it starts its own, so this needs no file.
pub const ENTRYPOINT: [&str; 2] = ["/proc/self/exe", PROCESS_ARGUMENT];

/// The mover's `/etc/passwd`. ssh refuses to run for a user without an entry.
pub const ACCOUNTS: &str = "root:x:0:0::/tmp:/bin/sh\n";

/// Where the mover looks for restic and ssh.
pub(crate) const PATH: &str = "/usr/local/bin:/usr/bin:/bin";

/// Programs and libraries. The mover may read any file, so it gets no more of `/usr` and `/etc`.
const LENT: [&str; 8] = [
    "/bin",
    "/etc/ld.so.cache",
    "/lib",
    "/lib64",
    "/usr/bin",
    "/usr/lib",
    "/usr/lib64",
    "/usr/local/bin",
];

/// Where distributions keep the public authorities. restic reads the first.
const AUTHORITIES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
];

/// The node's files that a mover gets read-only, each with its path in the container.
pub fn node_mounts() -> Vec<(PathBuf, &'static str)> {
    let found = |path: &str| Path::new(path).canonicalize().ok();
    let lent = LENT
        .into_iter()
        .filter_map(|path| Some((found(path)?, path)));
    let authorities = AUTHORITIES.into_iter().find_map(found);
    lent.chain(authorities.map(|file| (file, AUTHORITIES[0])))
        .collect()
}
