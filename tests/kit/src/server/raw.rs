//! One request and one reply, as they are on the wire.

use std::future::pending;
use std::io;

use httparse::{EMPTY_HEADER, Request, Status};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// If a raw reply ends with this, the server sends what comes before it, and keeps the connection open.
pub const STALL: &str = "…";

/// Returns a request with its body, or the first bytes of what is not HTTP.
pub(super) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<String> {
    let mut bytes = Vec::with_capacity(4096);
    while is_incomplete(&bytes) {
        if stream.read_buf(&mut bytes).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

pub(super) async fn write(stream: &mut (impl AsyncWrite + Unpin), reply: &str) -> io::Result<()> {
    let sent = reply.strip_suffix(STALL);
    stream.write_all(sent.unwrap_or(reply).as_bytes()).await?;
    stream.flush().await?;
    match sent {
        Some(_) => pending().await,
        None => stream.shutdown().await,
    }
}

fn is_incomplete(bytes: &[u8]) -> bool {
    let mut headers = [EMPTY_HEADER; 64];
    let mut request = Request::new(&mut headers);
    match request.parse(bytes) {
        Ok(Status::Partial) => true,
        Ok(Status::Complete(head_size)) => {
            bytes.len() < head_size + body_size(&request).unwrap_or(0)
        }
        Err(_not_http) => false,
    }
}

fn body_size(request: &Request<'_, '_>) -> Option<usize> {
    let mut headers = request.headers.iter();
    let length = headers.find(|header| header.name.eq_ignore_ascii_case("content-length"))?;
    str::from_utf8(length.value).ok()?.parse().ok()
}
