//! A receiver that only counts marked lines. Its work is in the kernel and in std, so it is cheap in a debug build too.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{mem, thread};

use anyhow::Result;

use super::files::{MARK, STAMP_DIGITS, STAMPED};

const HEAD_BYTES: usize = MARK.len() + 1 + STAMP_DIGITS;
const READ_BYTES: usize = 256 << 10;

/// It serves until the program ends.
pub(super) struct Receiver {
    /// Takes any bytes, and answers nothing.
    pub(super) stream: SocketAddr,
    /// Accepts every POST.
    pub(super) http: SocketAddr,
    pub(super) tally: Arc<Tally>,
}

pub(super) struct Tally {
    /// The lines' stamps count from here.
    pub(super) epoch: Instant,
    lines: AtomicU64,
    delays: Mutex<Vec<Duration>>,
}

impl Receiver {
    pub(super) fn start() -> Result<Self> {
        let tally = Arc::new(Tally::new());
        Ok(Self {
            stream: listen(Arc::clone(&tally), serve_stream)?,
            http: listen(Arc::clone(&tally), serve_http)?,
            tally,
        })
    }
}

impl Tally {
    fn new() -> Self {
        Self {
            epoch: Instant::now(),
            lines: AtomicU64::new(0),
            delays: Mutex::default(),
        }
    }

    pub(super) fn lines(&self) -> u64 {
        self.lines.load(Ordering::Acquire)
    }

    /// Counts from 0 again, and returns the delays of the stamped lines so far.
    pub(super) fn reset(&self) -> Vec<Duration> {
        self.lines.store(0, Ordering::Release);
        mem::take(&mut *self.delays.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the number of lines in `bytes`, and the size of a cut head at their end.
    fn count(&self, mut bytes: &[u8]) -> (usize, usize) {
        let (now, mark) = (self.epoch.elapsed(), MARK.as_bytes());
        let mut delays = self.delays.lock().unwrap_or_else(PoisonError::into_inner);
        let mut lines = 0;
        let cut = loop {
            let from = bytes;
            let skipped = bytes.skip_until(mark[0]).expect("a slice can be read");
            if skipped == 0 || from[skipped - 1] != mark[0] {
                break 0;
            }
            let rest = &from[skipped - 1..];
            if rest.len() < HEAD_BYTES {
                break rest.len();
            }
            if !rest.starts_with(mark) {
                continue;
            }
            lines += 1;
            if rest[mark.len()] == STAMPED {
                let digits = String::from_utf8_lossy(&rest[mark.len() + 1..HEAD_BYTES]);
                let written = digits.parse().map(Duration::from_nanos);
                delays.extend(written.map(|written| now.saturating_sub(written)));
            }
        };
        self.lines.fetch_add(lines as u64, Ordering::Release);
        (lines, cut)
    }
}

fn listen(tally: Arc<Tally>, serve: fn(TcpStream, &Tally) -> Result<()>) -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let tally = Arc::clone(&tally);
            // Senders are killed, so errors are usual. A lost line fails the measurement.
            thread::spawn(move || serve(stream, &tally));
        }
    });
    Ok(address)
}

fn serve_stream(mut stream: TcpStream, tally: &Tally) -> Result<()> {
    let (mut buffer, mut kept) = (vec![0; READ_BYTES], 0);
    loop {
        let end = match stream.read(&mut buffer[kept..])? {
            0 => return Ok(()),
            read => kept + read,
        };
        kept = tally.count(&buffer[..end]).1;
        buffer.copy_within(end - kept..end, 0);
    }
}

fn serve_http(stream: TcpStream, tally: &Tally) -> Result<()> {
    stream.set_nodelay(true)?;
    let (mut stream, mut body) = (BufReader::new(stream), Vec::new());
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head)? == 0 {
                return Ok(());
            }
        }
        let mut headers = head.lines().filter_map(|line| line.split_once(": "));
        let length = headers.find(|(name, _)| name.eq_ignore_ascii_case("content-length"));
        let length = length.map_or(Ok(0), |(_, value)| value.parse::<usize>())?;
        if body.len() < length {
            body = vec![0; 2 * length];
        }
        stream.read_exact(&mut body[..length])?;
        let (lines, _) = tally.count(&body[..length]);
        let content = if head.starts_with("POST /_bulk") {
            let items = r#"{"create":{"status":201}},"#.repeat(lines);
            format!(r#"{{"items":[{}]}}"#, items.trim_end_matches(','))
        } else {
            String::new()
        };
        let length = content.len();
        let reply = format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n{content}");
        stream.get_mut().write_all(reply.as_bytes())?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logs::files::line;

    #[test]
    fn lines_count_once_wherever_a_stream_is_cut() {
        let text = format!("~~{}\n~{}\n", line(Some(Duration::ZERO)), line(None));
        let text = text.as_bytes();
        for at in 0..text.len() {
            let tally = Tally::new();
            let (_, cut) = tally.count(&text[..at]);
            tally.count(&text[at - cut..]);
            assert_eq!((tally.lines(), tally.reset().len()), (2, 1), "at {at}");
        }
    }
}
