//! Passes the sessions to a successor, so that the routers do not notice an upgrade.
//!
//! The predecessor answers a connection with a [`Saved`] after its length in four bytes, and then with one byte for each
//! session, which carries the socket. The successor confirms with a byte, and the predecessor ends. An upgrade depends
//! on this, so none of it may change.

use std::{
    io::{self, Read, Write},
    os::{
        fd::{BorrowedFd, OwnedFd},
        unix::net::UnixStream,
    },
    time::Duration,
};

use fairlead_supervisor::descriptors;
use prost::Message;

use crate::protocol::Saved;

/// For each step. If it passes, the successor falls back on a graceful restart.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// After `Ok`, the sockets must not be used again.
pub(super) fn give(
    mut successor: UnixStream,
    saved: &Saved,
    sockets: &[BorrowedFd<'_>],
) -> io::Result<()> {
    successor.set_read_timeout(Some(WAIT_MAX))?;
    successor.set_write_timeout(Some(WAIT_MAX))?;
    let bytes = saved.encode_to_vec();
    successor.write_all(
        &u32::try_from(bytes.len())
            .map_err(io::Error::other)?
            .to_be_bytes(),
    )?;
    successor.write_all(&bytes)?;
    for socket in sockets {
        descriptors::send(&successor, Some(*socket))?;
    }
    successor.read_exact(&mut [0])
}

pub(super) fn take(mut predecessor: UnixStream) -> io::Result<(Saved, Vec<OwnedFd>)> {
    predecessor.set_read_timeout(Some(WAIT_MAX))?;
    let mut length = [0; 4];
    predecessor.read_exact(&mut length)?;
    let mut bytes = vec![0; u32::from_be_bytes(length) as usize];
    predecessor.read_exact(&mut bytes)?;
    let saved = Saved::decode(bytes.as_slice())?;
    let mut sockets = Vec::new();
    for _ in saved.peers.iter().filter(|peer| peer.session.is_some()) {
        let socket = descriptors::receive(&predecessor)?.pop();
        sockets.push(socket.ok_or(io::ErrorKind::UnexpectedEof)?);
    }
    predecessor.write_all(&[0])?;
    Ok((saved, sockets))
}
