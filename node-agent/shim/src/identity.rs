//! Tells a process from a later one with the same number.

use std::fs;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use crate::sys;

/// A process' number and start time: together they are never reused.
pub struct Identity(pub(crate) String);

impl Identity {
    /// That of a living process.
    pub fn of(pid: i32) -> Option<Self> {
        let fields = stat(Path::new(&format!("/proc/{pid}")))?;
        // A zombie has ended; only its parent has not reaped it yet.
        if matches!(fields.first()?.as_str(), "Z" | "X") {
            return None;
        }
        let start_time = fields.get(19)?;
        Some(Self(format!("{pid} {start_time}")))
    }

    /// The process of an identity file, if it lives.
    pub fn living(text: &str) -> Option<i32> {
        let pid = text.split(' ').next()?.parse().ok()?;
        (Self::of(pid)?.0 == text).then_some(pid)
    }

    /// Kills the process of an identity file, if it lives.
    pub fn kill(text: &str) {
        if let Some((_, pidfd)) = Self::open(text) {
            let _has_ended = sys::pidfd_send_signal(pidfd.as_fd(), libc::SIGKILL);
        }
    }

    /// The number and a pidfd of the process of an identity file, if it lives.
    pub(crate) fn open(text: &str) -> Option<(i32, OwnedFd)> {
        let pidfd = sys::pidfd_open(Self::living(text)?).ok()?;
        // If it still lives, no other process can have had its pid in between.
        Some((Self::living(text)?, pidfd))
    }
}

/// The parent of the process whose directory in `/proc` is `process`.
pub(crate) fn parent_of(process: &Path) -> Option<i32> {
    stat(process)?.get(1)?.parse().ok()
}

/// The fields after the command's name, which is in parentheses and may hold any bytes (proc_pid_stat(5)).
fn stat(process: &Path) -> Option<Vec<String>> {
    let bytes = fs::read(process.join("stat")).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    let (_, fields) = text.rsplit_once(") ")?;
    Some(fields.split(' ').map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::Command;

    use super::*;

    #[test]
    fn later_process_with_the_same_number_is_not_killed() {
        for (is_same, expected) in [(true, libc::SIGKILL), (false, libc::SIGTERM)] {
            let mut child = Command::new("sleep").arg("60").spawn().unwrap();
            let pid = child.id() as i32;
            let (own, earlier) = (Identity::of(pid).unwrap().0, format!("{pid} 0"));
            Identity::kill(if is_same { &own } else { &earlier });
            let pidfd = sys::pidfd_open(pid).unwrap();
            sys::pidfd_send_signal(pidfd.as_fd(), libc::SIGTERM).unwrap();
            assert_eq!(child.wait().unwrap().signal(), Some(expected));
        }
    }
}
