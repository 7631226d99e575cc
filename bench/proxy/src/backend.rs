//! The server behind the proxies. It does as little as HTTP/1.1 allows for the benchmark's requests.

use std::{
    fs::File,
    io::{self, Write},
    net::Ipv4Addr,
    sync::LazyLock,
};

use anyhow::Result;
use memchr::memmem::Finder;
use nix::sys::{
    sendfile::sendfile,
    socket::{setsockopt, sockopt::SndBuf},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, Interest},
    net::{TcpSocket, TcpStream},
};

pub(crate) const PORT: u16 = 8000;
pub(crate) const SMALL_BYTES: usize = 1 << 10;
pub(crate) const LARGE_BYTES: usize = 1 << 20;
pub(crate) const HUGE_BYTES: usize = 4 << 20;
/// The body of every POST.
pub(crate) const UPLOAD_BYTES: usize = 8 << 10;
/// Their responses have [`LARGE_BYTES`] and [`HUGE_BYTES`]. Those of other paths have [`SMALL_BYTES`].
pub(crate) const LARGE_PATH: &str = "/large";
pub(crate) const HUGE_PATH: &str = "/huge";
/// Slow readers get the huge response. With the usual buffers, hundreds of them would exhaust the kernel's memory for TCP.
const HUGE_BUFFER_BYTES: usize = 128 << 10;
/// It is answered with 400 unless the request has all of [`FORWARDED`].
pub(crate) const CHECK_PATH: &str = "/check";

const FORWARDED: [&str; 5] = [
    "x-forwarded-for: 127.0.0.1",
    "x-forwarded-host: ",
    "x-forwarded-port: ",
    "x-forwarded-proto: http",
    "x-real-ip: 127.0.0.1",
];

pub(crate) static HEAD_END: LazyLock<Finder> = LazyLock::new(|| Finder::new("\r\n\r\n"));
static SMALL: LazyLock<Vec<u8>> = LazyLock::new(|| encode_response("200 OK", SMALL_BYTES));
/// The whole response, with its head.
pub(crate) static LARGE: LazyLock<Vec<u8>> =
    LazyLock::new(|| encode_response("200 OK", LARGE_BYTES));
static LARGE_FILE: LazyLock<File> = LazyLock::new(|| file_with(&LARGE));
static HUGE: LazyLock<Vec<u8>> = LazyLock::new(|| encode_response("200 OK", HUGE_BYTES));
static HUGE_FILE: LazyLock<File> = LazyLock::new(|| file_with(&HUGE));
static REFUSAL: LazyLock<Vec<u8>> = LazyLock::new(|| encode_response("400 Bad Request", 0));

/// Serves in tasks of the current runtime.
pub(crate) fn start() -> Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.set_nodelay(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, PORT).into())?;
    let listener = socket.listen(4096)?;
    tokio::spawn(async move {
        // If this ends, the clients' requests fail.
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream));
        }
    });
    Ok(())
}

async fn serve(mut stream: TcpStream) -> io::Result<()> {
    let mut head = Vec::with_capacity(1024);
    while stream.read_buf(&mut head).await? > 0 {
        if is_whole(&head) {
            match response_to(&head) {
                huge if huge.len() > HUGE_BYTES => {
                    setsockopt(&stream, SndBuf, &HUGE_BUFFER_BYTES)?;
                    send_file(&stream, &HUGE_FILE, huge.len()).await?;
                }
                large if large.len() > LARGE_BYTES => {
                    send_file(&stream, &LARGE_FILE, large.len()).await?
                }
                response => stream.write_all(response).await?,
            }
            // The client puts this field last. Proxies do not pass it on.
            if head.ends_with(b"Connection: close\r\n\r\n") {
                break;
            }
            head.clear();
        }
    }
    Ok(())
}

fn is_whole(request: &[u8]) -> bool {
    let body_bytes = if request.starts_with(b"POST") {
        UPLOAD_BYTES
    } else {
        0
    };
    let head_bytes = request.len().saturating_sub(body_bytes);
    request[..head_bytes].ends_with(HEAD_END.needle())
}

fn file_with(bytes: &[u8]) -> File {
    let written = tempfile::tempfile().and_then(|mut file| file.write_all(bytes).map(|()| file));
    written.expect("the temporary folder takes 5 MiB")
}

/// Without a copy, as a server of files does.
async fn send_file(stream: &TcpStream, file: &File, bytes: usize) -> io::Result<()> {
    let mut sent = 0;
    while let left @ 1.. = bytes - sent as usize {
        let send = || Ok(sendfile(stream, file, Some(&mut sent), left)?);
        stream.async_io(Interest::WRITABLE, send).await?;
    }
    Ok(())
}

fn response_to(head: &[u8]) -> &'static [u8] {
    let path = head.split(|&byte| byte == b' ').nth(1).unwrap_or_default();
    if path == LARGE_PATH.as_bytes() {
        return &LARGE;
    }
    if path == HUGE_PATH.as_bytes() {
        return &HUGE;
    }
    if path == CHECK_PATH.as_bytes() {
        let head = String::from_utf8_lossy(head).to_ascii_lowercase();
        if !FORWARDED.iter().all(|field| head.contains(field)) {
            return &REFUSAL;
        }
    }
    &SMALL
}

fn encode_response(status: &str, bytes: usize) -> Vec<u8> {
    let head = format!(
        "HTTP/1.1 {status}\r\nDate: Thu, 01 Jan 2026 00:00:00 GMT\r\n\
         Content-Type: application/octet-stream\r\nContent-Length: {bytes}\r\n\r\n"
    );
    (head + &"x".repeat(bytes)).into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Request;

    #[test]
    fn request_is_whole_only_with_its_last_byte() {
        for request in [Request::small(false), Request::upload()] {
            let bytes = &request.http1;
            let first = (0..=bytes.len()).find(|&count| is_whole(&bytes[..count]));
            assert_eq!(first, Some(bytes.len()));
        }
    }

    #[test]
    fn check_fails_without_any_one_forwarded_header() {
        let head =
            |fields: &[&str]| format!("GET /check HTTP/1.1\r\n{}\r\n\r\n", fields.join("\r\n"));
        assert_eq!(response_to(head(&FORWARDED).as_bytes()), *SMALL);
        for missing in 0..FORWARDED.len() {
            let mut fields = FORWARDED.to_vec();
            fields.remove(missing);
            assert_eq!(response_to(head(&fields).as_bytes()), *REFUSAL);
        }
    }
}
