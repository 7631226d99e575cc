//! System calls that aya lacks, or lacks for some link types: creating, updating and reopening
//! links of any type, batched map access, and clocks.

#![allow(
    unsafe_code,
    reason = "bpf(2) takes pointers; this module is where they are made"
)]

mod array;
mod clock;
mod ethtool;
mod hash_map;
mod injector;
pub(crate) mod memory;
mod program;
mod window;

use std::ffi::CString;
use std::io;
use std::mem;
use std::net::{Ipv4Addr, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

use rtnetlink::sys::Socket;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

pub(crate) use array::{read_array, read_per_cpu, write_array};
pub(crate) use clock::{coarse_now, coarse_resolution, load_jiffies_program, run_jiffies_program};
pub(crate) use ethtool::{keep_vlan_tags, turn_features_off};
pub(crate) use hash_map::{add, look_up, read_hash, remove};
pub(crate) use injector::Injector;
pub(crate) use window::Window;

/// `BPF_CGROUP_INET4_CONNECT` of linux/bpf.h.
pub(crate) const CGROUP_INET4_CONNECT: u32 = 10;
/// `BPF_CGROUP_INET6_CONNECT`.
pub(crate) const CGROUP_INET6_CONNECT: u32 = 11;
/// `BPF_CGROUP_UDP4_SENDMSG`.
pub(crate) const CGROUP_UDP4_SENDMSG: u32 = 14;
/// `BPF_CGROUP_UDP6_SENDMSG`.
pub(crate) const CGROUP_UDP6_SENDMSG: u32 = 15;
/// `BPF_CGROUP_UDP4_RECVMSG`.
pub(crate) const CGROUP_UDP4_RECVMSG: u32 = 19;
/// `BPF_CGROUP_UDP6_RECVMSG`.
pub(crate) const CGROUP_UDP6_RECVMSG: u32 = 20;
/// `BPF_CGROUP_INET4_GETPEERNAME`.
pub(crate) const CGROUP_INET4_GETPEERNAME: u32 = 29;
/// `BPF_CGROUP_INET6_GETPEERNAME`.
pub(crate) const CGROUP_INET6_GETPEERNAME: u32 = 30;
/// `BPF_XDP`.
pub(crate) const XDP: u32 = 37;
/// `BPF_TCX_INGRESS`.
pub(crate) const TCX_INGRESS: u32 = 46;
/// `BPF_TCX_EGRESS`.
pub(crate) const TCX_EGRESS: u32 = 47;

/// `XDP_FLAGS_DRV_MODE` of linux/if_link.h.
pub(crate) const XDP_DRIVER: u32 = 1 << 2;

const OBJ_PIN: libc::c_long = 6;
const OBJ_GET: libc::c_long = 7;
const PROG_GET_FD_BY_ID: libc::c_long = 13;
const OBJ_GET_INFO_BY_FD: libc::c_long = 15;
const PROG_QUERY: libc::c_long = 16;
const MAP_LOOKUP_BATCH: libc::c_long = 24;
const LINK_CREATE: libc::c_long = 28;
const LINK_UPDATE: libc::c_long = 29;
const LINK_DETACH: libc::c_long = 34;

/// The cookie of a socket's network namespace, unique until reboot.
pub(crate) fn netns_cookie(socket: BorrowedFd<'_>) -> io::Result<u64> {
    let mut cookie = 0_u64;
    let mut length = mem::size_of::<u64>() as libc::socklen_t;
    // SAFETY: the kernel writes at most `length` bytes to `cookie`; both outlive the call.
    let asked = unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_NETNS_COOKIE,
            (&raw mut cookie).cast(),
            &raw mut length,
        )
    };
    if asked == 0 {
        Ok(cookie)
    } else {
        Err(io::Error::last_os_error())
    }
}

/// The cookie of the calling thread's network namespace.
pub(crate) fn own_netns_cookie() -> io::Result<u64> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    netns_cookie(socket.as_fd())
}

/// Registers a non-blocking netlink socket with the runtime.
pub(crate) fn register(socket: Socket) -> io::Result<AsyncFd<Socket>> {
    // SAFETY: the `AsyncFd` owns the socket, and no caller replaces it.
    Ok(unsafe { AsyncFd::register(socket) }?)
}

/// Registers any other non-blocking socket with the runtime.
///
/// # Errors
/// The runtime refuses it.
pub fn register_socket(socket: socket2::Socket) -> io::Result<AsyncFd<socket2::Socket>> {
    // SAFETY: as in `register`.
    Ok(unsafe { AsyncFd::register(socket) }?)
}

/// Registers the descriptor of a ring buffer with the runtime.
pub(crate) fn register_readable(descriptor: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: as in `register`.
    Ok(unsafe { AsyncFd::register_with_interest(descriptor, Interest::READABLE) }?)
}

/// Where a link attaches its program.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Target<'a> {
    /// A network interface, by index.
    Interface(u32),
    /// A cgroup directory.
    Cgroup(BorrowedFd<'a>),
}

impl Target<'_> {
    fn number(self) -> u32 {
        match self {
            Self::Interface(ifindex) => ifindex,
            // A descriptor is never negative.
            Self::Cgroup(fd) => fd.as_raw_fd() as u32,
        }
    }
}

/// Attaches a program. The link lives as long as the descriptor or a pin of it.
pub(crate) fn link_create(
    program: BorrowedFd<'_>,
    target: Target<'_>,
    attach_type: u32,
    flags: u32,
) -> io::Result<OwnedFd> {
    #[repr(C)]
    struct Attributes {
        program: u32,
        target: u32,
        attach_type: u32,
        flags: u32,
        // Sized for TCX, the largest variant used here: relative_fd, padding, expected_revision.
        options: [u64; 2],
    }
    let attributes = Attributes {
        program: program.as_raw_fd() as u32,
        target: target.number(),
        attach_type,
        flags,
        options: [0; 2],
    };
    // SAFETY: the layout is `bpf_attr.link_create`, without pointers.
    let fd = unsafe { bpf(LINK_CREATE, &attributes) }?;
    // SAFETY: the descriptor is new and has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd as RawFd) })
}

/// Replaces a link's program atomically.
pub(crate) fn link_update(link: BorrowedFd<'_>, program: BorrowedFd<'_>) -> io::Result<()> {
    #[repr(C)]
    struct Attributes {
        link: u32,
        program: u32,
        flags: u32,
        old_program: u32,
    }
    let attributes = Attributes {
        link: link.as_raw_fd() as u32,
        program: program.as_raw_fd() as u32,
        flags: 0,
        old_program: 0,
    };
    // SAFETY: the layout is `bpf_attr.link_update`, without pointers.
    unsafe { bpf(LINK_UPDATE, &attributes) }.map(drop)
}

/// Detaches a link's program at once, even if other references to the link remain.
pub(crate) fn link_detach(link: BorrowedFd<'_>) -> io::Result<()> {
    let attributes = link.as_raw_fd() as u32;
    // SAFETY: the layout is `bpf_attr.link_detach`, without pointers.
    unsafe { bpf(LINK_DETACH, &attributes) }.map(drop)
}

/// The ids of the programs attached at a hook.
pub(crate) fn attached(target: Target<'_>, attach_type: u32) -> io::Result<Vec<u32>> {
    /// The kernel's limit on programs per hook.
    const PROGRAMS_MAX: usize = 64;
    #[repr(C)]
    struct Attributes {
        target: u32,
        attach_type: u32,
        query_flags: u32,
        attach_flags: u32,
        ids: u64,
        count: u32,
        padding: u32,
        // prog_attach_flags, link_ids, link_attach_flags, revision: not asked for.
        rest: [u64; 4],
    }
    let mut ids = vec![0_u32; PROGRAMS_MAX];
    let mut attributes = Attributes {
        target: target.number(),
        attach_type,
        query_flags: 0,
        attach_flags: 0,
        ids: ids.as_mut_ptr() as u64,
        count: PROGRAMS_MAX as u32,
        padding: 0,
        rest: [0; 4],
    };
    // SAFETY: the layout is `bpf_attr.query`; `ids` has space for `count` elements and outlives the
    // call, and the kernel writes the count back into the attributes.
    unsafe { bpf_mut(PROG_QUERY, &mut attributes) }?;
    ids.truncate(attributes.count as usize);
    Ok(ids)
}

/// Queries an object's info. `T` is a prefix of the kernel's info struct for that object type.
///
/// # Safety
/// `T` must contain only integers, because the kernel overwrites all of it.
unsafe fn info<T: Default>(object: BorrowedFd<'_>) -> io::Result<T> {
    #[repr(C)]
    struct Attributes {
        object: u32,
        length: u32,
        info: u64,
    }
    let mut found = T::default();
    let mut attributes = Attributes {
        object: object.as_raw_fd() as u32,
        length: mem::size_of::<T>() as u32,
        info: (&raw mut found) as u64,
    };
    // SAFETY: the layout is `bpf_attr.info`; the kernel writes `length` bytes to `found`, which
    // outlives the call.
    unsafe { bpf_mut(OBJ_GET_INFO_BY_FD, &mut attributes) }?;
    Ok(found)
}

/// A program's tag: a hash of its instructions that ignores map references.
pub(crate) fn program_tag(program: BorrowedFd<'_>) -> io::Result<[u8; 8]> {
    /// The first fields of `struct bpf_prog_info`.
    #[repr(C)]
    #[derive(Default)]
    struct Info {
        kind: u32,
        id: u32,
        tag: [u8; 8],
    }
    // SAFETY: integers only.
    Ok(unsafe { info::<Info>(program) }?.tag)
}

/// The first fields of `struct bpf_link_info`.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LinkInfo {
    kind: u32,
    /// The link's id.
    pub(crate) id: u32,
    /// The id of the program it has attached.
    pub(crate) program: u32,
}

/// Queries the ids of a link and its program.
pub(crate) fn link_info(link: BorrowedFd<'_>) -> io::Result<LinkInfo> {
    // SAFETY: integers only.
    unsafe { info(link) }
}

/// The program with this id.
pub(crate) fn program(id: u32) -> io::Result<OwnedFd> {
    #[repr(C)]
    struct Attributes {
        id: u32,
        next: u32,
        flags: u32,
    }
    let attributes = Attributes {
        id,
        next: 0,
        flags: 0,
    };
    // SAFETY: the layout is `bpf_attr` for BPF_*_GET_FD_BY_ID, without pointers.
    let fd = unsafe { bpf(PROG_GET_FD_BY_ID, &attributes) }?;
    // SAFETY: the descriptor is new and has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd as RawFd) })
}

#[repr(C)]
struct Pin {
    path: u64,
    fd: u32,
    flags: u32,
}

/// Pins an object at a path of a bpffs.
pub(crate) fn pin(object: BorrowedFd<'_>, path: &Path) -> io::Result<()> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let attributes = Pin {
        path: path.as_ptr() as u64,
        fd: object.as_raw_fd() as u32,
        flags: 0,
    };
    // SAFETY: the layout is `bpf_attr` for BPF_OBJ_*; the path outlives the call.
    unsafe { bpf(OBJ_PIN, &attributes) }.map(drop)
}

/// Opens a pinned object. Returns `None` if the pin does not exist.
pub(crate) fn pinned(path: &Path) -> io::Result<Option<OwnedFd>> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let attributes = Pin {
        path: path.as_ptr() as u64,
        fd: 0,
        flags: 0,
    };
    // SAFETY: as in `pin`.
    match unsafe { bpf(OBJ_GET, &attributes) } {
        // SAFETY: the descriptor is new and has no other owner.
        Ok(fd) => Ok(Some(unsafe { OwnedFd::from_raw_fd(fd as RawFd) })),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

#[repr(C)]
struct Batch {
    in_batch: u64,
    out_batch: u64,
    keys: u64,
    values: u64,
    count: u32,
    map: u32,
    element_flags: u64,
    flags: u64,
}

/// Waits until every program that runs now has ended, on all CPUs.
pub(crate) fn wait_for_programs() {
    /// The fallback delay if the kernel refuses the call. Programs run for only microseconds.
    const LONG_ENOUGH: Duration = Duration::from_millis(20);
    // Programs run inside RCU read sections, and this command waits for a grace period
    // (kernel/sched/membarrier.c: `synchronize_rcu`). Kernels with `nohz_full` refuse it.
    // SAFETY: the command takes no pointer.
    let result = unsafe { libc::syscall(libc::SYS_membarrier, libc::MEMBARRIER_CMD_GLOBAL, 0, 0) };
    if result < 0 {
        std::thread::sleep(LONG_ENOUGH);
    }
}

/// # Safety
/// `attributes` has the layout of `command`'s member of `bpf_attr`, and its pointers are valid.
unsafe fn bpf<T>(command: libc::c_long, attributes: &T) -> io::Result<libc::c_long> {
    // SAFETY: the caller's promise; the kernel does not write through the pointer.
    unsafe {
        call(
            command,
            (&raw const *attributes).cast(),
            mem::size_of::<T>(),
        )
    }
}

/// # Safety
/// As [`bpf`]; the kernel writes results back into `attributes`.
unsafe fn bpf_mut<T>(command: libc::c_long, attributes: &mut T) -> io::Result<libc::c_long> {
    // SAFETY: the caller's promise.
    unsafe {
        call(
            command,
            (&raw mut *attributes).cast_const().cast(),
            mem::size_of::<T>(),
        )
    }
}

/// # Safety
/// As [`bpf`].
unsafe fn call(
    command: libc::c_long,
    attributes: *const libc::c_void,
    size: usize,
) -> io::Result<libc::c_long> {
    // SAFETY: the caller's promise.
    let result = unsafe { libc::syscall(libc::SYS_bpf, command, attributes, size) };
    if result < 0 {
        Err(io::Error::last_os_error())
    } else {
        Ok(result)
    }
}
