//! The process that makes sockets in other network namespaces. Entering one takes `CAP_SYS_ADMIN`, which the log shipper
//! must not have, because it reads tenants' files and receivers' replies.
//!
//! A request is one byte for the kind of socket, and one that carries the namespace's descriptor. The response is a byte
//! that carries the socket, and an error's number in four bytes, which is 0 with a socket.

use std::{
    fs::File,
    io::{self, Read, Write},
    os::{
        fd::{AsFd, OwnedFd},
        unix::{net::UnixStream, process::CommandExt},
    },
    process::{Command, Stdio},
    sync::{Mutex, PoisonError},
};

use fairlead_privileges::{Calls, Capability, Identity, give_up};
use fairlead_supervisor::descriptors;
use nix::{
    errno::Errno,
    sched::{CloneFlags, setns},
    sys::{
        prctl,
        socket::{AddressFamily, SockFlag, SockType, socket},
    },
};

/// The first argument of a shipper's program that is to be this process. The second is the user to become.
pub const HELPER_ARGUMENT: &str = "sockets";

/// The shipper's end of the connection to its helper.
static HELPER: Mutex<Option<UnixStream>> = Mutex::new(None);

/// A kind of socket.
#[derive(Clone, Copy)]
pub(super) struct Kind {
    pub(super) is_ipv6: bool,
    pub(super) is_tcp: bool,
}

impl Kind {
    /// A socket of this thread's namespace, which does not block.
    pub(super) fn open(self) -> nix::Result<OwnedFd> {
        let family = [AddressFamily::Inet, AddressFamily::Inet6][usize::from(self.is_ipv6)];
        let kind = [SockType::Datagram, SockType::Stream][usize::from(self.is_tcp)];
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        socket(family, kind, flags, None)
    }

    fn to_byte(self) -> u8 {
        u8::from(self.is_ipv6) | (u8::from(self.is_tcp) << 1)
    }

    fn from_byte(byte: u8) -> Self {
        let (is_ipv6, is_tcp) = (byte & 1 != 0, byte & 2 != 0);
        Self { is_ipv6, is_tcp }
    }
}

/// Starts the helper, which ends with this process. Must be called before the shipper gives up root.
pub(crate) fn start(user: u32) -> io::Result<()> {
    let (own, helpers) = UnixStream::pair()?;
    let mut command = Command::new("/proc/self/exe");
    command.arg0("fairlead-follower");
    command.arg(HELPER_ARGUMENT).arg(user.to_string());
    command.stdin(OwnedFd::from(helpers)).stdout(Stdio::null());
    command.spawn()?;
    *HELPER.lock().unwrap_or_else(PoisonError::into_inner) = Some(own);
    Ok(())
}

/// Runs the helper until its shipper ends.
///
/// # Errors
/// It cannot give up root, or was not started by a shipper.
pub fn run_helper(user: u32) -> io::Result<()> {
    prctl::set_name(c"follower-socket")?;
    let follower = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let calls = [Calls::Network, Calls::NetworkNamespaces];
    give_up(Identity::User(user), &[Capability::CAP_SYS_ADMIN], &calls)?;
    serve(&follower)
}

/// A new socket of `namespace`. If the helper is gone, this ends the process, and the agent starts both again.
pub(super) fn socket_in(namespace: &File, kind: Kind) -> io::Result<OwnedFd> {
    let mut helper = HELPER.lock().unwrap_or_else(PoisonError::into_inner);
    #[cfg(test)]
    helper.get_or_insert_with(|| {
        let (own, helpers) = UnixStream::pair().unwrap();
        std::thread::spawn(move || serve(&helpers));
        own
    });
    let helper = helper.as_mut().ok_or(io::ErrorKind::NotConnected)?;
    ask(helper, namespace, kind).unwrap_or_else(|error| {
        tracing::error!(%error, "the log shipper's helper for sockets is gone");
        std::process::exit(1)
    })
}

/// The outer error is the connection's.
fn ask(helper: &mut UnixStream, namespace: &File, kind: Kind) -> io::Result<io::Result<OwnedFd>> {
    helper.write_all(&[kind.to_byte()])?;
    descriptors::send(helper, Some(namespace.as_fd()))?;
    let (made, mut number) = (descriptors::receive(helper)?.pop(), [0; 4]);
    helper.read_exact(&mut number)?;
    Ok(made.ok_or_else(|| io::Error::from_raw_os_error(i32::from_be_bytes(number))))
}

fn serve(mut follower: &UnixStream) -> io::Result<()> {
    let (home, mut kind) = (File::open("/proc/thread-self/ns/net")?, [0]);
    while follower.read(&mut kind)? == 1 {
        let namespace = descriptors::receive(follower)?.pop().ok_or(Errno::EBADF);
        let made = namespace
            .and_then(|namespace| setns(namespace, CloneFlags::CLONE_NEWNET))
            .and_then(|()| Kind::from_byte(kind[0]).open());
        // A namespace lasts as long as a process is in it.
        let _never_left = setns(&home, CloneFlags::CLONE_NEWNET);
        descriptors::send(follower, made.as_ref().ok().map(AsFd::as_fd))?;
        follower.write_all(&made.err().map_or(0, |error| error as i32).to_be_bytes())?;
    }
    Ok(())
}
