//! The endpoints of upstreams, and the connections to them: balancing, the pool, HTTP/1 and HTTP/2, and time-outs.

mod clock;
mod endpoint;
mod failure;
pub(crate) mod http1;
pub(crate) mod http2;
mod pool;
mod response;
mod upload;

use std::time::Duration;

pub(crate) use self::{
    clock::{Clock, Limits},
    endpoint::{Endpoint, Lease, Upstream},
    failure::{Failure, Miss},
    pool::Pool,
    response::{Exchange, Feed, UpstreamBody},
    upload::{Source, Upload},
};
use crate::{stream::Stream, tunnel};

/// An endpoint's end of a WebSocket or of another stream.
pub(crate) struct Tunnel {
    stream: Stream,
    idle: Duration,
    _lease: Lease,
}

impl Tunnel {
    pub(crate) fn new(stream: Stream, idle: Duration, _lease: Lease) -> Self {
        Self {
            stream,
            idle,
            _lease,
        }
    }

    /// Returns when both ends are done, or have been silent for the route's idle time.
    pub(crate) async fn join(mut self, client: &mut Stream) {
        tunnel::join(client, &mut self.stream, self.idle).await;
    }
}
