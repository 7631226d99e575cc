//! The system calls that have no safe wrapper.

#![allow(unsafe_code, reason = "nix has no seccomp, and its fork is unsafe")]

use std::{
    fs,
    io::{self, Read, Write},
    panic::{AssertUnwindSafe, catch_unwind},
};

use nix::{
    sys::{
        prctl,
        signal::Signal,
        wait::{WaitStatus, waitpid},
    },
    unistd::{ForkResult, fork},
};

/// The most that a child may tell its parent.
const TOLD_BYTES_MAX: u64 = 1 << 16;

/// Has the kernel ask `filter` about each system call of this thread and its children (seccomp(2)). There is no way back.
///
/// # Errors
/// The kernel refuses the program, or the thread may still gain privileges.
pub fn install_filter(filter: &[libc::sock_filter]) -> io::Result<()> {
    let program = libc::sock_fprog {
        len: filter.len().try_into().map_err(io::Error::other)?,
        filter: filter.as_ptr().cast_mut(),
    };
    let mode = libc::SECCOMP_SET_MODE_FILTER;
    // SAFETY: the program and its instructions live for the call, which only copies them.
    if unsafe { libc::syscall(libc::SYS_seccomp, mode, 0, &raw const program) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Runs `work` in a copy of this process, which can give up what this one still needs. Only the result comes back: what
/// `work` changes in memory is lost. The copy ends with this process.
///
/// # Errors
/// This process has several threads, `work` fails, or the copy is killed.
pub fn in_child(work: impl FnOnce() -> io::Result<String>) -> io::Result<String> {
    if fs::read_dir("/proc/self/task")?.count() != 1 {
        return Err(io::Error::other("a process with threads cannot be copied"));
    }
    let (reader, mut writer) = io::pipe()?;
    // SAFETY: the process has one thread, so the child inherits no lock that is held.
    let ForkResult::Parent { child } = unsafe { fork() }? else {
        drop(reader);
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            prctl::set_pdeathsig(Signal::SIGKILL)?;
            work()
        }));
        let (code, told) = match outcome {
            Ok(Ok(text)) => (0, text),
            Ok(Err(error)) => (1, error.to_string()),
            Err(_printed) => (1, "its process panicked".to_owned()),
        };
        let _parent_is_gone = writer.write_all(told.as_bytes());
        // SAFETY: it ends the child without the parent's destructors.
        unsafe { libc::_exit(code) }
    };
    drop(writer);
    let mut told = Vec::new();
    let read = reader.take(TOLD_BYTES_MAX).read_to_end(&mut told);
    let told = String::from_utf8_lossy(&told).into_owned();
    match waitpid(child, None)? {
        WaitStatus::Exited(_, 0) => read.map(|_| told),
        WaitStatus::Signaled(_, signal, _) if told.is_empty() => {
            Err(io::Error::other(format!("its process ended by {signal}")))
        }
        _ => Err(io::Error::other(told)),
    }
}
