//! Sends this machine's flows to one peer.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fairlead_dataplane::Dataplane;
use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::channel::{Channel, End};
use super::ledger::Ledger;
use super::{Peer, SILENCE_MAX, wire};

/// The least pause between two rounds. A takeover finds the flows that are older.
const ROUND_PAUSE: Duration = Duration::from_millis(100);
/// The pause is at least this many times the reading of the maps, which limits it to 10 % of a CPU.
const PAUSE_PER_READING: u32 = 9;
const DIAL_PAUSE: Duration = Duration::from_millis(500);
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// A connection ends if the peer acknowledges nothing for this long.
const UNACKNOWLEDGED_MS_MAX: u32 = 5_000;
/// The silence after which TCP probes the peer.
const PROBE_PERIOD_S: u32 = 1;
/// A frame is closed once it has this size.
const FRAME_BYTES: usize = 1 << 16;

/// Dials the peer again and again. `sent` gets the start of each round that the peer has whole.
/// A change of `hurry` starts the next round without a pause.
pub(super) async fn keep_sending(
    peer: Peer,
    sent: watch::Sender<Option<Instant>>,
    mut hurry: watch::Receiver<()>,
) {
    let mut logged = None;
    loop {
        let Err(error) = send(&peer, &sent, &mut hurry).await;
        sent.send_replace(None);
        if logged.replace(error.kind()) != Some(error.kind()) {
            tracing::info!(peer = %peer.address, %error, "the peer gets no flows");
        }
        sleep(DIAL_PAUSE).await;
    }
}

async fn send(
    peer: &Peer,
    sent: &watch::Sender<Option<Instant>>,
    hurry: &mut watch::Receiver<()>,
) -> io::Result<Infallible> {
    let mut channel = timeout(DIAL_TIMEOUT, dial(peer)).await??;
    let mut ledger = Ledger::default();
    // The peer checks the secret before the table is read for it.
    timeout(SILENCE_MAX, channel.end_round()).await??;
    let mut pause = ROUND_PAUSE;
    loop {
        let _paused_in_full = timeout(pause, hurry.changed()).await;
        let (began, dataplane) = (Instant::now(), Arc::clone(&peer.dataplane));
        let reading = tokio::task::spawn_blocking(move || (round(&dataplane, &mut ledger), ledger));
        let frames;
        (frames, ledger) = reading.await?;
        pause = (began.elapsed() * PAUSE_PER_READING).max(ROUND_PAUSE);
        for frame in frames? {
            channel.send(frame).await?;
        }
        timeout(SILENCE_MAX, channel.end_round()).await??;
        sent.send_replace(Some(began));
    }
}

async fn dial(peer: &Peer) -> io::Result<Channel<TcpStream>> {
    let stream = TcpStream::connect(SocketAddr::new(peer.address, peer.settings.port)).await?;
    stream.set_nodelay(true)?;
    setsockopt(&stream, sockopt::TcpUserTimeout, &UNACKNOWLEDGED_MS_MAX)?;
    // While the peer handles a round, only these probes can go unacknowledged.
    setsockopt(&stream, sockopt::KeepAlive, &true)?;
    setsockopt(&stream, sockopt::TcpKeepIdle, &PROBE_PERIOD_S)?;
    setsockopt(&stream, sockopt::TcpKeepInterval, &PROBE_PERIOD_S)?;
    Channel::open(stream, &peer.secret(), End::Sender).await
}

/// Reads the maps, and returns the frames of the records that are due.
fn round(dataplane: &Dataplane, ledger: &mut Ledger) -> io::Result<Vec<Vec<u8>>> {
    let (now, mut frames, mut frame) = (Instant::now(), Vec::new(), Vec::new());
    dataplane.read_copies(|sighting| {
        if ledger.is_due(sighting, now) {
            wire::encode(&sighting.record, &mut frame);
        }
        if frame.len() >= FRAME_BYTES {
            frames.push(std::mem::take(&mut frame));
        }
    })?;
    ledger.end_round();
    if !frame.is_empty() {
        frames.push(frame);
    }
    Ok(frames)
}
