//! The system calls that have no safe wrapper.

#![allow(
    unsafe_code,
    reason = "nix lacks seccomp and Landlock, and its fork is unsafe"
)]

use std::{
    fs,
    io::{self, Read, Write},
    os::fd::{AsRawFd as _, BorrowedFd, FromRawFd as _, OwnedFd, RawFd},
    panic::{AssertUnwindSafe, catch_unwind},
    ptr, thread,
    time::{Duration, Instant},
};

use nix::{
    sys::{
        prctl,
        signal::Signal,
        wait::{WaitStatus, waitpid},
    },
    unistd::{ForkResult, Pid, fork},
};

/// The most that a child may tell its parent.
const TOLD_BYTES_MAX: u64 = 1 << 16;
/// A thread that has been joined stays in `/proc` for a moment.
const THREADS_END_MAX: Duration = Duration::from_secs(2);
/// linux/landlock.h.
const LANDLOCK_CREATE_RULESET_VERSION: u32 = 1;
const LANDLOCK_RULE_PATH_BENEATH: u32 = 1;

/// `landlock_path_beneath_attr`.
#[repr(C, packed)]
struct PathBeneath {
    allowed_access: u64,
    parent_fd: RawFd,
}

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
    let (reader, mut writer) = io::pipe()?;
    let Some(child) = fork_alone()? else {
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
        exit_child(code)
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

/// Copies this process, unless it has several threads. The copy gets `None`, and must end by [`exit_child`].
pub(crate) fn fork_alone() -> io::Result<Option<Pid>> {
    let deadline = Instant::now() + THREADS_END_MAX;
    while fs::read_dir("/proc/self/task")?.count() != 1 {
        if Instant::now() > deadline {
            return Err(io::Error::other("a process with threads cannot be copied"));
        }
        thread::sleep(Duration::from_millis(1));
    }
    // SAFETY: the process has one thread, so the child inherits no lock that is held.
    Ok(match unsafe { fork() }? {
        ForkResult::Parent { child } => Some(child),
        ForkResult::Child => None,
    })
}

pub(crate) fn exit_child(code: i32) -> ! {
    // SAFETY: it ends the child without the parent's destructors.
    unsafe { libc::_exit(code) }
}

/// The version of the kernel's Landlock, from 1.
pub(crate) fn landlock_version() -> io::Result<libc::c_long> {
    let (none, flags) = (ptr::null::<u64>(), LANDLOCK_CREATE_RULESET_VERSION);
    // SAFETY: with this flag, the call reads no memory.
    checked(unsafe { libc::syscall(libc::SYS_landlock_create_ruleset, none, 0_usize, flags) })
}

/// A set of rules that refuses these rights wherever no rule allows them.
pub(crate) fn landlock_rules(rights: u64) -> io::Result<OwnedFd> {
    let (call, size) = (libc::SYS_landlock_create_ruleset, size_of::<u64>());
    // SAFETY: the number is the first field of `landlock_ruleset_attr`, and the call reads only `size` bytes.
    let rules = checked(unsafe { libc::syscall(call, &raw const rights, size, 0_u32) })?;
    // SAFETY: the kernel has just created this descriptor, and nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(rules as RawFd) })
}

pub(crate) fn landlock_allow(
    rules: BorrowedFd<'_>,
    beneath: BorrowedFd<'_>,
    rights: u64,
) -> io::Result<()> {
    let rule = PathBeneath {
        allowed_access: rights,
        parent_fd: beneath.as_raw_fd(),
    };
    let (call, kind) = (libc::SYS_landlock_add_rule, LANDLOCK_RULE_PATH_BENEATH);
    // SAFETY: the rule has the kernel's layout, and lives for the call.
    let added = unsafe { libc::syscall(call, rules.as_raw_fd(), kind, &raw const rule, 0_u32) };
    checked(added).map(drop)
}

pub(crate) fn landlock_restrict(rules: BorrowedFd<'_>) -> io::Result<()> {
    let call = libc::SYS_landlock_restrict_self;
    // SAFETY: the call reads no memory.
    checked(unsafe { libc::syscall(call, rules.as_raw_fd(), 0_u32) }).map(drop)
}

fn checked(result: libc::c_long) -> io::Result<libc::c_long> {
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(result)
}

/// Gives the calling thread about a tenth of the CPU weight that the agent's threads have.
pub fn lower_thread_priority() {
    // SAFETY: the call reads no memory. It fails only for a thread whose priority is lower already.
    unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, 5) };
}
