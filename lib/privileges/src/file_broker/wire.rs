//! Requests and responses on the file broker's sockets. Both ends are the same program.
//!
//! A request is a byte for the action, the path and the data. A response is a byte that may carry a descriptor, a status,
//! and the bytes or an error's text. Each part of variable length follows that length.

use std::{
    ffi::OsString,
    io::{self, Read as _, Write as _},
    os::{
        fd::AsFd,
        unix::{
            ffi::{OsStrExt as _, OsStringExt as _},
            net::UnixStream,
        },
    },
};

use super::request::{Action, Request, Response};
use crate::descriptors;

/// For each part of a request.
const PART_BYTES_MAX: usize = 1 << 20;
/// Any other status is the kernel's number for an error.
const SUCCESS: i32 = 0;
const FAILURE_WITH_TEXT: i32 = -1;

pub(super) fn send_request(mut to: &UnixStream, request: &Request) -> io::Result<()> {
    to.write_all(&[request.action as u8])?;
    send_part(to, request.path.as_os_str().as_bytes())?;
    send_part(to, &request.data)
}

pub(super) fn receive_request(mut from: &UnixStream) -> io::Result<Request> {
    let mut number = [0];
    from.read_exact(&mut number)?;
    let action = Action::ALL.into_iter().find(|one| *one as u8 == number[0]);
    Ok(Request {
        action: action.ok_or(io::ErrorKind::InvalidData)?,
        path: OsString::from_vec(receive_part(from, PART_BYTES_MAX)?).into(),
        data: receive_part(from, PART_BYTES_MAX)?,
    })
}

pub(super) fn send_response(mut to: &UnixStream, response: io::Result<Response>) -> io::Result<()> {
    let (status, response) = match response {
        Ok(response) => (SUCCESS, response),
        Err(error) => (
            error.raw_os_error().unwrap_or(FAILURE_WITH_TEXT),
            Response::with_bytes(error.to_string().into_bytes()),
        ),
    };
    let Response { descriptor, bytes } = response;
    descriptors::send(to, descriptor.as_ref().map(AsFd::as_fd))?;
    // The copy would share the file's locks.
    drop(descriptor);
    to.write_all(&status.to_ne_bytes())?;
    send_part(to, &bytes)
}

/// The outer error is the connection's.
pub(super) fn receive_response(mut from: &UnixStream) -> io::Result<io::Result<Response>> {
    let descriptor = loop {
        match descriptors::receive(from) {
            Ok(mut received) => break received.pop(),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            // The byte has come, but this process has no space for the descriptor.
            Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => break None,
            Err(error) => return Err(error),
        }
    };
    let mut status = [0; 4];
    from.read_exact(&mut status)?;
    let bytes = receive_part(from, usize::MAX)?;
    Ok(match i32::from_ne_bytes(status) {
        SUCCESS => Ok(Response { descriptor, bytes }),
        FAILURE_WITH_TEXT => Err(io::Error::other(String::from_utf8_lossy(&bytes))),
        number => Err(io::Error::from_raw_os_error(number)),
    })
}

fn send_part(mut to: &UnixStream, part: &[u8]) -> io::Result<()> {
    to.write_all(&[&part.len().to_ne_bytes()[..], part].concat())
}

fn receive_part(mut from: &UnixStream, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut length = [0; size_of::<usize>()];
    from.read_exact(&mut length)?;
    let length = usize::from_ne_bytes(length);
    if length > bytes_max {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut part = vec![0; length];
    from.read_exact(&mut part)?;
    Ok(part)
}
