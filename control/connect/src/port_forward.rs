//! Kubernetes' port forwarding. Each TCP connection has a data channel and an error channel to the
//! client, and its own stream to the node.

#[cfg(test)]
mod tests;

use std::{collections::HashMap, io, num::NonZeroU16};

use bytes::Bytes;
use fairlead_stream::{Receiver, Sender, Stream};
use http::HeaderMap;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::mpsc,
    task::JoinSet,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    Handshake, HandshakeError, capacity,
    link::{self, Link},
    spdy::{self, Frame, Headers},
    websocket,
};

/// Ports of one [`Protocol::Channels`] session. Each takes two of the 256 channels.
pub const PORTS_MAX: usize = 128;
/// Open connections of one SPDY session. Further ones are refused.
const CONNECTIONS_MAX: usize = 512;
/// kubectl's request ids are small numbers.
const REQUEST_ID_BYTES_MAX: usize = 128;

/// A transport for forwarded connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The client opens two SPDY streams for each connection.
    Spdy,
    /// The same, inside WebSocket messages.
    SpdyOverWebSocket,
    /// WebSocket channels carry one connection to each port that the request names.
    Channels,
}

/// Picks the protocol for a request with these headers.
///
/// # Errors
/// The request is no upgrade to a known protocol.
pub fn negotiate(request: &HeaderMap) -> Result<Handshake<Protocol>, HandshakeError> {
    let websocket = [
        ("SPDY/3.1+portforward.k8s.io", Protocol::SpdyOverWebSocket),
        ("v4.channel.k8s.io", Protocol::Channels),
    ];
    Handshake::negotiate(
        request,
        &websocket,
        &[("portforward.k8s.io", Protocol::Spdy)],
    )
}

/// Serves an upgraded connection. `open` connects to a port of the pod. Only
/// [`Protocol::Channels`] uses `ports`, up to [`PORTS_MAX`] of them.
///
/// # Errors
/// The connection broke or the client violated the protocol. Other failures go to the client.
pub async fn serve<F: Future<Output = Result<Stream, String>> + Send + 'static>(
    mut io: impl AsyncRead + AsyncWrite + Unpin,
    protocol: Protocol,
    ports: Vec<u16>,
    open: impl Fn(u16) -> F,
) -> io::Result<()> {
    match protocol {
        Protocol::Spdy => spdy::run(&mut io, |link| over_spdy(link, open)).await?,
        Protocol::SpdyOverWebSocket => {
            let tunnel =
                |link| spdy::run(websocket::into_bytes(link), |link| over_spdy(link, open));
            websocket::run(&mut io, tunnel).await?;
        }
        Protocol::Channels => {
            websocket::run(&mut io, |link| over_channels(link, ports, open)).await?
        }
    }
    link::linger(io).await
}

async fn over_channels<F: Future<Output = Result<Stream, String>> + Send + 'static>(
    mut link: Link<Bytes>,
    ports: Vec<u16>,
    open: impl Fn(u16) -> F,
) -> io::Result<()> {
    let (mut uploads, mut downloads) = (HashMap::new(), JoinSet::new());
    let mut bridges = JoinSet::new();
    for (channel, port) in (0..u8::MAX).step_by(2).zip(ports) {
        for channel in [channel, channel + 1] {
            link::send(
                &link.outgoing,
                websocket::on_channel(channel, &port.to_le_bytes()),
            )
            .await?;
        }
        let (near, far) = Stream::pair();
        bridges.spawn(bridge(far, open(port)));
        uploads.insert(channel, near.sender);
        let frame = |channel, data: Bytes| websocket::on_channel(channel, &data);
        downloads.spawn(download(
            near.receiver,
            link.outgoing.clone(),
            [channel, channel + 1],
            frame,
        ));
    }
    let upload = async move {
        while let Some(message) = link.incoming.recv().await {
            if let Some((channel, data)) = websocket::split_channel(message)
                && let Some(upload) = uploads.get(&channel)
            {
                for piece in capacity::copies(&data) {
                    let _pod_closed = upload.send(piece).await;
                }
            }
        }
        uploads.into_values().for_each(Sender::finish);
    };
    tokio::select! {
        () = upload => drop(bridges.join_all().await),
        _ = downloads.join_all() => {}
    }
    Ok(())
}

/// The forwarded connections of a SPDY session.
#[derive(Default)]
struct Connections {
    /// Error streams that wait for their data stream, by request id.
    pending: HashMap<Option<String>, u32>,
    /// By data stream.
    open: HashMap<u32, Connection>,
    /// Each task returns its data stream.
    tasks: JoinSet<u32>,
}

struct Connection {
    /// `None` after the client's half-close.
    upload: Option<Sender>,
    _stop_download: DropGuard,
}

async fn over_spdy<F: Future<Output = Result<Stream, String>> + Send + 'static>(
    Link {
        mut incoming,
        outgoing,
    }: Link<Frame>,
    open: impl Fn(u16) -> F,
) -> io::Result<()> {
    let mut connections = Connections::default();
    while let Some(frame) = incoming.recv().await {
        while let Some(ended) = connections.tasks.try_join_next() {
            connections.open.remove(&ended?);
        }
        match frame {
            Frame::SynStream {
                stream,
                headers,
                fin,
            } => {
                let admission = connections.admit(stream, headers);
                let reply = match admission {
                    Admission::Refused => Frame::Reset { stream },
                    Admission::Pending | Admission::Paired { .. } => Frame::SynReply { stream },
                };
                link::send(&outgoing, reply).await?;
                if let Admission::Paired { errors, port } = admission {
                    connections.start([stream, errors], open(port), outgoing.clone());
                    connections.upload(stream, Bytes::new(), fin).await;
                }
            }
            Frame::Data { stream, data, fin } => connections.upload(stream, data, fin).await,
            Frame::Reset { stream } => {
                connections.open.remove(&stream);
                connections.pending.retain(|_, errors| *errors != stream);
            }
            Frame::SynReply { .. } | Frame::Ping { .. } => {}
        }
    }
    connections.open.clear();
    connections.tasks.join_all().await;
    Ok(())
}

/// The verdict on a new SPDY stream.
enum Admission {
    Refused,
    Pending,
    Paired { errors: u32, port: u16 },
}

impl Connections {
    /// Pairs a data stream with the error stream that the client opened before it.
    fn admit(&mut self, stream: u32, mut headers: Headers) -> Admission {
        let request = headers.remove("requestid");
        let port = headers.get("port").and_then(|port| port.parse().ok());
        let has_capacity = self.pending.len() + self.tasks.len() < CONNECTIONS_MAX
            && request
                .as_ref()
                .is_none_or(|id| id.len() <= REQUEST_ID_BYTES_MAX);
        match (
            headers.get("streamtype").map(String::as_str),
            port.map(NonZeroU16::get),
        ) {
            (Some("error"), Some(_)) if has_capacity => {
                self.pending.insert(request, stream);
                Admission::Pending
            }
            (Some("data"), Some(port)) => match self.pending.remove(&request) {
                Some(errors) => Admission::Paired { errors, port },
                None => Admission::Refused,
            },
            _ => Admission::Refused,
        }
    }

    fn start(
        &mut self,
        streams @ [data, _]: [u32; 2],
        open: impl Future<Output = Result<Stream, String>> + Send + 'static,
        outgoing: mpsc::Sender<Frame>,
    ) {
        let (Stream { sender, receiver }, far) = Stream::pair();
        let stop = CancellationToken::new();
        let connection = Connection {
            upload: Some(sender),
            _stop_download: stop.clone().drop_guard(),
        };
        self.open.insert(data, connection);
        let downloading = async move {
            let copying = download(receiver, outgoing.clone(), streams, Frame::data);
            stop.run_until_cancelled(copying).await;
            // kubectl keeps its local socket open until both streams have ended.
            for stream in streams {
                let _client_left = outgoing.send(Frame::fin(stream)).await;
            }
        };
        self.tasks.spawn(async move {
            tokio::join!(bridge(far, open), downloading);
            data
        });
    }

    async fn upload(&mut self, stream: u32, data: Bytes, fin: bool) {
        let Some(Connection { upload, .. }) = self.open.get_mut(&stream) else {
            return;
        };
        if let Some(upload) = upload {
            for piece in capacity::copies(&data) {
                let _pod_closed = upload.send(piece).await;
            }
        }
        if let Some(upload) = upload.take_if(|_| fin) {
            upload.finish();
        }
    }
}

/// Joins `local` to the node's stream once that is open. The session meanwhile serves other
/// connections.
async fn bridge(local: Stream, open: impl Future<Output = Result<Stream, String>>) {
    match open.await {
        Ok(node) => {
            tokio::join!(
                local.receiver.forward(node.sender),
                node.receiver.forward(local.sender)
            );
        }
        Err(reason) => local.sender.fail(reason),
    }
}

/// Sends the pod's bytes on the channel `data`, and a failure on the channel `errors`.
async fn download<C: Copy, T>(
    mut receiver: Receiver,
    outgoing: mpsc::Sender<T>,
    [data, errors]: [C; 2],
    frame: fn(C, Bytes) -> T,
) -> io::Result<()> {
    loop {
        match receiver.recv().await {
            Ok(Some(chunk)) => link::send(&outgoing, frame(data, chunk.data)).await?,
            Ok(None) => return Ok(()),
            Err(error) => {
                return link::send(&outgoing, frame(errors, error.to_string().into())).await;
            }
        }
    }
}
