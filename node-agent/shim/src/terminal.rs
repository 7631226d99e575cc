//! Receives a terminal that libcontainer has opened inside a container.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::fchown;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

use fairlead_files::remove_file_if_any;
use nix::fcntl::{FcntlArg, OFlag, fcntl};

use crate::sys;

/// The OCI console socket. Dropping it removes its file.
pub(super) struct ConsoleSocket {
    listener: UnixListener,
    pub(super) path: PathBuf,
}

impl ConsoleSocket {
    pub(super) fn bind(container_dir: &Path) -> io::Result<Self> {
        let name = format!("console-{}.sock", std::process::id());
        let path = container_dir.join(&name);
        remove_file_if_any(&path)?;
        // The full path may exceed the 107 bytes of a socket address.
        let dir = File::open(container_dir)?;
        let listener = UnixListener::bind(format!("/proc/self/fd/{}/{name}", dir.as_raw_fd()))?;
        listener.set_nonblocking(true)?;
        Ok(Self { listener, path })
    }

    /// Returns the master side, once the process exists. The user `uid` gets the other side, so that
    /// the process can open `/dev/stdout`.
    pub(super) fn receive(self, uid: Option<u32>) -> io::Result<OwnedFd> {
        let master = receive_master(self.listener.accept()?.0)?;
        fchown(sys::open_terminal_peer(master.as_fd())?, uid, None)?;
        fcntl(&master, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
        Ok(master)
    }
}

impl Drop for ConsoleSocket {
    fn drop(&mut self) {
        // Otherwise it is removed with the container's directory.
        let _ = fs::remove_file(&self.path);
    }
}

/// Takes the descriptor that is already queued on `socket`.
pub(super) fn receive_master(socket: impl AsFd) -> io::Result<OwnedFd> {
    let mut fds = Vec::new();
    sys::receive_with_fds(socket.as_fd(), &mut [0; 64], &mut fds)?;
    fds.pop()
        .ok_or_else(|| io::Error::other("the runtime sent no terminal"))
}
