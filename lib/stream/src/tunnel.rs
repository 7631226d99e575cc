//! Carries a [`Stream`] over one `Node.Tunnel` call on the agent's connection.
//!
//! The control plane sends `OpenTunnel` through the session, the agent calls [`connect`], and the
//! control plane answers the call with [`accept`].
//!
//! Each end announces a window and returns credit as its reader consumes chunks, so it always has
//! capacity for the next frame. HTTP/2's flow control alone is not enough: a cancellation would wait
//! behind unread data, and that data would use up the window that the session shares.

mod pump;

use fairlead_proto::{
    call,
    tunnel::{OpenTunnel, TunnelFrame},
};
use tokio::sync::mpsc;
use tokio_stream::{StreamExt, wrappers::ReceiverStream};
use tonic::{Status, transport::Channel};

pub use self::pump::WINDOW_CHUNKS;
use crate::Stream;

/// The HTTP/2 connection window for a server that accepts tunnels.
///
/// Each tunnel may have 1 MiB under way. The default connection window is also 1 MiB, so one busy
/// tunnel would hold up the node's heartbeats. This window takes a thousand. It reserves no memory.
pub const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;

/// Frames that wait for the HTTP/2 connection.
const OUTGOING_FRAMES_MAX: usize = 8;

/// Opens the tunnel that the control plane asked for, and returns the agent's end. If the call
/// fails, the receiver reports the reason and the sender is closed.
pub fn connect(channel: Channel, open: &OpenTunnel) -> Stream {
    let (tunnel, window) = (open.tunnel_id.clone(), open.window);
    let first = TunnelFrame {
        tunnel_id: tunnel.clone(),
        window: WINDOW_CHUNKS,
        ..TunnelFrame::default()
    };
    let (outgoing, frames) = mpsc::channel(OUTGOING_FRAMES_MAX);
    let frames = tokio_stream::once(first).chain(ReceiverStream::new(frames));
    let (stream, local) = Stream::pair();
    tokio::spawn(async move {
        match call::tunnel(channel, frames).await {
            Ok(incoming) => pump::run(local, window, incoming, outgoing).await,
            Err(status) => {
                tracing::warn!(tunnel, error = status.message(), "cannot open a tunnel");
                local.sender.fail(status.message());
            }
        }
    });
    stream
}

/// Accepts an agent's call, whose `first` frame the caller has read to identify the tunnel. Returns
/// the control plane's end and the body of the call's response.
pub fn accept(
    first: TunnelFrame,
    rest: impl tokio_stream::Stream<Item = Result<TunnelFrame, Status>> + Send + Unpin + 'static,
) -> (
    Stream,
    impl tokio_stream::Stream<Item = Result<TunnelFrame, Status>>,
) {
    let window = first.window;
    let incoming = tokio_stream::once(Ok(first)).chain(rest);
    let (outgoing, frames) = mpsc::channel(OUTGOING_FRAMES_MAX);
    let (stream, local) = Stream::pair();
    tokio::spawn(pump::run(local, window, incoming, outgoing));
    (stream, ReceiverStream::new(frames).map(Ok))
}
