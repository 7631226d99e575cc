//! A connection with HTTP/2 (RFC 9113), on which one request is repeated.

use anyhow::{Context, Result, bail, ensure};

use super::{Door, Request, USER_AGENT, stream::Stream};
use crate::tls::HOST;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEADER_BYTES: usize = 9;
/// The default of `SETTINGS_MAX_FRAME_SIZE`, which browsers keep.
const PAYLOAD_BYTES_MAX: usize = 16 << 10;
/// So large that no proxy waits for the client.
const WINDOW_BYTES: u32 = 1 << 30;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

/// `:status: 200` in HPACK's static table (RFC 7541, appendix A).
const STATUS_200: u8 = 0x88;

pub(crate) struct Http2 {
    stream: Stream,
    input: Vec<u8>,
    streams: Streams,
}

/// The protocol without its I/O.
struct Streams {
    request: Request,
    output: Vec<u8>,
    next_id: u32,
    /// The ids of the open streams, with the bytes of their bodies so far.
    open: Vec<(u32, usize)>,
    /// The bytes that were taken from the connection's window.
    consumed: u32,
}

impl Http2 {
    /// For up to `streams` requests at a time.
    pub(crate) async fn open(door: &Door, request: &Request, streams: usize) -> Result<Self> {
        let bytes = request.buffer_bytes(streams);
        Ok(Self {
            stream: Stream::open(door, bytes, &[]).await?,
            input: Vec::with_capacity(bytes + PAYLOAD_BYTES_MAX),
            streams: Streams::new(request.clone()),
        })
    }

    /// Opens streams until `wanted` are open, and reads once. Returns how many were answered by that.
    pub(crate) async fn step(&mut self, wanted: usize) -> Result<usize> {
        while self.streams.open.len() < wanted {
            self.streams.begin();
        }
        self.flush().await?;
        self.stream.read(&mut self.input).await?;
        let open = self.streams.open.len();
        let used = self.streams.receive(&self.input)?;
        self.input.drain(..used);
        Ok(open - self.streams.open.len())
    }

    /// Waits for the responses of all open streams.
    pub(crate) async fn finish(&mut self) -> Result<()> {
        while !self.streams.open.is_empty() {
            self.step(0).await?;
        }
        self.flush().await
    }

    /// The requests so far.
    pub(crate) fn begun(&self) -> usize {
        self.streams.next_id as usize / 2
    }

    async fn flush(&mut self) -> Result<()> {
        self.stream.send(&self.streams.output).await?;
        self.streams.output.clear();
        Ok(())
    }
}

impl Streams {
    fn new(request: Request) -> Self {
        let mut streams = Self {
            request,
            output: PREFACE.to_vec(),
            next_id: 1,
            open: Vec::new(),
            consumed: 0,
        };
        let window = WINDOW_BYTES.to_be_bytes();
        // SETTINGS_ENABLE_PUSH and SETTINGS_INITIAL_WINDOW_SIZE.
        let settings = [&[0, 2, 0, 0, 0, 0, 0, 4], &window[..]].concat();
        streams.send(SETTINGS, 0, 0, &settings);
        streams.send(WINDOW_UPDATE, 0, 0, &window);
        streams
    }

    /// As in a browser, the path is spelled out, and later requests find the other fields in the dynamic table.
    fn begin(&mut self) {
        let literal =
            |name: u8, value: &str| [&[name, value.len() as u8], value.as_bytes()].concat();
        // GET and https; then `:path`, without indexing.
        let mut block = [&[0x82, 0x87], &*literal(4, &self.request.path)].concat();
        if self.next_id == 1 {
            // `:authority`, `user-agent` and `accept`, with indexing.
            for (name, value) in [(1, HOST), (58, USER_AGENT), (19, "*/*")] {
                block.extend(literal(0x40 | name, value));
            }
        } else {
            block.extend([64, 63, 62].map(|index| 0x80 | index));
        }
        self.send(HEADERS, END_STREAM | END_HEADERS, self.next_id, &block);
        self.open.push((self.next_id, 0));
        self.next_id += 2;
    }

    fn send(&mut self, kind: u8, flags: u8, id: u32, payload: &[u8]) {
        let length = (payload.len() as u32).to_be_bytes();
        for part in [&length[1..], &[kind, flags], &id.to_be_bytes(), payload] {
            self.output.extend_from_slice(part);
        }
    }

    /// Takes the whole frames at the start of `input`. Returns their size.
    fn receive(&mut self, input: &[u8]) -> Result<usize> {
        let mut rest = input;
        while let Some((header, after)) = rest.split_first_chunk::<HEADER_BYTES>() {
            let [high, middle, low, kind, flags, id @ ..] = *header;
            let length = u32::from_be_bytes([0, high, middle, low]);
            let Some((payload, after)) = after.split_at_checked(length as usize) else {
                break;
            };
            self.frame(kind, flags, u32::from_be_bytes(id), payload)?;
            rest = after;
        }
        Ok(input.len() - rest.len())
    }

    fn frame(&mut self, kind: u8, flags: u8, id: u32, payload: &[u8]) -> Result<()> {
        match kind {
            DATA => self.data(flags, id, payload.len())?,
            HEADERS => ensure!(
                payload.first() == Some(&STATUS_200) && flags & END_STREAM == 0,
                "an answer is no 200 with a body"
            ),
            SETTINGS if flags & ACK == 0 => self.send(SETTINGS, ACK, 0, &[]),
            PING if flags & ACK == 0 => self.send(PING, ACK, 0, payload),
            RST_STREAM | GOAWAY => bail!("the proxy sent a frame of type {kind}: {payload:?}"),
            _unimportant => {}
        }
        Ok(())
    }

    fn data(&mut self, flags: u8, id: u32, bytes: usize) -> Result<()> {
        let at = self.open.iter().position(|stream| stream.0 == id);
        let at = at.with_context(|| format!("stream {id} is not open"))?;
        self.open[at].1 += bytes;
        self.consumed += bytes as u32;
        if self.consumed > WINDOW_BYTES / 2 {
            let consumed = std::mem::take(&mut self.consumed);
            self.send(WINDOW_UPDATE, 0, 0, &consumed.to_be_bytes());
        }
        if flags & END_STREAM != 0 {
            let (_, bytes) = self.open.swap_remove(at);
            self.request.check_length(bytes)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Frame<'a> = (u8, u8, u32, &'a [u8]);

    /// The streams that stay open, out of 1 and 3. The frames arrive byte by byte.
    fn open_after(frames: &[Frame]) -> Result<Vec<u32>> {
        let [mut client, mut server] = [(); 2].map(|()| Streams::new(Request::small(false)));
        client.begin();
        client.begin();
        server.output.clear();
        for &(kind, flags, id, payload) in frames {
            server.send(kind, flags, id, payload);
        }
        let mut input = Vec::new();
        for byte in server.output {
            input.push(byte);
            let used = client.receive(&input)?;
            input.drain(..used);
        }
        Ok(client.open.iter().map(|stream| stream.0).collect())
    }

    #[test]
    fn only_a_whole_200_counts_as_a_response() {
        let head: Frame = (HEADERS, END_HEADERS, 3, &[STATUS_200]);
        let half: Frame = (DATA, 0, 3, &[0; 512]);
        let last: Frame = (DATA, END_STREAM, 3, &[0; 512]);
        assert_eq!(open_after(&[head, half]).unwrap(), [1, 3]);
        assert_eq!(open_after(&[head, half, last]).unwrap(), [1]);
        assert!(open_after(&[head, last]).is_err());
        assert!(open_after(&[(HEADERS, END_HEADERS, 3, &[0x8e])]).is_err());
        assert!(open_after(&[head, (RST_STREAM, 0, 3, &[0; 4])]).is_err());
    }
}
