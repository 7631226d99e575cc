//! The system calls that each job needs.

use libc::{
    AF_INET, AF_INET6, AF_NETLINK, AF_UNIX, IPPROTO_ICMPV6, IPPROTO_TCP, IPPROTO_UDP,
    NETLINK_ROUTE, SOCK_DGRAM, SOCK_RAW, SOCK_STREAM,
};

use crate::filter::{Argument, Rule};

/// Memory, threads, time, signal handlers, and the files that the user may open. An architecture lacks some of these.
/// `clone3` is absent, because a filter cannot read its flags. The C library then uses `clone`.
const COMMON: &str = "\
    access brk chdir chmod clock_getres clock_gettime clock_nanosleep close close_range copy_file_range creat dup dup2 \
    dup3 epoll_create epoll_create1 epoll_ctl epoll_pwait epoll_pwait2 epoll_wait eventfd eventfd2 exit exit_group \
    faccessat faccessat2 fadvise64 fallocate fchdir fchmod fchmodat fchmodat2 fcntl fdatasync flock fstat fstatfs fsync \
    ftruncate futex futex_waitv get_robust_list getcpu getcwd getdents getdents64 getegid geteuid getgid getgroups \
    getpgid getpgrp getpid getppid getpriority getrandom getresgid getresuid getrlimit getrusage getsid gettid \
    gettimeofday getuid inotify_add_watch inotify_init inotify_init1 inotify_rm_watch lseek lstat madvise \
    membarrier mincore mkdir mkdirat mmap mprotect mremap msync munmap nanosleep newfstatat open openat openat2 pause \
    pipe pipe2 poll ppoll prctl pread64 preadv preadv2 prlimit64 pselect6 pwrite64 pwritev pwritev2 read readahead \
    readlink readlinkat readv rename renameat renameat2 restart_syscall rmdir rseq rt_sigaction rt_sigpending \
    rt_sigprocmask rt_sigreturn rt_sigsuspend rt_sigtimedwait sched_get_priority_max sched_get_priority_min \
    sched_getaffinity sched_getparam sched_getscheduler sched_yield select sendfile set_robust_list set_tid_address \
    setpriority setrlimit sigaltstack splice stat statfs statx sync_file_range syncfs sysinfo tgkill \
    time timerfd_create timerfd_gettime timerfd_settime times tkill truncate umask uname unlink unlinkat uretprobe \
    utimensat write writev";
const NETWORK: &str = "\
    accept accept4 bind connect getpeername getsockname getsockopt listen recvfrom recvmmsg recvmsg sendmmsg sendmsg \
    sendto setsockopt shutdown";
/// Root's processes use files in folders that a confined process can write to, and must not be led elsewhere.
const LINKS: &str = "link linkat symlink symlinkat";
const OWNERS: &str = "chown fchown fchownat fsetxattr lchown lsetxattr mknod mknodat setxattr";
const PROGRAMS: &str = "\
    alarm arch_prctl capget execve execveat fgetxattr fork getitimer getxattr ioctl kill lgetxattr memfd_create mlock \
    munlock pidfd_open pidfd_send_signal setitimer setpgid setresgid setresuid setsid timer_create timer_delete \
    timer_settime vfork wait4 waitid";

/// The flags of `clone` that make namespaces. A new user namespace would bring capabilities back.
const NAMESPACES: i32 = libc::CLONE_NEWCGROUP
    | libc::CLONE_NEWIPC
    | libc::CLONE_NEWNET
    | libc::CLONE_NEWNS
    | libc::CLONE_NEWPID
    | libc::CLONE_NEWUSER
    | libc::CLONE_NEWUTS;
/// The bits of a socket's type that are no flags.
const SOCKET_TYPE: u32 = 0xf;
/// `FIONBIO`, `FIONREAD`, `FIOCLEX`, `TCGETS` and `TIOCGWINSZ`. Their types differ between C libraries.
const FILE_REQUESTS: [i32; 5] = [0x5421, 0x541b, 0x5451, 0x5401, 0x5413];
/// `SIOCOUTQ`, `SIOCOUTQNSD`, `SIOCGIFNAME` and `SIOCGIFINDEX`.
const SOCKET_REQUESTS: [i32; 4] = [0x5411, 0x894b, 0x8910, 0x8933];
/// Of `bpf`: look up, update, delete, the next key, and a descriptor's description (linux/bpf.h).
const MAP_COMMANDS: [i32; 5] = [1, 2, 3, 4, 15];

/// System calls beyond those that every process needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Calls {
    /// TCP, UDP and Unix sockets, and the netlink by which the C library learns the machine's addresses.
    Network,
    /// Raw sockets for ICMPv6, and no others.
    NeighbourDiscovery,
    /// The entries of eBPF maps whose descriptors the process has.
    MapEntries,
    /// Entering network namespaces, and no others.
    NetworkNamespaces,
    /// Files' owners and attributes, links, and special files.
    Owners,
    /// Starting other programs, which inherit the filter.
    Programs,
}

impl Calls {
    /// The rules of all processes, and those of `more`.
    pub(crate) fn rules(more: &[Self]) -> Vec<Rule> {
        let mut rules = plain(COMMON);
        let flags = Argument::masked(0, NAMESPACES.cast_unsigned(), 0);
        rules.push(Rule::new("clone", &[flags]));
        // The signal 0 only asks whether a process exists.
        rules.extend(one_of("kill", 1, &[0]));
        rules.extend(one_of("ioctl", 1, &FILE_REQUESTS));
        rules.extend(more.iter().flat_map(|calls| calls.own_rules()));
        rules
    }

    fn own_rules(self) -> Vec<Rule> {
        match self {
            Self::Network => network(),
            Self::NeighbourDiscovery => vec![socket(AF_INET6, SOCK_RAW, IPPROTO_ICMPV6)],
            Self::MapEntries => one_of("bpf", 0, &MAP_COMMANDS),
            Self::NetworkNamespaces => one_of("setns", 1, &[libc::CLONE_NEWNET]),
            Self::Owners => [OWNERS, LINKS].into_iter().flat_map(plain).collect(),
            Self::Programs => [PROGRAMS, LINKS].into_iter().flat_map(plain).collect(),
        }
    }
}

/// The number of a system call on arm64, by the kernel's name for it.
pub fn arm64_number(name: &str) -> Option<u32> {
    // The crate has its own name for this call, which every `stat` makes.
    let name = if name == "newfstatat" {
        "fstatat"
    } else {
        name
    };
    let call = name.parse::<syscalls::aarch64::Sysno>().ok()?;
    Some(call as u32)
}

pub(crate) fn amd64_number(name: &str) -> Option<u32> {
    let call = name.parse::<syscalls::x86_64::Sysno>().ok()?;
    Some(call as u32)
}

fn network() -> Vec<Rule> {
    let mut rules = plain(NETWORK);
    rules.extend(one_of("ioctl", 1, &SOCKET_REQUESTS));
    rules.extend(one_of("socket", 0, &[AF_UNIX]));
    rules.extend(one_of("socketpair", 0, &[AF_UNIX]));
    rules.extend([SOCK_RAW, SOCK_DGRAM].map(|kind| socket(AF_NETLINK, kind, NETLINK_ROUTE)));
    for family in [AF_INET, AF_INET6] {
        for (kind, protocol) in [(SOCK_STREAM, IPPROTO_TCP), (SOCK_DGRAM, IPPROTO_UDP)] {
            rules.extend([socket(family, kind, 0), socket(family, kind, protocol)]);
        }
    }
    rules
}

fn plain(names: &'static str) -> Vec<Rule> {
    let names = names.split_whitespace();
    names.map(|name| Rule::new(name, &[])).collect()
}

fn one_of(name: &'static str, index: u32, values: &[i32]) -> Vec<Rule> {
    let rule = |value: &i32| Rule::new(name, &[Argument::equal(index, *value)]);
    values.iter().map(rule).collect()
}

fn socket(family: i32, kind: i32, protocol: i32) -> Rule {
    let arguments = [
        Argument::equal(0, family),
        Argument::masked(1, SOCKET_TYPE, kind),
        Argument::equal(2, protocol),
    ];
    Rule::new("socket", &arguments)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// arm64 has only the newer call for each of these.
    const ONLY_ON_AMD64: &str = "\
        access alarm arch_prctl chmod chown creat dup2 epoll_create epoll_wait eventfd fork getdents getpgrp \
        inotify_init lchown link lstat mkdir mknod open pause pipe poll readlink rename rmdir select stat symlink time \
        unlink uretprobe vfork";

    #[test]
    fn every_name_has_a_number_on_both_architectures() {
        for name in [COMMON, NETWORK, LINKS, OWNERS, PROGRAMS]
            .join(" ")
            .split(' ')
        {
            assert!(amd64_number(name).is_some(), "{name}");
            let is_old = ONLY_ON_AMD64.split(' ').any(|old| old == name);
            assert_eq!(arm64_number(name).is_none(), is_old, "{name}");
        }
    }
}
