//! Copies flow entries and affinities between balancers, whichever of them is the master.
//!
//! Each balancer dials each peer and sends its whole table, and then the changes. It finds them by
//! reading the maps in rounds, so the packet path does no extra work. A frame without records ends
//! a round, and the peer asks for the next by another. So rounds cannot queue up while a link is
//! down, and later pass for new ones. Nothing is sent about removals: each balancer's sweep expires
//! its own entries.

pub(crate) mod channel;
mod ledger;
mod receiver;
mod sender;
pub(crate) mod wire;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fairlead_dataplane::Dataplane;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::settings::SyncSettings;

/// The longest wait for the peers to get the newest flows.
const FLUSH_MAX: Duration = Duration::from_secs(2);
/// A connection ends after this time without a frame.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// For each peer, the time of its last whole round. This machine has all flows from before its start.
pub(crate) type Completions = BTreeMap<IpAddr, Option<Range<Instant>>>;

/// The tasks of the sync. They end with this value.
pub(crate) struct FlowSync {
    settings: SyncSettings,
    tasks: JoinSet<()>,
    /// For each connected peer, the start of the last round that it has whole.
    rounds: Vec<watch::Receiver<Option<Instant>>>,
    /// A change ends the senders' pauses.
    hurry: watch::Sender<()>,
    completions: watch::Sender<Completions>,
}

/// The inputs of the two tasks for one peer.
#[derive(Clone)]
struct Peer {
    address: IpAddr,
    settings: SyncSettings,
    dataplane: Arc<Dataplane>,
}

impl FlowSync {
    pub(crate) fn start(
        settings: SyncSettings,
        dataplane: &Arc<Dataplane>,
        completions: &watch::Sender<Completions>,
    ) -> Self {
        completions.send_replace(settings.peers.iter().map(|peer| (*peer, None)).collect());
        let (mut tasks, mut rounds, mut inboxes) = (JoinSet::new(), Vec::new(), BTreeMap::new());
        let hurry = watch::Sender::new(());
        for &address in &settings.peers {
            let peer = Peer {
                address,
                settings: settings.clone(),
                dataplane: Arc::clone(dataplane),
            };
            let (sent, round) = watch::channel(None);
            let (inbox, connections) = mpsc::channel(1);
            tasks.spawn(sender::keep_sending(peer.clone(), sent, hurry.subscribe()));
            tasks.spawn(receiver::keep_receiving(
                peer,
                connections,
                completions.clone(),
            ));
            rounds.push(round);
            inboxes.insert(address, inbox);
        }
        tasks.spawn(receiver::keep_listening(settings.port, inboxes));
        Self {
            settings,
            tasks,
            rounds,
            hurry,
            completions: completions.clone(),
        }
    }

    pub(crate) fn settings(&self) -> &SyncSettings {
        &self.settings
    }

    /// Starts the next rounds without their pauses.
    pub(crate) fn hurry(&self) {
        self.hurry.send_replace(());
    }

    /// Waits until all connected peers have the flows of this moment.
    pub(crate) async fn flush(&mut self) {
        let now = Instant::now();
        self.hurry();
        for round in &mut self.rounds {
            let sent = round.wait_for(|began| began.is_none_or(|began| began >= now));
            let _late = tokio::time::timeout_at((now + FLUSH_MAX).into(), sent).await;
        }
    }

    /// Ends the tasks, and frees the port.
    pub(crate) async fn stop(mut self) {
        self.tasks.shutdown().await;
        self.completions.send_replace(Completions::new());
    }
}

impl Peer {
    /// The secret of a [`channel`].
    fn secret(&self) -> Vec<u8> {
        [self.settings.key, self.settings.hash_seed].concat()
    }
}
