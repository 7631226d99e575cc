//! Accepts the peers' connections, and writes their flows to the maps.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use super::channel::{Channel, End, invalid};
use super::{Completions, Peer, SILENCE_MAX, wire};

const LISTEN_PAUSE: Duration = Duration::from_secs(1);

/// Hands each peer's connections to its inbox, and closes all others.
pub(super) async fn keep_listening(port: u16, inboxes: BTreeMap<IpAddr, mpsc::Sender<TcpStream>>) {
    let mut logged = None;
    loop {
        let Err(error) = listen(port, &inboxes).await;
        if logged.replace(error.kind()) != Some(error.kind()) {
            tracing::warn!(port, %error, "no flows are received; free failover.sync.port, or change it");
        }
        sleep(LISTEN_PAUSE).await;
    }
}

async fn listen(
    port: u16,
    inboxes: &BTreeMap<IpAddr, mpsc::Sender<TcpStream>>,
) -> io::Result<Infallible> {
    let any: IpAddr = if inboxes.keys().all(IpAddr::is_ipv4) {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let listener = TcpListener::bind((any, port)).await?;
    loop {
        let (stream, from) = listener.accept().await?;
        if let Some(inbox) = inboxes.get(&from.ip().to_canonical()) {
            let _busy = inbox.try_send(stream);
        }
    }
}

/// Serves the peer's newest connection.
pub(super) async fn keep_receiving(
    peer: Peer,
    mut connections: mpsc::Receiver<TcpStream>,
    completions: watch::Sender<Completions>,
) {
    let mut warned = None;
    let mut next = connections.recv().await;
    while let Some(stream) = next {
        let error = tokio::select! {
            newer = connections.recv() => {
                next = newer;
                continue;
            }
            Err(error) = receive(&peer, stream, &completions) => error,
        };
        let problem = error.to_string();
        if error.kind() != io::ErrorKind::InvalidData {
            warned = None;
            tracing::info!(peer = %peer.address, problem, "the peer's flows have stopped");
        } else if warned.replace(problem.clone()).as_ref() != Some(&problem) {
            tracing::warn!(peer = %peer.address, problem, "the peer's flows are refused");
        }
        next = connections.recv().await;
    }
}

async fn receive(
    peer: &Peer,
    stream: TcpStream,
    completions: &watch::Sender<Completions>,
) -> io::Result<Infallible> {
    let secret = peer.secret();
    let mut channel = timeout(SILENCE_MAX, Channel::open(stream, &secret, End::Receiver)).await??;
    // The first frame only proves the secret.
    timeout(SILENCE_MAX, channel.receive()).await??;
    tracing::info!(peer = %peer.address, "receiving the peer's flows");
    let (mut unknown, mut was_full) = (BTreeSet::new(), false);
    let mut asked_at = channel.ask_for_round().await?;
    loop {
        let frame = timeout(SILENCE_MAX, channel.receive()).await??;
        let records = wire::decode(&frame).ok_or_else(|| invalid("a record is malformed"))?;
        if records.is_empty() {
            // The files change one after the other. A new connection brings the skipped records again.
            if unknown
                .iter()
                .any(|backend| peer.dataplane.has_backend(*backend))
            {
                return Err(io::Error::other(
                    "a server is new here, so all flows are fetched again",
                ));
            }
            completions.send_modify(|completions| {
                completions.insert(peer.address, Some(asked_at..Instant::now()));
            });
            asked_at = channel.ask_for_round().await?;
            continue;
        }
        let dataplane = Arc::clone(&peer.dataplane);
        let writing = tokio::task::spawn_blocking(move || dataplane.write_copies(&records));
        let skipped = writing.await??;
        unknown.extend(skipped.backends);
        if skipped.without_space > 0 && !std::mem::replace(&mut was_full, true) {
            tracing::warn!(peer = %peer.address, "the peer's flows do not fit; give both the same node.flows");
        }
    }
}
