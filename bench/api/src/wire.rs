//! A client for load, which costs little more than its system calls. It shares the CPUs with the server that it
//! measures, and a general HTTP client would take as much of them as the server.

use std::io::Write;

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use crate::{Call, Login};

/// One HTTP/1.1 connection that discards the responses. A response other than 2xx is an error.
pub struct Wire {
    stream: BufReader<TlsStream<TcpStream>>,
    /// The header lines that all requests have.
    headers: String,
    request: Vec<u8>,
    line: String,
}

impl Wire {
    /// Connects, and completes the handshake.
    pub async fn open(login: &Login) -> Result<Self> {
        let mut headers = format!("host: {}\r\n", login.authority());
        if let Some(token) = &login.token {
            headers += &format!("authorization: Bearer {token}\r\n");
        }
        Ok(Self {
            stream: BufReader::with_capacity(64 << 10, login.dial().await?),
            headers,
            request: Vec::new(),
            line: String::new(),
        })
    }

    /// Sends a request, and reads its whole response. Returns the status code.
    pub async fn send(&mut self, call: &Call) -> Result<u16> {
        let Call {
            method,
            path,
            content_type,
            body,
        } = call;
        self.request.clear();
        write!(
            self.request,
            "{method} {path} HTTP/1.1\r\n{}content-type: {content_type}\r\ncontent-length: {}\r\n\r\n",
            self.headers,
            body.len(),
        )?;
        self.request.extend_from_slice(body);
        self.stream.write_all(&self.request).await?;
        self.stream.flush().await?;
        let response = self.read_response().await;
        response.with_context(|| format!("{method} {path}"))
    }

    /// RFC 9112 §6.3 and §7.1, without trailers.
    async fn read_response(&mut self) -> Result<u16> {
        let code = self.read_line().await?.split(' ').nth(1);
        let code = code.context("the answer has no status")?.parse()?;
        let mut length = None;
        while let Some((name, value)) = self.read_line().await?.split_once(':') {
            if name.eq_ignore_ascii_case("content-length") {
                length = Some(value.trim().parse()?);
            }
        }
        if let Some(length) = length {
            return self.skip(length).await.map(|()| code);
        }
        loop {
            let length = usize::from_str_radix(self.read_line().await?, 16)?;
            self.skip(length + "\r\n".len()).await?;
            if length == 0 {
                return Ok(code);
            }
        }
    }

    async fn read_line(&mut self) -> Result<&str> {
        self.line.clear();
        let length = self.stream.read_line(&mut self.line).await?;
        ensure!(length > 0, "the server has closed the connection");
        Ok(self.line.trim_end())
    }

    async fn skip(&mut self, mut length: usize) -> Result<()> {
        while length > 0 {
            let read = self.stream.fill_buf().await?.len().min(length);
            ensure!(read > 0, "the answer is cut short");
            self.stream.consume(read);
            length -= read;
        }
        Ok(())
    }
}
