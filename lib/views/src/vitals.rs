//! A machine's facts for the doctor. Agents and members send them as JSON.
//!
//! Every field has a default, so machines of different versions understand each other.

mod failures;
mod output;
mod strains;

use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

pub use self::failures::{
    DeadEnd, DeafPod, Denial, End, Failures, LostPacket, Rebuffed, RouteErrors, UnknownName,
};
pub use self::output::{LoggedError, OutputError, USUAL_FOLDERS};
pub use self::strains::{ClaimSpace, Strains, Throttled, Unsaved, suggests_data};

/// The longest JSON that is read. The leader keeps one [`Reading`] for each node.
const JSON_BYTES_MAX: usize = 16 << 10;

/// The facts of an agent or a member. Times are counted from 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Vitals {
    /// The machine's clock when it sent them.
    pub time_ms: Option<i64>,
    /// The file system of the data directory.
    pub disk: Option<Disk>,
    /// The certificates that the program depends on.
    pub certificates: Vec<Certificate>,
    /// A member's schedule of backups. `None` if it has none.
    pub backups: Option<Backups>,
    /// Whether a member encrypts its store. `None` for a node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encrypts_store: Option<bool>,
    /// Whether a node has `images.peers`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_image_peers: bool,
    /// A node's tables that are at least half full.
    pub tables: Vec<Table>,
    /// The lowest MTU of a node's uplinks.
    pub mtu: Option<u32>,
    /// A node's networks that lie in the cluster's ranges, such as `10.244.1.254/24 on docker0`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub overlaps: Vec<String>,
    /// A node's drops since its last report, by reason.
    pub drops: Vec<Rate>,
    /// Some of those packets.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<LostPacket>,
    /// The flows that a node could not track since its last report, by counter.
    pub untracked: Vec<Rate>,
    /// A node's BGP sessions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bgp: Vec<BgpSession>,
    /// The traffic that fails on a node.
    pub failures: Failures,
    /// A node's pods that press against their limits.
    pub strains: Strains,
    /// The requests of ServiceAccounts that a member keeps refusing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub forbidden: Vec<Forbidden>,
    /// A member's `fairlead_upgrade::relay::Reply`, for an Upgrade. The doctor does not read it.
    #[serde(skip_serializing_if = "serde_json::Value::is_null")]
    pub machine: serde_json::Value,
}

/// A request for which a ServiceAccount has no role.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Forbidden {
    /// The account's namespace.
    pub namespace: String,
    /// Its name.
    pub account: String,
    /// Such as `list`.
    pub verb: String,
    /// Empty for the core group.
    pub group: String,
    /// Such as `pods` or `pods/log`.
    pub resource: String,
    /// The namespace of the objects; empty for the whole cluster.
    pub scope: String,
    /// The object of the latest request, if that named one.
    pub object: String,
}

/// A node's session with one peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BgpSession {
    /// The BGPPeer's name.
    pub peer: String,
    /// Whether the routes reach it.
    pub is_up: bool,
    /// Why they do not. It may be empty.
    pub error: String,
}

/// A file system. One without a limit has 0 in all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Disk {
    /// A directory in it.
    pub path: String,
    /// Its size.
    pub capacity_bytes: u64,
    /// The space that an unprivileged user can still write.
    pub available_bytes: u64,
    /// All inodes.
    pub inodes: u64,
    /// The free ones.
    pub inodes_free: u64,
}

impl Disk {
    /// The free share of its space or of its inodes, whichever is less. 100 if it has no limit.
    pub fn free_percent(&self) -> u64 {
        let share = |free: u64, all: u64| free.saturating_mul(100).checked_div(all).unwrap_or(100);
        share(self.available_bytes, self.capacity_bytes).min(share(self.inodes_free, self.inodes))
    }

    /// Whether writes fail, or are about to.
    pub fn is_full(&self) -> bool {
        self.free_percent() < 2 && (self.available_bytes < 1 << 30 || self.inodes_free < 1000)
    }
}

/// The validity of a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Certificate {
    /// Its purpose, such as `api`. An authority's name ends in `ca`.
    pub name: String,
    /// Its first second.
    pub begin_s: i64,
    /// Its last second.
    pub end_s: i64,
}

impl Certificate {
    /// A certificate that is valid from `begin` to `end`.
    pub fn new(name: &str, begin: SystemTime, end: SystemTime) -> Self {
        Self {
            name: name.to_owned(),
            begin_s: unix_ms(begin) / 1000,
            end_s: unix_ms(end) / 1000,
        }
    }
}

/// The state of a member's scheduled backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Backups {
    /// The time between two backups.
    pub interval_s: u64,
    /// When the newest was written; 0 if none is known.
    pub written_s: i64,
    /// Why the last attempt to write or upload one failed; empty after a success.
    pub error: String,
}

/// The fill level of one of a node's tables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Table {
    /// Its contents, such as `backends`.
    pub name: String,
    /// Entries in use.
    pub used: u64,
    /// The maximum number of entries.
    pub capacity: u64,
}

/// How fast a counter grows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Rate {
    /// The name of the drop reason or the counter.
    pub name: String,
    /// Rounded up, so it is never 0.
    pub per_minute: u64,
}

/// [`Vitals`] as the leader received them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reading {
    /// The facts.
    pub vitals: Vitals,
    /// How far the sender's clock is ahead of the leader's. A delay on the way lowers it.
    pub clock_ahead_ms: Option<i64>,
}

impl Reading {
    /// Reads JSON that was sent at the leader's time `sent`. `None` if it is malformed or too long.
    pub fn decode(json: &[u8], sent: SystemTime) -> Option<Self> {
        if json.len() > JSON_BYTES_MAX {
            return None;
        }
        let vitals: Vitals = serde_json::from_slice(json).ok()?;
        let clock_ahead_ms = vitals.time_ms.map(|own| own.saturating_sub(unix_ms(sent)));
        Some(Self {
            vitals,
            clock_ahead_ms,
        })
    }
}

impl Vitals {
    /// The JSON for [`Reading::decode`], with the time `now`.
    pub fn encode(mut self, now: SystemTime) -> Vec<u8> {
        self.time_ms = Some(unix_ms(now));
        serde_json::to_vec(&self).expect("the keys are strings")
    }
}

fn unix_ms(time: SystemTime) -> i64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn other_versions_are_read_and_rubbish_is_not() {
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        let own = Reading::decode(&Vitals::default().encode(at(107)), at(100)).unwrap();
        assert_eq!(own.clock_ahead_ms, Some(7000));
        let other = Reading::decode(br#"{"mtu":1500,"later":[1]}"#, at(100)).unwrap();
        assert_eq!((other.vitals.mtu, other.clock_ahead_ms), (Some(1500), None));
        assert_eq!(Reading::decode(b"7", at(100)), None);
        let long = format!("{{{}}}", " ".repeat(JSON_BYTES_MAX));
        assert_eq!(Reading::decode(long.as_bytes(), at(100)), None);
    }
}
