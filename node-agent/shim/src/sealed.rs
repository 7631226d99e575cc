//! A program file that no process can write to through `/proc/PID/exe`.
//!
//! A container's process runs the agent's binary until its `execve`, and an image can name `/proc/self/exe` as its
//! program. The container then holds a path to that binary.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use nix::fcntl::{FcntlArg, SealFlag, fcntl};
use nix::sys::memfd::{MFdFlags, memfd_create};

use crate::root::path_of;
use crate::sys;

/// An open program. A process that is started from it passes the seal on through `/proc/self/exe`.
pub struct Sealed(File);

impl Sealed {
    /// Opens `program` on a read-only mount of its own, which costs no memory. If the kernel refuses that, it makes
    /// a sealed copy in memory.
    pub fn open(program: &Path) -> io::Result<Self> {
        Self::mounted(program).or_else(|_| Self::copied(program))
    }

    /// The path by which this process can start the program.
    pub fn path(&self) -> PathBuf {
        path_of(&self.0)
    }

    /// When `tree` is closed, the mount belongs to no namespace, so nobody can make it writable again.
    fn mounted(program: &Path) -> io::Result<Self> {
        let tree = sys::clone_mounts(program)?;
        sys::restrict_mount(tree.as_fd(), libc::MOUNT_ATTR_RDONLY, false)?;
        File::open(path_of(&tree)).map(Self)
    }

    fn copied(program: &Path) -> io::Result<Self> {
        let flags = MFdFlags::MFD_CLOEXEC | MFdFlags::MFD_ALLOW_SEALING;
        let mut copy = File::from(memfd_create("fairlead-shim", flags)?);
        io::copy(&mut File::open(program)?, &mut copy)?;
        let seals = SealFlag::F_SEAL_SEAL
            | SealFlag::F_SEAL_SHRINK
            | SealFlag::F_SEAL_GROW
            | SealFlag::F_SEAL_WRITE;
        fcntl(&copy, FcntlArg::F_ADD_SEALS(seals))?;
        File::open(path_of(&copy)).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::*;

    #[test]
    fn sealed_program_runs_and_cannot_be_written() {
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("true");
        fs::copy("/bin/true", &program).unwrap();
        for open in [Sealed::open, Sealed::copied] {
            let sealed = open(&program).unwrap();
            assert!(fs::write(sealed.path(), "changed").is_err());
            assert!(Command::new(sealed.path()).status().unwrap().success());
        }
    }
}
