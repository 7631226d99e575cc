//! The one unsafe corner: what a child does between fork and exec, and system calls that nix lacks.

pub(crate) mod bpf;

use std::fs::File;
use std::io::{self, Write};
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use nix::sched::{CloneFlags, setns};

/// The first file descriptor a program started by socket activation finds, as
/// `sd_listen_fds(3)` has it.
const LISTEN_FDS_START: i32 = 3;

/// What a child becomes before it runs its program. Every file is opened in the parent, because
/// the child must not allocate.
#[derive(Debug, Default)]
pub(crate) struct Entry {
    /// The network namespace to enter.
    pub(crate) netns: Option<File>,
    /// The `cgroup.procs` files to join.
    pub(crate) cgroups: Vec<File>,
    /// Whether the child leads a session of its own, out of reach of the terminal's signals.
    pub(crate) new_session: bool,
    /// A listening socket that becomes descriptor 3.
    pub(crate) listener: Option<OwnedFd>,
}

/// Makes `command` do what `entry` says before it runs its program.
pub(crate) fn enter(command: &mut Command, mut entry: Entry) {
    let before_exec = move || -> io::Result<()> {
        if entry.new_session {
            nix::unistd::setsid()?;
        }
        for procs in &mut entry.cgroups {
            procs.write_all(b"0")?;
        }
        if let Some(netns) = &entry.netns {
            setns(netns, CloneFlags::CLONE_NEWNET)?;
        }
        if let Some(listener) = &entry.listener {
            pass_as_first(listener)?;
        }
        Ok(())
    };
    // SAFETY: the closure runs in the forked child and makes only system calls (setsid, write,
    // setns, dup2, fcntl), all of which are async-signal-safe; it takes no lock and does not
    // allocate, since every file was opened by the parent.
    unsafe {
        command.pre_exec(before_exec);
    }
}

/// Puts a copy of `listener` at descriptor 3, open across exec.
fn pass_as_first(listener: &OwnedFd) -> io::Result<()> {
    let raw = listener.as_raw_fd();
    // SAFETY: dup2 and fcntl on a descriptor this process owns; whatever was at descriptor 3 is
    // close-on-exec and not used by the child again.
    let outcome = unsafe {
        if raw == LISTEN_FDS_START {
            libc::fcntl(raw, libc::F_SETFD, 0)
        } else {
            libc::dup2(raw, LISTEN_FDS_START)
        }
    };
    if outcome < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Keeps a socket's packets whole: one that does not fit is refused with `EMSGSIZE`, or by who cannot send it on.
///
/// # Errors
/// The kernel refuses the option.
pub fn forbid_fragments(socket: &UdpSocket) -> io::Result<()> {
    let (level, option, value) = match socket.local_addr()? {
        SocketAddr::V4(_) => (
            libc::IPPROTO_IP,
            libc::IP_MTU_DISCOVER,
            libc::IP_PMTUDISC_DO,
        ),
        SocketAddr::V6(_) => (
            libc::IPPROTO_IPV6,
            libc::IPV6_MTU_DISCOVER,
            libc::IPV6_PMTUDISC_DO,
        ),
    };
    // SAFETY: the kernel reads the number, which lives as long as the call.
    let set = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            level,
            option,
            (&raw const value).cast(),
            size_of_val(&value) as libc::socklen_t,
        )
    };
    if set == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}

/// Opens the tun device `name` of this thread's network namespace. Each read or write is one IP packet.
pub(crate) fn open_tun(name: &str) -> io::Result<File> {
    let file = File::options()
        .read(true)
        .write(true)
        .open("/dev/net/tun")?;
    // SAFETY: the struct holds only numbers and a raw pointer, for which zeros are valid.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    let letters = name.bytes().take(libc::IFNAMSIZ - 1);
    for (slot, letter) in request.ifr_name.iter_mut().zip(letters) {
        *slot = libc::c_char::from_ne_bytes([letter]);
    }
    request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as libc::c_short;
    // SAFETY: the kernel reads and writes the request, which lives as long as the call.
    let done = unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, &raw mut request) };
    if done == 0 {
        Ok(file)
    } else {
        Err(io::Error::last_os_error())
    }
}

/// Loads a module into the kernel, compressed as distributions ship it or not.
///
/// # Errors
/// The kernel refuses it: with `ENOENT` if it needs another one first.
pub fn load_module(path: &Path) -> io::Result<()> {
    /// `MODULE_INIT_COMPRESSED_FILE` of linux/module.h.
    const COMPRESSED: libc::c_int = 4;
    let file = File::open(path)?;
    let is_compressed = path.extension().is_some_and(|extension| extension != "ko");
    let flags = if is_compressed { COMPRESSED } else { 0 };
    // SAFETY: the parameters are a string without a character, which lives as long as the program.
    let loaded = unsafe {
        libc::syscall(
            libc::SYS_finit_module,
            file.as_raw_fd(),
            c"".as_ptr(),
            flags,
        )
    };
    if loaded == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}

/// Takes a write lease on a file, as its owner can (fcntl(2)). Other opens wait until the result is dropped.
///
/// # Errors
/// The file stays open elsewhere, or its file system has no leases.
pub fn hold_lease(path: &Path) -> io::Result<File> {
    const F_SETSIG: i32 = 10;
    let file = File::open(path)?;
    let set = |command: i32, value: i32| {
        // SAFETY: the descriptor is open, and both commands take an integer.
        nix::errno::Errno::result(unsafe { libc::fcntl(file.as_raw_fd(), command, value) })
    };
    // Each other open signals the holder. SIGIO would end it, and SIGURG is ignored.
    set(F_SETSIG, libc::SIGURG)?;
    // Another thread's child has a copy of each descriptor between its fork and its exec.
    let began = Instant::now();
    loop {
        match set(libc::F_SETLEASE, libc::F_WRLCK) {
            Ok(_) => return Ok(file),
            Err(nix::errno::Errno::EAGAIN) if began.elapsed().as_secs() < 10 => {
                std::thread::yield_now()
            }
            Err(error) => return Err(error.into()),
        }
    }
}
