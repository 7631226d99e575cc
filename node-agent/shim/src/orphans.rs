//! Reaps the processes that the shim inherits as a subreaper.
//!
//! A command becomes the shim's child if its step ends first, for example because the program is missing. The kernel
//! does not let the first process of a pid namespace exit while a zombie of that namespace exists. So one such zombie
//! would keep its container from ever ending.

use std::os::fd::{AsFd, BorrowedFd};

use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::wait::waitpid;
use nix::unistd::Pid;

use crate::sys;

/// Becomes readable when a child of the shim has exited.
pub(super) struct Orphans(SignalFd);

impl Orphans {
    pub(super) fn watch() -> nix::Result<Self> {
        let signals = SigSet::from(Signal::SIGCHLD);
        signals.thread_block()?;
        SignalFd::with_flags(&signals, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC).map(Self)
    }

    /// Reaps zombies up to the first one whose exit code the shim needs. That one's pidfd is readable, so the shim's
    /// next turn reaps it and calls this again.
    pub(super) fn reap(&self, is_awaited: impl Fn(i32) -> bool) {
        while let Ok(Some(_)) = self.0.read_signal() {}
        while let Some(pid) = sys::first_zombie().filter(|pid| !is_awaited(*pid)) {
            // `nix` reports an error for a real-time signal, but the zombie is gone all the same.
            let _ = waitpid(Pid::from_raw(pid), None);
        }
    }
}

impl AsFd for Orphans {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
