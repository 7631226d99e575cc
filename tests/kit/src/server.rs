//! An HTTP/1 server that stands in for a remote peer.

mod listener;
mod raw;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::{Request, Response};
use tokio::runtime::Runtime;
use tokio::sync::{Notify, oneshot};
use tokio_rustls::rustls::pki_types::CertificateDer;

pub use self::listener::Listener;
pub use self::raw::STALL;

/// How long a dropped server waits for a handler that blocks.
const STOP_WAIT: Duration = Duration::from_secs(5);

/// A handler's response.
pub type Reply = Response<Full<Bytes>>;

/// A reply without headers.
///
/// # Panics
/// `status` is not between 100 and 999.
pub fn reply(status: u16, body: impl Into<Bytes>) -> Reply {
    let response = Response::builder().status(status);
    response.body(Full::new(body.into())).expect("a status")
}

/// An extension of each request whose client has shown a certificate. The client's own comes first.
#[derive(Clone, Debug)]
pub struct ClientChain(pub Vec<CertificateDer<'static>>);

/// A request that waits until the test answers it.
pub struct Call {
    /// Its body may still be arriving.
    pub request: Request<Incoming>,
    /// If the test drops this, the client gets no response.
    pub reply: oneshot::Sender<Reply>,
}

/// A running server, made by a [`Listener`]. It keeps an `R` of each request.
///
/// It has a thread of its own, so it serves blocking and async tests alike. Dropping it closes its port and all its
/// connections.
#[must_use = "a server stops when it is dropped"]
pub struct Server<R = Request<Bytes>> {
    address: Option<SocketAddr>,
    scheme: &'static str,
    log: Arc<Log<R>>,
    runtime: Option<Runtime>,
}

impl<R> Server<R> {
    /// Where it listens.
    ///
    /// # Panics
    /// It listens at a Unix socket.
    pub fn address(&self) -> SocketAddr {
        self.address.expect("the server listens at a TCP port")
    }

    /// The port of [`Self::address`].
    pub fn port(&self) -> u16 {
        self.address().port()
    }

    /// The scheme and the address, without a final slash.
    pub fn url(&self) -> String {
        format!("{}://{}", self.scheme, self.address())
    }

    /// The requests that nobody has taken, oldest first. A request is here before its client has the reply.
    pub fn requests(&self) -> Vec<R>
    where
        R: Clone,
    {
        self.log.entries().iter().cloned().collect()
    }

    /// Removes and returns all requests.
    pub fn take_all(&self) -> Vec<R> {
        self.log.entries().drain(..).collect()
    }

    /// Removes and returns the oldest request.
    pub fn take(&self) -> Option<R> {
        self.log.entries().pop_front()
    }

    /// Like [`Self::take`], but waits for a request. It has no deadline of its own.
    pub async fn next(&self) -> R {
        loop {
            let grown = self.log.grown.notified();
            if let Some(request) = self.take() {
                return request;
            }
            grown.await;
        }
    }
}

impl<R> Drop for Server<R> {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // tokio lets no async test wait for a runtime on the test's own thread.
            let _stopped = thread::spawn(|| runtime.shutdown_timeout(STOP_WAIT)).join();
        }
    }
}

struct Log<R> {
    entries: Mutex<VecDeque<R>>,
    grown: Notify,
}

impl<R> Log<R> {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            entries: Mutex::default(),
            grown: Notify::new(),
        })
    }

    fn entries(&self) -> MutexGuard<'_, VecDeque<R>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, entry: R) {
        self.entries().push_back(entry);
        self.grown.notify_waiters();
    }
}

#[cfg(test)]
mod tests;
