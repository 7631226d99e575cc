//! Provides the file system for pins.

use std::fs::File;
use std::path::Path;

use nix::mount::MsFlags;
use nix::sys::statfs::{FsType, statfs};

use super::create_directory;
use super::error::{Error, files};

/// `BPF_FS_MAGIC` of linux/magic.h.
const BPF_FS: FsType = FsType(0xcafe_4a11);
/// The standard mount point.
const USUAL: &str = "/sys/fs/bpf";

/// Makes sure that `directory` exists and is on a bpffs, mounting one if need be.
pub fn mount(directory: &Path) -> Result<(), Error> {
    let existing = directory.ancestors().find(|path| path.exists());
    if existing.is_some_and(is_bpffs) {
        return create_directory(directory);
    }
    let point = if directory.starts_with(USUAL) {
        Path::new(USUAL)
    } else {
        create_directory(directory)?;
        directory
    };
    // Another process may be here too, and a second mount would hide the pins in the first.
    let turn = File::open(point).map_err(files("mount a bpffs at", point))?;
    turn.lock().map_err(files("lock", point))?;
    if !is_bpffs(point) {
        let (flags, options) = (MsFlags::empty(), Some("mode=0700"));
        nix::mount::mount(Some("bpffs"), point, Some("bpf"), flags, options)
            .map_err(|errno| files("mount a bpffs at", point)(errno.into()))?;
    }
    create_directory(directory)
}

fn is_bpffs(path: &Path) -> bool {
    statfs(path).is_ok_and(|stat| stat.filesystem_type() == BPF_FS)
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::thread;

    use testbed::mounts;

    use super::*;

    #[test]
    fn simultaneous_starts_share_one_mount() {
        const STARTS: usize = 8;
        if testbed::skip_without_root() {
            return;
        }
        let (folder, barrier) = (tempfile::tempdir().unwrap(), Barrier::new(STARTS));
        for _ in 0..50 {
            thread::scope(|scope| {
                for _ in 0..STARTS {
                    scope.spawn(|| {
                        barrier.wait();
                        mount(folder.path()).unwrap();
                    });
                }
            });
            let mounted = mounts::below(folder.path()).unwrap();
            mounts::unmount_below(folder.path()).unwrap();
            assert_eq!(mounted, [folder.path()]);
        }
    }
}
