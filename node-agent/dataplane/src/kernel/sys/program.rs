//! Programs of a few instructions, which are attached nowhere and run only on request.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};

use super::{bpf, bpf_mut};

const PROG_LOAD: libc::c_long = 5;
const PROG_TEST_RUN: libc::c_long = 10;

/// Loads a program of the `BPF_PROG_TYPE` `kind`.
pub(super) fn load(kind: u32, name: [u8; 16], instructions: &[u64]) -> io::Result<OwnedFd> {
    #[repr(C)]
    struct Attributes {
        kind: u32,
        instruction_count: u32,
        instructions: u64,
        license: u64,
        log_level: u32,
        log_size: u32,
        log: u64,
        kernel_version: u32,
        flags: u32,
        name: [u8; 16],
    }
    let license = c"Apache-2.0";
    let attributes = Attributes {
        kind,
        instruction_count: instructions.len() as u32,
        instructions: instructions.as_ptr() as u64,
        license: license.as_ptr() as u64,
        log_level: 0,
        log_size: 0,
        log: 0,
        kernel_version: 0,
        flags: 0,
        name,
    };
    // SAFETY: the layout is the beginning of `bpf_attr`'s member for loading; instructions and
    // license outlive the call.
    let fd = unsafe { bpf(PROG_LOAD, &attributes) }?;
    // SAFETY: the descriptor is new and has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd as RawFd) })
}

/// Runs a program once, and returns its result. `context` is the beginning of its argument, or empty.
pub(super) fn run(program: BorrowedFd<'_>, frame: &[u8], context: &[u32]) -> io::Result<u32> {
    #[repr(C)]
    struct Attributes {
        program: u32,
        returned: u32,
        input_size: u32,
        output_size: u32,
        input: u64,
        output: u64,
        repeat: u32,
        duration: u32,
        context_size: u32,
        context_output_size: u32,
        context: u64,
    }
    let mut attributes = Attributes {
        program: program.as_raw_fd() as u32,
        returned: 0,
        input_size: frame.len() as u32,
        output_size: 0,
        input: frame.as_ptr() as u64,
        output: 0,
        repeat: 1,
        duration: 0,
        context_size: size_of_val(context) as u32,
        context_output_size: 0,
        context: context.first().map_or(0, |_| context.as_ptr() as u64),
    };
    // SAFETY: the layout is the beginning of `bpf_attr.test`; frame and context outlive the call,
    // and no output is asked for.
    unsafe { bpf_mut(PROG_TEST_RUN, &mut attributes) }?;
    Ok(attributes.returned)
}
