//! Limits the files that a process can open, whatever their modes and its capabilities allow (landlock(7)).

use std::{
    fs::File,
    io,
    os::fd::AsFd as _,
    path::{Path, PathBuf},
};

use nix::{
    fcntl::{OFlag, open},
    sys::{prctl, stat::Mode},
};

use crate::sys;

/// linux/landlock.h.
const WRITE_FILE: u64 = 1 << 1;
const READ_FILE: u64 = 1 << 2;
const READ_DIR: u64 = 1 << 3;
const REMOVE_DIR: u64 = 1 << 4;
const REMOVE_FILE: u64 = 1 << 5;
const MAKE_DIR: u64 = 1 << 7;
const MAKE_REG: u64 = 1 << 8;
const REFER: u64 = 1 << 13;
const TRUNCATE: u64 = 1 << 14;

const READ: u64 = READ_FILE | READ_DIR;
const WRITE: u64 =
    READ | WRITE_FILE | REMOVE_DIR | REMOVE_FILE | MAKE_DIR | MAKE_REG | REFER | TRUNCATE;
/// The kernel refuses other rights in a rule for a single file.
const OF_FILES: u64 = READ_FILE | WRITE_FILE | TRUNCATE;

const RESOLV_CONF: &str = "/etc/resolv.conf";
/// What the C library reads to resolve names, the time zones, and the certificate authorities. None of it is secret.
const LIBRARIES: [&str; 16] = [
    RESOLV_CONF,
    "/etc/gai.conf",
    "/etc/host.conf",
    "/etc/hosts",
    "/etc/ld.so.cache",
    "/etc/localtime",
    "/etc/nsswitch.conf",
    "/etc/pki/ca-trust/extracted",
    "/etc/ssl/certs",
    "/lib",
    "/lib64",
    "/run/systemd/resolve",
    "/usr/lib",
    "/usr/lib64",
    "/usr/local/share/ca-certificates",
    "/usr/share",
];
/// A rule holds for an inode. So a file that is replaced stays readable only by a rule for its folder.
const SETTINGS: [&str; 5] = [
    "/etc",
    "/proc",
    "/run/NetworkManager",
    "/run/resolvconf",
    "/sys",
];

/// The files and folders that a process can still open. A folder includes all that is beneath it, also in later mounts.
#[derive(Debug)]
#[must_use]
pub struct Reach(Vec<(PathBuf, u64)>);

impl Reach {
    /// For a process that a capability lets read any file: only libraries, and the resolver's present files.
    pub fn of_libraries() -> Self {
        Self(Vec::new()).reading(LIBRARIES)
    }

    /// For a process that the files' modes restrict: also the machine's settings, `/proc` and `/sys`.
    pub fn of_settings() -> Self {
        let target = Path::new(RESOLV_CONF).canonicalize().ok();
        let resolvers = target.as_deref().and_then(Path::parent);
        Self::of_libraries().reading(SETTINGS).reading(resolvers)
    }

    /// Adds paths to read.
    pub fn reading(self, paths: impl IntoIterator<Item = impl AsRef<Path>>) -> Self {
        self.with(paths, READ)
    }

    /// Adds folders in which to read, make, change and remove folders and regular files.
    pub fn writing(self, paths: impl IntoIterator<Item = impl AsRef<Path>>) -> Self {
        self.with(paths, WRITE)
    }

    fn with(mut self, paths: impl IntoIterator<Item = impl AsRef<Path>>, rights: u64) -> Self {
        for path in paths {
            self.0.push((path.as_ref().to_owned(), rights));
        }
        self
    }

    /// Limits this thread and its later children for good. Missing paths are left out. If the kernel lacks Landlock,
    /// this logs a warning. Call it before [`give_up`](crate::give_up), whose filter refuses its system calls.
    ///
    /// # Errors
    /// The kernel refuses a rule.
    pub fn enforce(self) -> io::Result<()> {
        let known = match sys::landlock_version() {
            Ok(1) => REFER - 1,
            Ok(2) => TRUNCATE - 1,
            Ok(_) => 2 * TRUNCATE - 1,
            Err(error) => {
                tracing::warn!(
                    %error,
                    "the kernel offers no Landlock, so this process can open more files than it needs: add landlock to the boot option lsm"
                );
                return Ok(());
            }
        };
        self.restrict(known).map_err(|error| {
            io::Error::other(format!("cannot limit the files by Landlock: {error}"))
        })
    }

    fn restrict(self, known: u64) -> io::Result<()> {
        let rules = sys::landlock_rules(known)?;
        for (path, rights) in self.0 {
            let flags = OFlag::O_PATH | OFlag::O_CLOEXEC;
            let Ok(beneath) = open(&path, flags, Mode::empty()).map(File::from) else {
                continue;
            };
            let is_folder = beneath.metadata()?.is_dir();
            let rights = if is_folder { rights } else { rights & OF_FILES };
            sys::landlock_allow(rules.as_fd(), beneath.as_fd(), rights & known)?;
        }
        prctl::set_no_new_privs()?;
        sys::landlock_restrict(rules.as_fd())
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, net::ToSocketAddrs as _, thread};

    use super::*;

    #[test]
    fn only_the_named_folders_open_and_names_still_resolve() {
        if sys::landlock_version().is_err() {
            assert!(std::env::var_os("CI").is_none(), "CI needs Landlock");
            return eprintln!("skipped: the kernel has no Landlock");
        }
        let top = tempfile::tempdir().unwrap();
        let at = |name: &str| top.path().join(name);
        for name in ["read", "write", "other"] {
            fs::create_dir(at(name)).unwrap();
            fs::write(at(name).join("file"), "").unwrap();
        }
        let limited = || {
            let reach = Reach::of_libraries().reading([at("read"), at("missing")]);
            reach.writing([at("write")]).enforce().unwrap();
            let files = ["read/file", "write/file", "other/file"].map(at);
            let readable = files.each_ref().map(|file| fs::read(file).is_ok());
            let writable = files.each_ref().map(|file| fs::write(file, "").is_ok());
            assert_eq!(readable, [true, true, false]);
            assert_eq!(writable, [false, true, false]);
            assert!(fs::read("/etc/passwd").is_err());
            assert!(("localhost", 0).to_socket_addrs().is_ok());
        };
        thread::scope(|scope| scope.spawn(limited).join().unwrap());
    }
}
