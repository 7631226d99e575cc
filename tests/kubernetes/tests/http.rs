//! A client of HTTP/1.0, whose replies end with their connection. It needs neither chunks nor a runtime.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

/// How long a watch or a log may stay silent.
const SILENCE_MAX: Duration = Duration::from_secs(90);

pub(crate) struct Reply<S> {
    pub(crate) code: u16,
    head: Vec<String>,
    pub(crate) body: BufReader<S>,
}

impl<S: Read + Write> Reply<S> {
    /// Sends `request`, which is a method and a path, with `headers` of the form `Name: value`.
    pub(crate) fn to(mut stream: S, request: &str, headers: &[&str], body: &[u8]) -> Result<Self> {
        let length = format!("Content-Length: {}", body.len());
        let own = ["Host: 127.0.0.1", "User-Agent: test", &length];
        let headers = [&own, headers].concat().join("\r\n");
        stream.write_all(format!("{request} HTTP/1.0\r\n{headers}\r\n\r\n").as_bytes())?;
        stream.write_all(body)?;
        let mut body = BufReader::new(stream);
        let lines = body.by_ref().lines().map_while(Result::ok);
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
        let code = head.first().and_then(|line| line.get(9..12)?.parse().ok());
        let code = code.with_context(|| format!("no reply to {request}"))?;
        Ok(Self { code, head, body })
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let mut lines = self.head.iter();
        lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    pub(crate) fn text(mut self) -> Result<String> {
        let mut bytes = Vec::new();
        self.body.read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

/// An API server, behind the socket of `kubectl proxy`.
pub(crate) struct Api(pub(crate) PathBuf);

impl Api {
    /// Sends a request. `MERGE` and `PATCH` stand for a JSON merge patch and a strategic one.
    pub(crate) fn open(&self, method: &str, path: &str, body: &Value) -> Result<Reply<UnixStream>> {
        let (method, kind) = match method {
            "MERGE" => ("PATCH", "merge-patch+json"),
            "PATCH" => (method, "strategic-merge-patch+json"),
            _ => (method, "json"),
        };
        let stream = UnixStream::connect(&self.0)?;
        stream.set_read_timeout(Some(SILENCE_MAX))?;
        let body = Some(body).filter(|body| !body.is_null());
        Reply::to(
            stream,
            &format!("{method} {path}"),
            &[&format!("Content-Type: application/{kind}")],
            body.map(Value::to_string).unwrap_or_default().as_bytes(),
        )
    }

    /// Returns the object or the `Status` that the server has answered with.
    pub(crate) fn send(&self, method: &str, path: &str, body: &Value) -> Result<Value> {
        let text = self.open(method, path, body)?.text()?;
        serde_json::from_str(&text).with_context(|| format!("{method} {path}: {text}"))
    }

    /// Like [`Self::send`], but a refusal is an error.
    pub(crate) fn ok(&self, method: &str, path: &str, body: &Value) -> Result<Value> {
        let response = self.send(method, path, body)?;
        ensure!(!is_refusal(&response), "{method} {path}: {response}");
        Ok(response)
    }

    pub(crate) fn get(&self, path: &str) -> Result<Value> {
        self.ok("GET", path, &Value::Null)
    }
}

pub(crate) fn is_refusal(response: &Value) -> bool {
    response["status"] == "Failure"
}
