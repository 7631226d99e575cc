//! The kernel's clocks that the standard library does not show.

use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::time::Duration;

use super::program;

/// `BPF_PROG_TYPE_XDP`. A test run reports such a program's return value unchanged.
const TYPE_XDP: u32 = 6;

/// The resolution of `CLOCK_MONOTONIC_COARSE`.
pub(crate) fn coarse_resolution() -> io::Result<Duration> {
    coarse(libc::clock_getres)
}

/// `CLOCK_MONOTONIC_COARSE`, as `bpf_ktime_get_coarse_ns` gives it.
pub(crate) fn coarse_now() -> io::Result<Duration> {
    coarse(libc::clock_gettime)
}

fn coarse(
    call: unsafe extern "C" fn(libc::clockid_t, *mut libc::timespec) -> libc::c_int,
) -> io::Result<Duration> {
    let mut time = MaybeUninit::<libc::timespec>::uninit();
    // SAFETY: both calls write one `timespec` there if they succeed.
    if unsafe { call(libc::CLOCK_MONOTONIC_COARSE, time.as_mut_ptr()) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the call has succeeded.
    let time = unsafe { time.assume_init() };
    Ok(Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
}

/// Loads a program of two instructions: call `bpf_jiffies64`, and exit with what it returns.
pub(crate) fn load_jiffies_program() -> io::Result<OwnedFd> {
    /// `BPF_JMP | BPF_CALL`, function 118.
    const CALL_JIFFIES64: u64 = 0x85 | 118 << 32;
    /// `BPF_JMP | BPF_EXIT`.
    const EXIT: u64 = 0x95;
    let name = *b"jiffies\0\0\0\0\0\0\0\0\0";
    program::load(TYPE_XDP, name, &[CALL_JIFFIES64, EXIT])
}

/// Runs the jiffies program, and returns the low 32 bits of `bpf_jiffies64`.
pub(crate) fn run_jiffies_program(jiffies: BorrowedFd<'_>) -> io::Result<u32> {
    // A test run needs at least an Ethernet header as input.
    program::run(jiffies, &[0; 64], &[])
}
