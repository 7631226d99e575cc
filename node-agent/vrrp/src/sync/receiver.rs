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

/// Serves the peer's newest connection that has proved the secret. Anybody on the segment can connect from its address.
pub(super) async fn keep_receiving(
    peer: Peer,
    connections: mpsc::Receiver<TcpStream>,
    completions: watch::Sender<Completions>,
) {
    let (proven, channels) = mpsc::channel(1);
    tokio::join!(
        keep_proving(peer.address, peer.secret(), connections, proven),
        keep_serving(&peer, channels, &completions),
    );
}

/// Hands on each connection that proves the secret before a newer one arrives.
async fn keep_proving(
    address: IpAddr,
    secret: Vec<u8>,
    mut connections: mpsc::Receiver<TcpStream>,
    proven: mpsc::Sender<Channel<TcpStream>>,
) {
    let mut warned = None;
    let mut next = connections.recv().await;
    while let Some(stream) = next {
        let proof = tokio::select! {
            newer = connections.recv() => {
                next = newer;
                continue;
            }
            proof = prove(stream, &secret) => proof,
        };
        match proof {
            Ok(channel) => {
                warned = None;
                let _ended = proven.send(channel).await;
            }
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                warn_once(address, &error, &mut warned);
            }
            Err(error) => tracing::debug!(peer = %address, %error, "a connection proved no secret"),
        }
        next = connections.recv().await;
    }
}

async fn prove(stream: TcpStream, secret: &[u8]) -> io::Result<Channel<TcpStream>> {
    let mut channel = timeout(SILENCE_MAX, Channel::open(stream, secret, End::Receiver)).await??;
    // The first frame only proves the secret.
    timeout(SILENCE_MAX, channel.receive()).await??;
    Ok(channel)
}

async fn keep_serving(
    peer: &Peer,
    mut channels: mpsc::Receiver<Channel<TcpStream>>,
    completions: &watch::Sender<Completions>,
) {
    let mut warned = None;
    let mut next = channels.recv().await;
    while let Some(channel) = next {
        let error = tokio::select! {
            newer = channels.recv() => {
                next = newer;
                continue;
            }
            Err(error) = receive(peer, channel, completions) => error,
        };
        if error.kind() == io::ErrorKind::InvalidData {
            warn_once(peer.address, &error, &mut warned);
        } else {
            warned = None;
            let problem = error.to_string();
            tracing::info!(peer = %peer.address, problem, "the peer's flows have stopped");
        }
        next = channels.recv().await;
    }
}

/// Logs a refusal, unless the previous one had the same cause.
fn warn_once(address: IpAddr, error: &io::Error, warned: &mut Option<String>) {
    let problem = error.to_string();
    if warned.replace(problem.clone()).as_ref() != Some(&problem) {
        tracing::warn!(peer = %address, problem, "the peer's flows are refused");
    }
}

async fn receive(
    peer: &Peer,
    mut channel: Channel<TcpStream>,
    completions: &watch::Sender<Completions>,
) -> io::Result<Infallible> {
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Puts a new connection into `inbox`, and returns its sending end.
    async fn dial(inbox: &mpsc::Sender<TcpStream>, secret: &[u8]) -> Channel<TcpStream> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let stream = TcpStream::connect(address).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        inbox.send(accepted).await.unwrap();
        Channel::open(stream, secret, End::Sender).await.unwrap()
    }

    #[tokio::test]
    async fn only_a_connection_with_the_secret_is_handed_on() {
        let (inbox, connections) = mpsc::channel(1);
        let (proven, mut channels) = mpsc::channel(1);
        let (address, secret) = (IpAddr::from(Ipv4Addr::LOCALHOST), b"one".to_vec());
        tokio::spawn(keep_proving(address, secret, connections, proven));
        let _silent = dial(&inbox, b"two").await;
        let mut stranger = dial(&inbox, b"two").await;
        assert!(stranger.end_round().await.is_err());
        assert!(channels.is_empty());

        let mut peer = dial(&inbox, b"one").await;
        peer.send(Vec::new()).await.unwrap();
        peer.send(b"flows".to_vec()).await.unwrap();
        let mut served = channels.recv().await.unwrap();
        assert_eq!(served.receive().await.unwrap(), b"flows");
    }
}
