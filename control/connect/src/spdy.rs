//! A client's SPDY connection as a [`Link`].

use std::{convert::identity, io};

pub(crate) use fairlead_stream::spdy::{Codec, Frame, Headers};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::codec::Framed;

use crate::{
    capacity::Meter,
    link::{self, Link, Received, Wire},
};

/// Runs a session that exchanges all frames except pings.
pub(crate) async fn run<F: Future<Output = io::Result<()>>>(
    io: impl AsyncRead + AsyncWrite + Unpin,
    session: impl FnOnce(Link<Frame>) -> F,
) -> io::Result<()> {
    let meter = Meter::default();
    let frames = Framed::new(meter.wrap(io), Codec::default());
    link::run(frames, meter, identity, session).await
}

impl Wire for Frame {
    type Payload = Self;

    fn wrap(payload: Self) -> Self {
        payload
    }

    fn classify(self) -> Received<Self> {
        match self {
            Self::Ping { id } if id % 2 == 1 => Received::Ping(Some(self)),
            Self::Ping { .. } => Received::Ignored,
            frame => Received::Payload(frame),
        }
    }

    /// Odd ids are the client's. It ignores one that it has not sent.
    fn heartbeat() -> Self {
        Self::Ping { id: u32::MAX }
    }

    fn close() -> Option<Self> {
        None
    }
}
