//! HTTP/1 as it is on the wire. A library would tidy or refuse what the cases are about.

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};

/// A request or a response.
#[derive(Clone, Default)]
pub(crate) struct Message {
    pub(crate) first_line: String,
    /// The names are as they were spelled.
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
}

impl Message {
    pub(crate) async fn read_head(stream: &mut (impl AsyncBufRead + Unpin)) -> Result<Self> {
        let first_line = read_line(stream).await?;
        let mut headers = Vec::new();
        loop {
            let line = read_line(stream).await?;
            let Some((name, value)) = line.split_once(':') else {
                let body = Vec::new();
                return Ok(Self {
                    first_line,
                    headers,
                    body,
                });
            };
            headers.push((name.to_owned(), value.trim().to_owned()));
        }
    }

    /// Returns whether the head says where the body ends. If not, nothing is read.
    pub(crate) async fn read_body(
        &mut self,
        stream: &mut (impl AsyncBufRead + Unpin),
    ) -> Result<bool> {
        if self.header("transfer-encoding").is_some() {
            loop {
                let size = usize::from_str_radix(&read_line(stream).await?, 16)?;
                self.read_more(stream, size).await?;
                read_line(stream).await?;
                if size == 0 {
                    return Ok(true);
                }
            }
        }
        let Some(length) = self.header("content-length") else {
            return Ok(false);
        };
        let length = length.parse()?;
        self.read_more(stream, length).await?;
        Ok(true)
    }

    pub(crate) fn all(&self, name: &str) -> Vec<&str> {
        let named = self
            .headers
            .iter()
            .filter(|(own, _)| own.eq_ignore_ascii_case(name));
        named.map(|(_, value)| value.as_str()).collect()
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.all(name).first().copied()
    }

    /// Of a response.
    pub(crate) fn status(&self) -> Result<u16> {
        let status = self.first_line.split(' ').nth(1);
        Ok(status.context("no status")?.parse()?)
    }

    async fn read_more(
        &mut self,
        stream: &mut (impl AsyncBufRead + Unpin),
        size: usize,
    ) -> Result<()> {
        let start = self.body.len();
        self.body.resize(start + size, 0);
        stream.read_exact(&mut self.body[start..]).await?;
        Ok(())
    }
}

/// A body in which lost or swapped bytes show.
pub(crate) fn text(size: usize) -> String {
    ('a'..='w').cycle().take(size).collect()
}

/// `body` in the chunked coding.
pub(crate) fn in_chunks(body: &str) -> String {
    let chunks = body.as_bytes().chunks(5000).chain([&[][..]]);
    let coded = chunks.map(|chunk| format!("{:x}\r\n{}\r\n", chunk.len(), chunk.escape_ascii()));
    Vec::from_iter(coded).concat()
}

async fn read_line(stream: &mut (impl AsyncBufRead + Unpin)) -> Result<String> {
    let mut line = Vec::new();
    let size = stream.read_until(b'\n', &mut line).await?;
    ensure!(size > 0, "the connection has ended");
    Ok(String::from_utf8_lossy(&line).trim_end().to_owned())
}
