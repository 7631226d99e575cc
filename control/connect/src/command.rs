//! Kubernetes' remote command protocol, for `exec` and `attach`.
//!
//! It has five channels. WebSocket names the channel in each message's first byte, and SPDY opens
//! one stream per channel.

mod status;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, io, time::Duration};

use bytes::Bytes;
use fairlead_stream::{
    Sender, Stream,
    pod::{Input, Output, StdioOptions},
};
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use http::HeaderMap;
use serde::Deserialize;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::mpsc,
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;

use crate::{
    Handshake, HandshakeError, capacity,
    link::{self, Link},
    spdy::{self, Frame},
    websocket,
};

const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const STATUS: u8 = 3;
const RESIZE: u8 = 4;
/// In version 5, a message on this channel closes the channel that it names.
const CLOSE: u8 = 255;

/// The time a SPDY client has to open its streams.
const STREAMS_WAIT: Duration = Duration::from_secs(30);
/// Frames that a SPDY client may send before it has opened all its streams.
const EARLY_FRAMES_MAX: usize = 16;
const EARLY_BYTES_MAX: usize = 256 << 10;
/// The limit on one terminal size, as JSON.
const SIZE_BYTES_MAX: usize = 1024;

/// A transport and a version of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Reports only failures, as plain text.
    WebSocketV1,
    /// Reports every outcome as a `Status`.
    WebSocketV4,
    /// Can also close standard input.
    WebSocketV5,
    /// Has the features of [`Self::WebSocketV5`].
    Spdy,
}

/// A message from the client, on any transport.
enum Event {
    Data(u8, Bytes),
    Closed(u8),
}

#[derive(Deserialize)]
struct TerminalSize {
    #[serde(alias = "Width")]
    width: u16,
    #[serde(alias = "Height")]
    height: u16,
}

/// Picks the protocol for a request with these headers.
///
/// # Errors
/// The request is no upgrade to a known protocol.
pub fn negotiate(request: &HeaderMap) -> Result<Handshake<Protocol>, HandshakeError> {
    let websocket = [
        ("v5.channel.k8s.io", Protocol::WebSocketV5),
        ("v4.channel.k8s.io", Protocol::WebSocketV4),
        ("channel.k8s.io", Protocol::WebSocketV1),
    ];
    Handshake::negotiate(
        request,
        &websocket,
        &[("v4.channel.k8s.io", Protocol::Spdy)],
    )
}

/// Serves an upgraded connection. `open` starts the process, and is polled only once the client is
/// ready. If the client leaves, the stream is cancelled.
///
/// # Errors
/// The connection broke or the client violated the protocol. Other failures go to the client.
pub async fn serve(
    mut io: impl AsyncRead + AsyncWrite + Unpin,
    protocol: Protocol,
    stdio: StdioOptions,
    open: impl Future<Output = Result<Stream, String>>,
) -> io::Result<()> {
    if protocol == Protocol::Spdy {
        spdy::run(&mut io, |link| over_spdy(link, stdio, open)).await?;
    } else {
        websocket::run(&mut io, |link| over_websocket(link, protocol, stdio, open)).await?;
    }
    link::linger(io).await
}

async fn over_websocket(
    Link { incoming, outgoing }: Link<Bytes>,
    protocol: Protocol,
    stdio: StdioOptions,
    open: impl Future<Output = Result<Stream, String>>,
) -> io::Result<()> {
    // Some clients wait for an empty message on their lowest channel.
    let lowest = match (stdio.stdout, stdio.stderr) {
        (true, _) => STDOUT,
        (false, true) => STDERR,
        (false, false) => STATUS,
    };
    link::send(&outgoing, websocket::on_channel(lowest, &[])).await?;
    let events = ReceiverStream::new(incoming).filter_map(move |message| async move {
        let (channel, data) = websocket::split_channel(message)?;
        Some(match (protocol, channel, &data[..]) {
            (Protocol::WebSocketV5, CLOSE, &[closed]) => Event::Closed(closed),
            _ => Event::Data(channel, data),
        })
    });
    let frame = |channel, data: Bytes| Some(websocket::on_channel(channel, &data));
    let outcome = relay(open, events.boxed(), &outgoing, frame).await;
    let report = if protocol == Protocol::WebSocketV1 {
        status::message(&outcome)
    } else {
        Some(status::json(&outcome))
    };
    if let Some(report) = report {
        link::send(&outgoing, websocket::on_channel(STATUS, report.as_bytes())).await?;
    }
    Ok(())
}

async fn over_spdy(
    mut link: Link<Frame>,
    stdio: StdioOptions,
    open: impl Future<Output = Result<Stream, String>>,
) -> io::Result<()> {
    let (streams, early) = timeout(STREAMS_WAIT, accept_streams(&mut link, stdio)).await??;
    let channels: BTreeMap<_, _> = streams
        .iter()
        .map(|(&channel, &id)| (id, channel))
        .collect();
    let frames = stream::iter(early).chain(ReceiverStream::new(link.incoming));
    let events = frames.flat_map(move |frame| stream::iter(spdy_events(&channels, frame)));
    let frame = |channel, data: Bytes| Some(Frame::data(*streams.get(&channel)?, data));
    let outcome = relay(open, events.boxed(), &link.outgoing, frame).await;
    link::send(
        &link.outgoing,
        Frame::data(streams[&STATUS], status::json(&outcome)),
    )
    .await?;
    for stream in streams.into_values() {
        link::send(&link.outgoing, Frame::fin(stream)).await?;
    }
    Ok(())
}

/// Returns the stream of each channel, and the other frames that arrived meanwhile.
async fn accept_streams(
    link: &mut Link<Frame>,
    stdio: StdioOptions,
) -> io::Result<(BTreeMap<u8, u32>, Vec<Frame>)> {
    let mut missing = BTreeMap::from([("error", STATUS)]);
    missing.extend(stdio.stdin.then_some(("stdin", STDIN)));
    missing.extend(stdio.stdout.then_some(("stdout", STDOUT)));
    missing.extend(stdio.stderr.then_some(("stderr", STDERR)));
    missing.extend(stdio.tty.then_some(("resize", RESIZE)));
    let (mut streams, mut early) = (BTreeMap::new(), Vec::new());
    let mut early_bytes = 0;
    while !missing.is_empty() {
        match link
            .incoming
            .recv()
            .await
            .ok_or(io::ErrorKind::UnexpectedEof)?
        {
            Frame::SynStream {
                stream,
                headers,
                fin,
            } => {
                let kind = headers.get("streamtype");
                let reply = match kind.and_then(|kind| missing.remove(kind.as_str())) {
                    Some(channel) => {
                        streams.insert(channel, stream);
                        early.extend(fin.then(|| Frame::fin(stream)));
                        Frame::SynReply { stream }
                    }
                    None => Frame::Reset { stream },
                };
                link::send(&link.outgoing, reply).await?;
            }
            Frame::Data { stream, data, fin }
                if early.len() < EARLY_FRAMES_MAX
                    && early_bytes + data.len() <= EARLY_BYTES_MAX =>
            {
                early_bytes += data.len();
                // A slice would keep its whole read buffer.
                let data = Bytes::copy_from_slice(&data);
                early.push(Frame::Data { stream, data, fin });
            }
            frame if early.len() < EARLY_FRAMES_MAX && !matches!(frame, Frame::Data { .. }) => {
                early.push(frame)
            }
            _ => return Err(io::Error::other("too much data before the last stream")),
        }
    }
    Ok((streams, early))
}

fn spdy_events(channels: &BTreeMap<u32, u8>, frame: Frame) -> Vec<Event> {
    let (stream, data, fin) = match frame {
        Frame::Data { stream, data, fin } => (stream, data, fin),
        Frame::Reset { stream } => (stream, Bytes::new(), true),
        Frame::SynStream { .. } | Frame::SynReply { .. } | Frame::Ping { .. } => return Vec::new(),
    };
    match channels.get(&stream) {
        Some(&channel) if fin => vec![Event::Data(channel, data), Event::Closed(channel)],
        Some(&channel) => vec![Event::Data(channel, data)],
        None => Vec::new(),
    }
}

/// Copies both ways until the process exits, and returns its exit code.
async fn relay<T>(
    open: impl Future<Output = Result<Stream, String>>,
    events: BoxStream<'static, Event>,
    outgoing: &mpsc::Sender<T>,
    frame: impl Fn(u8, Bytes) -> Option<T>,
) -> Result<u8, String> {
    let Stream {
        sender,
        mut receiver,
    } = open.await?;
    let output = async {
        loop {
            let (channel, data) = match Output::recv(&mut receiver).await {
                Ok(Output::Stdout(data)) => (STDOUT, data),
                Ok(Output::Stderr(data)) => (STDERR, data),
                Ok(Output::Exit(code)) => return Ok(code),
                Err(error) => return Err(error.to_string()),
            };
            if let Some(frame) = frame(channel, data) {
                outgoing
                    .send(frame)
                    .await
                    .map_err(|error| error.to_string())?;
            }
        }
    };
    tokio::select! {
        outcome = output => outcome,
        reason = relay_input(events, &sender) => Err(reason),
    }
}

/// Returns the reason that the session cannot continue.
async fn relay_input(mut events: BoxStream<'static, Event>, sender: &Sender) -> String {
    let mut sizes = Vec::new();
    while let Some(event) = events.next().await {
        let input = match event {
            Event::Data(STDIN, data) => {
                for piece in capacity::copies(&data) {
                    let _process_ended = Input::Stdin(piece).send(sender).await;
                }
                continue;
            }
            Event::Closed(STDIN) => Input::CloseStdin,
            Event::Data(RESIZE, data) => match latest_size(&mut sizes, &data) {
                Ok(Some(size)) => Input::Resize {
                    columns: size.width,
                    rows: size.height,
                },
                Ok(None) => continue,
                Err(error) => return format!("malformed terminal size: {error}"),
            },
            Event::Data(..) | Event::Closed(_) => continue,
        };
        // The node's remaining output says why it takes no more input.
        let _process_ended = input.send(sender).await;
    }
    "the client left".to_owned()
}

/// Parses a sequence of JSON objects. An incomplete one stays in `buffer`.
fn latest_size(buffer: &mut Vec<u8>, data: &[u8]) -> serde_json::Result<Option<TerminalSize>> {
    buffer.extend_from_slice(data);
    let mut sizes = serde_json::Deserializer::from_slice(buffer).into_iter();
    let mut latest = None;
    for size in &mut sizes {
        match size {
            Err(error) if error.is_eof() && buffer.len() <= SIZE_BYTES_MAX => break,
            size => latest = Some(size?),
        }
    }
    let parsed = sizes.byte_offset();
    buffer.drain(..parsed);
    Ok(latest)
}
