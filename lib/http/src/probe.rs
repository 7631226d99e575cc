//! A GET that reads the status of its reply, and the rest only of a redirect. It is as lenient as [`status()`].

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use crate::status;

/// The most that is read of a redirect.
const REPLY_BYTES_MAX: usize = 16 * 1024;

/// What a probe needs of a reply.
#[derive(Debug, PartialEq, Eq)]
pub struct Reply {
    /// The status code.
    pub status: u16,
    /// Present if the status is from 300 to 399.
    pub redirect: Option<Redirect>,
}

/// The rest of a reply with a status from 300 to 399.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Redirect {
    /// The header `Location`.
    pub location: Option<String>,
    /// The start of the body.
    pub body: String,
}

/// Sends a GET as [`status()`] does. `None` if the reply is not HTTP/1.
///
/// # Errors
/// The stream fails before the status has arrived.
pub async fn probe(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    path: &str,
    headers: &[(&str, &str)],
) -> io::Result<Option<Reply>> {
    let (Some(status), mut bytes) = status::begin(&mut stream, path, headers).await? else {
        return Ok(None);
    };
    let mut redirect = None;
    while (300..400).contains(&status) {
        let (so_far, is_whole) = parse(status, &bytes);
        redirect = Some(so_far);
        // Simple servers end a reply with a reset, or without TLS' closing alert.
        if is_whole
            || bytes.len() >= REPLY_BYTES_MAX
            || stream.read_buf(&mut bytes).await.unwrap_or(0) == 0
        {
            break;
        }
    }
    Ok(Some(Reply { status, redirect }))
}

/// Reads the start of a reply, and tells whether the reply ends there.
fn parse(status: u16, mut rest: &[u8]) -> (Redirect, bool) {
    let mut redirect = Redirect::default();
    let (mut length, mut is_chunked) = ((status == 304).then_some(0), false);
    loop {
        let Some(line) = take_line(&mut rest) else {
            return (redirect, false);
        };
        if line.is_empty() {
            break;
        }
        let (name, value) = line.split_once(':').unwrap_or_default();
        match (name.to_ascii_lowercase().as_str(), value.trim()) {
            ("location", value) if !value.is_empty() => redirect.location = Some(value.to_owned()),
            ("content-length", value) => length = length.or(value.parse().ok()),
            ("transfer-encoding", value) => is_chunked = value.eq_ignore_ascii_case("chunked"),
            _ => {}
        }
    }
    let (body, is_whole) = if is_chunked {
        join_chunks(rest)
    } else {
        let whole = length.and_then(|length| rest.get(..length));
        (whole.unwrap_or(rest).to_vec(), whole.is_some())
    };
    redirect.body = String::from_utf8_lossy(&body).into_owned();
    (redirect, is_whole)
}

/// Decodes the complete chunks (RFC 9112 §7.1), and tells whether the last one is among them.
fn join_chunks(mut rest: &[u8]) -> (Vec<u8>, bool) {
    let mut body = Vec::new();
    while let Some(line) = take_line(&mut rest) {
        let digits = line.split(';').next().unwrap_or_default();
        let size = usize::from_str_radix(digits, 16).unwrap_or(0);
        if size == 0 {
            return (body, true);
        }
        let Some(chunk) = rest.split_off(..size) else {
            break;
        };
        body.extend_from_slice(chunk);
        take_line(&mut rest);
    }
    (body, false)
}

fn take_line(rest: &mut &[u8]) -> Option<String> {
    let end = rest.iter().position(|byte| *byte == b'\n')?;
    let line = rest.split_off(..=end)?;
    Some(String::from_utf8_lossy(line).trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn redirect_is_read_to_its_end_and_no_further() {
        let chunked = "302 Found\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n2;x\r\nbc\r\n0\r\n";
        for (reply, closes, location, body) in [
            (
                "302 Found\r\nLocation: /a\r\nContent-Length: 2\r\n\r\nhi",
                false,
                Some("/a"),
                "hi",
            ),
            (
                "301 Moved\nlocation: http://b:1/\n\nall",
                true,
                Some("http://b:1/"),
                "all",
            ),
            ("307 Moved\nlocation: /a\n", true, Some("/a"), ""),
            (
                "304 Not Modified\r\nContent-Length: 9\r\n\r\n",
                false,
                None,
                "",
            ),
            (chunked, false, None, "abc"),
        ] {
            let (near, mut far) = tokio::io::duplex(1);
            tokio::spawn(async move {
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") {
                    request.push(far.read_u8().await.unwrap());
                }
                far.write_all(format!("HTTP/1.1 {reply}").as_bytes())
                    .await
                    .unwrap();
                if !closes {
                    std::future::pending::<()>().await;
                }
            });
            let found = probe(near, "/", &[])
                .await
                .unwrap()
                .unwrap()
                .redirect
                .unwrap();
            assert_eq!(
                (found.location.as_deref(), &*found.body),
                (location, body),
                "{reply}"
            );
        }
    }
}
