//! From a list of allowed system calls to the program that the kernel runs at each call (seccomp(2)).
//!
//! Any other call fails with `ENOSYS`, as on a kernel that lacks it. A newer C library that tries a new call therefore
//! falls back to the old one. The kernel remembers the calls that are allowed whatever their arguments, and runs no
//! program for them.

use libc::sock_filter;

use crate::calls::{amd64_number, arm64_number};

/// Offsets in `seccomp_data` (linux/seccomp.h). An argument has 64 bits, the lower ones first.
const NUMBER: u32 = 0;
const ARCHITECTURE: u32 = 4;
const ARGUMENTS: u32 = 16;
/// linux/audit.h.
const ARCH_X86_64: u32 = 0xc000_003e;
const ARCH_AARCH64: u32 = 0xc000_00b7;

const LOAD: u16 = 0x20;
const AND: u16 = 0x54;
const IF_EQUAL: u16 = 0x15;
const RETURN: u16 = 0x06;
const REFUSE: u32 = libc::SECCOMP_RET_ERRNO | libc::ENOSYS.cast_unsigned();

/// Allows a call if all conditions on its arguments hold.
pub(crate) struct Rule {
    name: &'static str,
    arguments: Vec<Argument>,
}

/// A condition on an argument of which the kernel reads only the lower 32 bits.
#[derive(Clone, Copy)]
pub(crate) struct Argument {
    index: u32,
    mask: u32,
    value: u32,
}

impl Rule {
    pub(crate) fn new(name: &'static str, arguments: &[Argument]) -> Self {
        let arguments = arguments.to_vec();
        Self { name, arguments }
    }
}

impl Argument {
    pub(crate) fn equal(index: u32, value: i32) -> Self {
        Self::masked(index, u32::MAX, value)
    }

    pub(crate) fn masked(index: u32, mask: u32, value: i32) -> Self {
        let value = value.cast_unsigned();
        Self { index, mask, value }
    }
}

/// The program for this machine's architecture.
pub(crate) fn compile(rules: &[Rule]) -> Vec<sock_filter> {
    let (architecture, number_of): (u32, fn(&str) -> Option<u32>) = if cfg!(target_arch = "aarch64")
    {
        (ARCH_AARCH64, arm64_number)
    } else {
        (ARCH_X86_64, amd64_number)
    };
    let mut program = vec![
        plain(LOAD, ARCHITECTURE),
        sock_filter {
            jt: 1,
            ..plain(IF_EQUAL, architecture)
        },
        plain(RETURN, REFUSE),
    ];
    for rule in rules {
        let Some(number) = number_of(rule.name) else {
            continue;
        };
        // Each comparison that fails leads past the rule's verdict.
        let mut left = 3 * rule.arguments.len() as u8 + 1;
        program.extend([plain(LOAD, NUMBER), unless_equal(number, left)]);
        for argument in &rule.arguments {
            left -= 3;
            program.extend([
                plain(LOAD, ARGUMENTS + 8 * argument.index),
                plain(AND, argument.mask),
                unless_equal(argument.value, left),
            ]);
        }
        program.push(plain(RETURN, libc::SECCOMP_RET_ALLOW));
    }
    program.push(plain(RETURN, REFUSE));
    program
}

fn plain(code: u16, k: u32) -> sock_filter {
    let (jt, jf) = (0, 0);
    sock_filter { code, jt, jf, k }
}

fn unless_equal(value: u32, skipped: u8) -> sock_filter {
    sock_filter {
        jf: skipped,
        ..plain(IF_EQUAL, value)
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, net::UdpSocket, process::Command, thread};

    use nix::{
        errno::Errno,
        sched::{CloneFlags, unshare},
        sys::{
            prctl,
            signal::{Signal, kill},
            socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket},
        },
        unistd::getpid,
    };

    use super::*;
    use crate::{Calls, install_filter};

    /// A filter binds only the thread that installs it, and that thread's children.
    fn under(calls: &'static [Calls], check: fn()) {
        let filtered = thread::spawn(move || {
            prctl::set_no_new_privs().unwrap();
            install_filter(&compile(&Calls::rules(calls))).unwrap();
            check();
        });
        filtered.join().unwrap();
    }

    fn is_refused(family: AddressFamily, kind: SockType, protocol: Option<SockProtocol>) -> bool {
        socket(family, kind, SockFlag::SOCK_CLOEXEC, protocol).err() == Some(Errno::ENOSYS)
    }

    #[test]
    fn files_and_threads_work_and_other_calls_return_an_error() {
        under(&[], || {
            let folder = tempfile::tempdir().unwrap();
            fs::write(folder.path().join("file"), "text").unwrap();
            assert!(std::os::unix::fs::symlink("file", folder.path().join("link")).is_err());
            assert_eq!(thread::spawn(|| 7).join().unwrap(), 7);
            assert_eq!(kill(getpid(), None), Ok(()));
            assert_eq!(kill(getpid(), Signal::SIGCONT), Err(Errno::ENOSYS));
            assert_eq!(unshare(CloneFlags::CLONE_FS), Err(Errno::ENOSYS));
            assert!(is_refused(AddressFamily::Inet, SockType::Stream, None));
            assert!(!Command::new("true").status().is_ok_and(|end| end.success()));
        });
    }

    #[test]
    fn sockets_are_allowed_by_family_type_and_protocol() {
        under(&[Calls::Network, Calls::NeighbourDiscovery], || {
            let datagrams = UdpSocket::bind("127.0.0.1:0").unwrap();
            datagrams.set_nonblocking(true).unwrap();
            let (icmp, tcp) = (Some(SockProtocol::IcmpV6), Some(SockProtocol::Tcp));
            assert!(!is_refused(AddressFamily::Inet6, SockType::Raw, icmp));
            assert!(is_refused(AddressFamily::Inet6, SockType::Raw, tcp));
            assert!(is_refused(AddressFamily::Inet, SockType::Raw, icmp));
            assert!(is_refused(AddressFamily::Packet, SockType::Raw, None));
        });
    }

    #[test]
    fn programs_run_where_they_are_allowed() {
        under(&[Calls::Network, Calls::Programs], || {
            let output = Command::new("sh").args(["-c", "echo a | cat"]).output();
            assert_eq!(output.unwrap().stdout, b"a\n");
        });
    }
}
