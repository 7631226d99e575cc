//! A connection with HTTP/1.1.

use anyhow::{Context, Result, ensure};

use super::{Door, Request, stream::Stream};
use crate::backend::HEAD_END;

pub(crate) struct Http1 {
    stream: Stream,
    buffer: Vec<u8>,
}

impl Http1 {
    /// For requests that are like `request`.
    pub(crate) async fn open(door: &Door, request: &Request) -> Result<Self> {
        Self::open_with(door, request, &[]).await
    }

    /// [`get`](Self::get) on a connection of its own. Waits until the server closes it, with or without a TLS alert.
    pub(crate) async fn get_once(door: &Door, request: &Request) -> Result<()> {
        let mut this = Self::open_with(door, request, &request.http1).await?;
        check(request, this.read_response().await?)?;
        this.buffer.clear();
        let _end = this.read().await;
        Ok(())
    }

    /// Fails unless the response is a 200 with the backend's body.
    pub(crate) async fn get(&mut self, request: &Request) -> Result<()> {
        check(request, self.ask(request).await?)
    }

    /// The response's status, and the size of its body.
    pub(crate) async fn ask(&mut self, request: &Request) -> Result<(u16, usize)> {
        self.stream.send(&request.http1).await?;
        self.read_response().await
    }

    async fn open_with(door: &Door, request: &Request, first: &[u8]) -> Result<Self> {
        let bytes = request.buffer_bytes(1);
        Ok(Self {
            stream: Stream::open(door, bytes, first).await?,
            buffer: Vec::with_capacity(bytes),
        })
    }

    async fn read_response(&mut self) -> Result<(u16, usize)> {
        self.buffer.clear();
        let head_bytes = loop {
            self.read().await?;
            if let Some(at) = HEAD_END.find(&self.buffer) {
                break at + HEAD_END.needle().len();
            }
        };
        let head = &self.buffer[..head_bytes];
        let (status, length) =
            parse(head).with_context(|| format!("understand {}", head.escape_ascii()))?;
        let mut bytes = self.buffer.len() - head_bytes;
        while bytes < length {
            self.buffer.clear();
            bytes += self.read().await?;
        }
        Ok((status, bytes))
    }

    async fn read(&mut self) -> Result<usize> {
        self.stream.read(&mut self.buffer).await
    }
}

fn check(request: &Request, (status, bytes): (u16, usize)) -> Result<()> {
    ensure!(status == 200, "{} got the status {status}", request.path);
    request.check_length(bytes)
}

/// The status and the `Content-Length`.
fn parse(head: &[u8]) -> Option<(u16, usize)> {
    const NAME: &[u8] = b"content-length: ";
    let status = str::from_utf8(head.get(9..12)?).ok()?.parse().ok()?;
    let mut lines = memchr::memchr_iter(b'\n', head).map(|at| &head[at + 1..]);
    let value = lines.find_map(|line| {
        let (name, rest) = line.split_at_checked(NAME.len())?;
        name.eq_ignore_ascii_case(NAME).then_some(rest)
    })?;
    let digits = &value[..memchr::memchr(b'\r', value)?];
    Some((status, str::from_utf8(digits).ok()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn head_needs_a_status_and_a_length() {
        for (fields, expected) in [
            ("200 OK\r\nContent-Length: 12", Some((200, 12))),
            (
                "502 No\r\na: 1\r\ncontent-length: 0\r\nb: 2",
                Some((502, 0)),
            ),
            ("200 OK\r\nX-Content-Length: 12", None),
            ("200 OK\r\nTransfer-Encoding: chunked", None),
        ] {
            let head = format!("HTTP/1.1 {fields}\r\n\r\n");
            assert_eq!(parse(head.as_bytes()), expected, "{fields}");
        }
    }
}
