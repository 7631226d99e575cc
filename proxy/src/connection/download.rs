//! The rest of a long response, which passes from the endpoint's socket to the client's without a copy.
//!
//! hyper writes the head and the first bytes. `http1` then takes the stream from it, as it does from an idle connection.

use std::task::{Context, Poll, ready};

use http::{
    Response,
    header::{CONNECTION, CONTENT_LENGTH},
};
use hyper::body::Body as _;

use crate::{pipe::Pipe, response_body::ResponseBody, stream::Stream};

/// Fewer bytes are copied in less time than a pipe takes to set up.
const BYTES_MIN: u64 = 128 << 10;
/// They move up to 2 MiB. tokio's own budget would let one download hold its thread for 16 MiB.
const TURN_STEPS_MAX: usize = 16;

pub(super) struct Download {
    body: ResponseBody,
    pipe: Pipe,
}

impl Download {
    /// Whether the response is long, and hyper would neither cut it nor close the connection after it.
    pub(super) fn suits(response: &Response<ResponseBody>) -> bool {
        let length = response.body().size_hint().exact();
        length.is_some_and(|length| {
            let announced = response.headers().get(CONTENT_LENGTH);
            length >= BYTES_MIN
                && announced == Some(&length.into())
                && !response.headers().contains_key(CONNECTION)
        })
    }

    /// Takes the body, if its rest is long and lies unchanged in a socket.
    pub(super) fn take(body: &mut ResponseBody) -> Option<Box<Self>> {
        body.bytes_to_splice().filter(|&left| left >= BYTES_MIN)?;
        let pipe = Pipe::new()?;
        let body = std::mem::take(body);
        Some(Box::new(Self { body, pipe }))
    }

    /// Tells whether all is sent or the download has failed. `None` if other tasks are due.
    ///
    /// After each step, `set_waiting` learns whether bytes wait for the client.
    pub(super) fn poll_turn(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut Stream,
        mut set_waiting: impl FnMut(bool),
    ) -> Poll<Option<bool>> {
        for _ in 0..TURN_STEPS_MAX {
            let step = match self.pipe.is_empty() {
                true if self.body.is_end_stream() => return Poll::Ready(Some(true)),
                true => match self.body.poll_splice(cx, &mut self.pipe) {
                    Poll::Ready(filled) => filled.is_ok(),
                    Poll::Pending if !client.ahead().is_empty() => return Poll::Pending,
                    // This notices a client that leaves while the endpoint pauses.
                    Poll::Pending => ready!(client.poll_read_ahead(cx)).is_ok(),
                },
                false => match client.bare_socket() {
                    Some(socket) => ready!(self.pipe.poll_drain(cx, &socket)).is_ok(),
                    None => false,
                },
            };
            if !step {
                return Poll::Ready(Some(false));
            }
            set_waiting(!self.pipe.is_empty());
        }
        Poll::Ready(None)
    }
}
