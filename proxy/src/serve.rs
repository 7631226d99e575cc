//! One request, from its parsed head to its answer. `fairlead_routing` decides, and this module acts.
//!
//! A request whose route has no filters and no authentication takes no lock here, and allocates only if its header
//! table must grow. Everything rarer lies behind an `Option` or a `Box`.

mod access_log;
mod authentication;
mod client_certificate;
mod compression;
mod entry;
mod exchange;
mod mirror;
mod own_answer;
mod passwords;
mod watched;

use std::{
    cell::{Cell, OnceCell},
    io,
    path::Path,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Instant,
};

use fairlead_proto_proxy::Traffic;
use fairlead_routing::{Limiter, Peer, Permit, Table};
use http::{Response, request::Parts};

pub(crate) use self::watched::Watched;
use self::{
    access_log::{AccessLog, Lines},
    compression::Compressors,
    entry::Entry,
    exchange::Exchange,
    mirror::Mirrors,
    passwords::Passwords,
};
use crate::{
    body::Body,
    client::Client,
    state::State,
    upstream::{self, Forward},
};

/// The resources of all workers. They outlive every state.
pub(crate) struct Shared {
    /// The zero of the limiter's times.
    started: Instant,
    limiter: Arc<Limiter>,
    passwords: Passwords,
    mirrors: Mirrors,
    compressors: Compressors,
    unmatched: AtomicU64,
    access_log: Option<Arc<AccessLog>>,
}

/// The resources of one worker's requests.
pub(crate) struct Local {
    shared: Arc<Shared>,
    lines: Option<Lines>,
}

/// The facts that one connection's requests share.
#[derive(Default)]
pub(crate) struct Memo {
    peer: OnceCell<Peer>,
    /// An upgraded request counts as running until its connection ends.
    upgrade_permit: Cell<Option<Permit>>,
}

impl Shared {
    /// Opens the files of the access log, which the process can no longer do once it has given up root.
    pub(crate) fn new(access_log: Option<&Path>) -> io::Result<Self> {
        Ok(Self {
            started: Instant::now(),
            limiter: Arc::default(),
            passwords: Passwords::default(),
            mirrors: Mirrors::default(),
            compressors: Compressors::default(),
            unmatched: AtomicU64::new(0),
            access_log: access_log.map(AccessLog::open).transpose()?.map(Arc::new),
        })
    }

    /// The counts of requests. Those of endpoints and connections are left empty.
    pub(crate) fn traffic(&self, table: &Table) -> Traffic {
        Traffic {
            unmatched: self.unmatched.load(Relaxed),
            ..table.traffic()
        }
    }

    /// Blocks until the lines that workers have handed over are written, or for 2 s.
    pub(crate) fn flush(&self) {
        if let Some(log) = &self.access_log {
            log.flush();
        }
    }
}

impl Local {
    pub(crate) fn new(shared: &Arc<Shared>) -> Self {
        Self {
            shared: shared.clone(),
            lines: shared.access_log.clone().map(Lines::new),
        }
    }

    /// Hands the buffered lines of the access log to its writer.
    pub(crate) fn tick(&self) {
        if let Some(lines) = &self.lines {
            lines.hand_over();
        }
    }
}

/// Answers a request, from an endpoint or by itself.
pub(crate) async fn serve(
    client: &Rc<Client>,
    state: &State,
    head: &mut Parts,
    body: &mut Body,
) -> Response<Body> {
    let mut exchange = Exchange::new(client, &state.table, head);
    let forward = match exchange.prepare(head, body).await {
        Ok(forward) => Forward {
            routed_by: Some(state),
            ..forward
        },
        Err(own) => return exchange.finish(Err(own)),
    };
    let outcome = upstream::send(client, forward, head, std::mem::take(body)).await;
    let answer = exchange.receive(outcome);
    exchange.finish(answer)
}

/// Writes the access log's line for a handshake that failed over the client's certificate.
pub(crate) fn log_refused_handshake(client: &Client, reason: &str) {
    let state = client.worker.state_of(&client.port);
    if let Some(tls) = &client.tls
        && state.table.settings().logs_requests
    {
        Entry::refused_handshake(&client.worker, client.peer.ip(), &tls.server_name, reason);
    }
}

/// Reads and discards a short answer, so that its connection can be used again.
async fn drain(mut body: Body) {
    use http_body_util::BodyExt as _;
    const BYTES_MAX: usize = 64 << 10;

    let mut bytes = 0;
    while bytes <= BYTES_MAX
        && let Some(Ok(frame)) = body.frame().await
    {
        bytes += frame.data_ref().map_or(0, |data| data.len());
    }
}
