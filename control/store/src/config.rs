use std::{path::PathBuf, sync::Arc, time::Duration};

use tokio_rustls::rustls::{ClientConfig, pki_types::ServerName};

use crate::MemberId;

/// What a member needs to know to open its store.
#[derive(Clone, Debug)]
pub struct Config {
    /// Where the log and the snapshots live; created if absent, locked while open.
    pub data_dir: PathBuf,
    /// This member.
    pub member: MemberId,
    /// Which cluster it belongs to; members of another are refused.
    pub cluster_id: String,
    /// How peers reach this member, `https://IP:6445`.
    pub endpoint: String,
    /// How to talk to peers; `None` is plain text, for tests.
    pub tls: Option<Tls>,
    /// The timeouts of elections and requests.
    pub timing: Timing,
    /// How much is kept.
    pub limits: Limits,
}

/// How a member proves itself to its peers, and checks them.
#[derive(Clone, Debug)]
pub struct Tls {
    /// Its certificate, and the authorities that it trusts.
    pub client: Arc<ClientConfig>,
    /// The name in every peer's certificate.
    pub name: ServerName<'static>,
}

/// Durations of the consensus.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Between two heartbeats of the leader.
    pub heartbeat: Duration,
    /// A follower stands for election after a silence of three to four times this, at random, so that two rarely
    /// stand at once. If the leader's port refuses connections, two heartbeats are enough. If its machine answers no
    /// connection, this time and three heartbeats are enough.
    pub election: Duration,
    /// How long a commit or a linearizable read waits for a leader and a quorum.
    pub request: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election: Duration::from_millis(500),
            request: Duration::from_secs(10),
        }
    }
}

/// Bounds of what is kept in memory and on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Applied entries after which a snapshot is written. A large state waits for this many for each two
    /// `snapshot_bytes` of its size.
    pub snapshot_entries: u64,
    /// Applied bytes after which a snapshot is written even if the entries are fewer.
    pub snapshot_bytes: u64,
    /// Entries older than the last snapshot that stay in the log, so that a member that was away
    /// briefly catches up without a snapshot.
    pub log_entries_behind_snapshot: u64,
    /// Bytes that those entries may hold.
    pub log_bytes_behind_snapshot: u64,
    /// Size at which the log starts a new file.
    pub segment_bytes: u64,
    /// Mutations of one resource that watches can look back on.
    pub ring_events: usize,
    /// Bytes of objects one resource's mutations may hold.
    pub ring_bytes: usize,
    /// The same for all resources together. The one that holds most forgets first.
    pub all_rings_bytes: usize,
    /// Mutations of all resources that [`crate::Store::snapshot_at`] can look back on.
    pub history_events: usize,
    /// Bytes of objects those mutations may hold.
    pub history_bytes: usize,
    /// Age at which a mutation is forgotten even if there is capacity left.
    pub history_age: Duration,
    /// The [size](crate::Store::bytes) beyond which callers should refuse growth. The store itself refuses nothing.
    pub quota_bytes: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            snapshot_entries: 10_000,
            snapshot_bytes: 64 << 20,
            log_entries_behind_snapshot: 5_000,
            log_bytes_behind_snapshot: 64 << 20,
            segment_bytes: 64 << 20,
            ring_events: 16_384,
            ring_bytes: 32 << 20,
            all_rings_bytes: 128 << 20,
            history_events: 65_536,
            history_bytes: 64 << 20,
            history_age: Duration::from_secs(300),
            quota_bytes: 2 << 30,
        }
    }
}
