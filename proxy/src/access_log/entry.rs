//! One line of the access log.

use std::{io::Write as _, net::IpAddr, rc::Rc, time::Instant};

use fairlead_proto_proxy::Origin;
use fairlead_routing::Client;
use http::{Version, header, request::Parts};
use jiff::{Timestamp, fmt::temporal::DateTimePrinter};

use super::Lines;

/// Longer text is cut.
const TEXT_BYTES_MAX: usize = 1024;
/// nginx's status for a client that left before its response.
pub(crate) const CLIENT_LEFT: u16 = 499;
/// nginx's status for a fault of the client's certificate.
const CERTIFICATE_REFUSED: u16 = 495;

const TIME: DateTimePrinter = DateTimePrinter::new().precision(Some(3));

/// A JSON object that grows with its request. Dropping it writes the line, so a request that is cut off has one too.
pub(crate) struct Entry {
    lines: Rc<Lines>,
    started: Instant,
    line: Vec<u8>,
    pub(crate) status: u16,
    /// The bytes of the response's body, as sent.
    pub(crate) bytes: u64,
}

impl Entry {
    fn new(lines: &Rc<Lines>, started: Instant) -> Box<Self> {
        let mut entry = Box::new(Self {
            lines: lines.clone(),
            started,
            line: Vec::with_capacity(512),
            status: CLIENT_LEFT,
            bytes: 0,
        });
        entry.line.extend_from_slice(br#"{"time":""#);
        let _ = TIME.print_timestamp(&Timestamp::now(), &mut entry.line);
        entry.line.push(b'"');
        entry
    }

    /// Writes the whole line.
    pub(crate) fn refused_handshake(lines: &Rc<Lines>, peer: IpAddr, host: &str, reason: &str) {
        let mut entry = Self::new(lines, Instant::now());
        entry.text("protocol", b"TLS");
        entry.text("host", host.as_bytes());
        entry.text("client", peer.to_string().as_bytes());
        entry.text("error", reason.as_bytes());
        entry.status = CERTIFICATE_REFUSED;
    }

    pub(crate) fn begin(lines: &Rc<Lines>, started: Instant, request: &Parts) -> Box<Self> {
        let mut entry = Self::new(lines, started);
        let protocol = match request.version {
            Version::HTTP_2 => b"HTTP/2.0",
            Version::HTTP_11 => b"HTTP/1.1",
            _ => b"HTTP/1.0",
        };
        entry.text("protocol", protocol);
        entry.text("method", request.method.as_str().as_bytes());
        // Queries often hold secrets, so they are left out.
        entry.text("path", request.uri.path().as_bytes());
        for (key, name) in [("host", header::HOST), ("userAgent", header::USER_AGENT)] {
            if let Some(value) = request.headers.get(name) {
                entry.text(key, value.as_bytes());
            }
        }
        entry
    }

    pub(crate) fn client(&mut self, client: &Client) {
        let _ = write!(self.line, r#","client":"{}""#, client.address);
        self.text("scheme", client.scheme().as_bytes());
    }

    pub(crate) fn route(&mut self, origin: &Origin) {
        self.text("kind", origin.kind.as_bytes());
        self.text("namespace", origin.namespace.as_bytes());
        self.text("name", origin.name.as_bytes());
        self.text("rule", origin.rule.as_bytes());
    }

    pub(crate) fn outcome(&mut self, upstream: &str, endpoint: Option<&str>, attempts: u32) {
        self.text("upstream", upstream.as_bytes());
        if let Some(endpoint) = endpoint {
            self.text("endpoint", endpoint.as_bytes());
        }
        self.number("attempts", attempts.into());
    }

    #[inline]
    pub(crate) fn text(&mut self, key: &str, text: &[u8]) {
        self.key(key);
        push_string(&mut self.line, text);
    }

    #[inline]
    fn number(&mut self, key: &str, number: u64) {
        self.key(key);
        push_digits(&mut self.line, number, 1);
    }

    #[inline]
    fn key(&mut self, key: &str) {
        self.line.extend_from_slice(b",\"");
        self.line.extend_from_slice(key.as_bytes());
        self.line.extend_from_slice(b"\":");
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let us = self.started.elapsed().as_micros() as u64;
        self.number("status", self.status.into());
        self.number("bytes", self.bytes);
        self.number("durationMs", us / 1000);
        self.line.push(b'.');
        push_digits(&mut self.line, us % 1000, 3);
        self.line.extend_from_slice(b"}\n");
        self.lines.push(&self.line);
    }
}

/// Writes printable ASCII only, so that a client can neither end the line nor steer a terminal.
fn push_string(line: &mut Vec<u8>, text: &[u8]) {
    let text = &text[..text.len().min(TEXT_BYTES_MAX)];
    let is_plain = |byte: &u8| (b' '..=b'~').contains(byte) & (*byte != b'"') & (*byte != b'\\');
    line.push(b'"');
    // Without an early end, the compiler checks many bytes at once.
    match text.iter().fold(true, |all, byte| all & is_plain(byte)) {
        true => line.extend_from_slice(text),
        false => push_escaped(line, text),
    }
    line.push(b'"');
}

#[cold]
fn push_escaped(line: &mut Vec<u8>, text: &[u8]) {
    for character in String::from_utf8_lossy(text).chars() {
        match character {
            '"' | '\\' => line.extend([b'\\', character as u8]),
            ' '..='~' => line.push(character as u8),
            _ => {
                for unit in character.encode_utf16(&mut [0; 2]) {
                    let _ = write!(line, "\\u{unit:04x}");
                }
            }
        }
    }
}

/// With zeros in front, if it has fewer than `count_min`.
fn push_digits(line: &mut Vec<u8>, mut number: u64, count_min: usize) {
    let start = line.len();
    while number > 0 || line.len() < start + count_min {
        line.push(b'0' + (number % 10) as u8);
        number /= 10;
    }
    line[start..].reverse();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_bytes_become_one_printable_json_string() {
        let long = "é".repeat(TEXT_BYTES_MAX);
        for (text, expected) in [
            (&b"a\"},\n{\\"[..], "a\"},\n{\\"),
            (b"plain ~", "plain ~"),
            (b"\"", "\""),
            (b"\\", "\\"),
            (b"\x7f", "\x7f"),
            (b"\x1b[2J\x7f\xff", "\x1b[2J\x7f\u{fffd}"),
            ("\u{202e}🦀".as_bytes(), "\u{202e}🦀"),
            (long.as_bytes(), &long[..TEXT_BYTES_MAX]),
        ] {
            let mut line = Vec::new();
            push_string(&mut line, text);
            assert!(line.iter().all(|byte| (b' '..=b'~').contains(byte)));
            assert_eq!(serde_json::from_slice::<String>(&line).unwrap(), expected);
        }
    }

    #[test]
    fn digits_are_those_of_the_formatter() {
        for number in [0, 7, 40, 999, 1_000, u64::MAX] {
            let mut line = b"x".to_vec();
            push_digits(&mut line, number, 1);
            push_digits(&mut line, number, 3);
            assert_eq!(line, format!("x{number}{number:03}").as_bytes());
        }
    }
}
