//! A GET that reads only the status of its reply.
//!
//! Many health endpoints are a line of shell that prints a status line and little else. hyper refuses a reply with
//! unfinished or malformed headers, so this module reads the status itself.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const VERSION: &str = "HTTP/1.";
/// A reply that has shown no status within this many bytes is not HTTP.
const START_BYTES_MAX: usize = 4096;

/// Sends a GET for `path`, and returns the reply's status. `None` if the reply is not HTTP/1.
///
/// `path` and `headers` are sent as they are, so they must hold no line break.
///
/// # Errors
/// The stream fails.
pub async fn status(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    path: &str,
    headers: &[(&str, &str)],
) -> io::Result<Option<u16>> {
    Ok(begin(&mut stream, path, headers).await?.0)
}

/// [`status`], which also returns the bytes that it has read.
pub(crate) async fn begin(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    path: &str,
    headers: &[(&str, &str)],
) -> io::Result<(Option<u16>, Vec<u8>)> {
    let mut request = format!("GET {path} HTTP/1.1\r\n");
    for (name, value) in headers {
        request.extend([name, ": ", value, "\r\n"]);
    }
    request.push_str("\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    // A short reply is read whole, because closing a socket with unread data resets the connection.
    let mut start = Vec::with_capacity(START_BYTES_MAX);
    while !is_decided(&String::from_utf8_lossy(&start)) {
        if stream.read_buf(&mut start).await? == 0 {
            break;
        }
    }
    Ok((parse(&String::from_utf8_lossy(&start)), start))
}

/// Whether further bytes cannot change the outcome.
fn is_decided(start: &str) -> bool {
    let is_http = start.starts_with(VERSION) || VERSION.starts_with(start);
    let after_version = start.split_once(' ').map_or("", |(_, rest)| rest);
    let has_status = after_version.trim_start().contains(char::is_whitespace);
    !is_http || has_status || start.contains('\n') || start.len() >= START_BYTES_MAX
}

fn parse(start: &str) -> Option<u16> {
    let (_, rest) = start
        .lines()
        .next()?
        .strip_prefix(VERSION)?
        .split_once(' ')?;
    let status = rest.split_whitespace().next()?.parse().ok()?;
    (status < 1000).then_some(status)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The reply arrives byte by byte. Unless `closes`, the server then keeps the connection open.
    async fn status_of(reply: &'static [u8], closes: bool) -> Option<u16> {
        let (near, mut far) = tokio::io::duplex(1);
        tokio::spawn(async move {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(far.read_u8().await.unwrap());
            }
            assert_eq!(request, b"GET /a?b HTTP/1.1\r\nHost: c\r\n\r\n");
            // The client leaves as soon as it has the status.
            if far.write_all(reply).await.is_ok() && !closes {
                std::future::pending::<()>().await;
            }
        });
        status(near, "/a?b", &[("Host", "c")]).await.unwrap()
    }

    #[tokio::test]
    async fn status_counts_whatever_follows_it() {
        for (reply, closes, expected) in [
            (&b"HTTP/1.1 200 OK\r\n\r\n"[..], false, Some(200)),
            (b"HTTP/1.0 302 Found\n", false, Some(302)),
            (b"HTTP/1.1 204\r\nserver: x\r\n", false, Some(204)),
            (b"HTTP/1.1 200 OK\r\nno header\r\n\r\n", false, Some(200)),
            (b"HTTP/1.1 200 \xff", false, Some(200)),
            (b"HTTP/1.1 200", true, Some(200)),
            (b"HTTP/1.1 100 Continue\r\n\r\n", false, Some(100)),
            (b"HTTP/1.1 2000 OK\r\n", false, None),
            (b"HTTP/1.1 OK\r\n", false, None),
            (b"HTTP/1.1\r\nx: 200\r\n", false, None),
            (b"SSH-2.0", false, None),
            (b"", true, None),
        ] {
            let shown = String::from_utf8_lossy(reply);
            assert_eq!(status_of(reply, closes).await, expected, "{shown}");
        }
    }
}
