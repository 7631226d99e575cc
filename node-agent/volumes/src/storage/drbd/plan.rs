//! The decisions that do not concern which copy may be written: a volume's beginning, its connection, and when its copies
//! are compared. No I/O.

use std::net::SocketAddr;

use fairlead_api::storage::copies::{Assignment, CopyStatus, Disk, KEY_SECRET, PoolVolume};
use fairlead_api::storage::digest;
use fairlead_copies::node::{Kernel, Link};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The settings that the kernel changes only by a new connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Connection {
    pub(super) own: SocketAddr,
    pub(super) peer: SocketAddr,
    peer_node: String,
    secret_digest: String,
}

impl Connection {
    /// The one that `node` is to have; or why it has none yet.
    pub(super) fn of(assignment: &Assignment, node: &str) -> Result<Self, String> {
        let volume = &assignment.volume;
        let port = volume.spec.port.and_then(|port| u16::try_from(port).ok());
        let end = |node: &str| {
            let end = assignment.addresses.get(node).copied().zip(port);
            end.map(SocketAddr::from).ok_or_else(|| {
                format!(
                    "node {node} has no address of the other copy's family: see `netctl node ls`"
                )
            })
        };
        if assignment.secret.is_empty() {
            return Err(format!(
                "the copies cannot connect without `key` in the Secret kube-system/{KEY_SECRET}"
            ));
        }
        let peer = volume.peer_of(node);
        let peer = peer.ok_or("the record names no second node")?;
        Ok(Self {
            own: end(node)?,
            peer: end(peer)?,
            peer_node: peer.to_owned(),
            secret_digest: digest(&assignment.secret),
        })
    }

    /// Whether the kernel must end this one. A peer that was replaced, or whose Node was deleted, may not leave by itself.
    pub(super) fn is_stale(&self, assignment: &Assignment, node: &str, link: Link) -> bool {
        let has_left = !assignment.addresses.contains_key(&self.peer_node);
        (has_left && link != Link::StandAlone)
            || Self::of(assignment, node).is_ok_and(|wanted| self.yields_to(&wanted, link))
    }

    /// Whether the kernel must give this one up for `wanted`. A working connection keeps its secret.
    fn yields_to(&self, wanted: &Self, link: Link) -> bool {
        match link {
            Link::StandAlone => false,
            Link::Connecting => self != wanted,
            Link::Connected | Link::Syncing | Link::Verifying => {
                (self.own, self.peer) != (wanted.own, wanted.peer)
            }
        }
    }
}

/// How the primary's copy of a new volume becomes up to date. Blank metadata says that it is `Inconsistent`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Beginning {
    /// It waits for its peer.
    Later,
    /// Both copies are zeroes.
    Equal,
    /// It alone has the content, and its peer gets all of that.
    Own,
}

/// `None` on the secondary, and as soon as a pod can have written.
pub(super) fn beginning(volume: &PoolVolume, node: &str, kernel: &Kernel) -> Option<Beginning> {
    let is_new = volume.status.copies.iter().all(|copy| copy.size_bytes == 0);
    let is_first = volume.status.primary == node && volume.is_settled();
    if !is_new || !is_first || kernel.disk != Disk::Inconsistent || kernel.link == Link::Syncing {
        return None;
    }
    let is_shared = volume.peer_of(node).is_some_and(|it| volume.is_current(it));
    Some(match (kernel.peer_disk, kernel.link) {
        (Some(Disk::Inconsistent), Link::Connected) if is_shared => Beginning::Equal,
        (None | Some(Disk::Diskless | Disk::Inconsistent), _) if !is_shared => Beginning::Own,
        _ => Beginning::Later,
    })
}

/// When the last comparison ended, on whichever node. The record may lack the report `own`.
pub(super) fn verified_time(volume: &PoolVolume, own: &CopyStatus) -> Option<Timestamp> {
    let copies = volume.status.copies.iter().chain([own]);
    let times = copies.filter_map(|copy| copy.verified_time.as_ref());
    times.map(|time| time.0).max()
}

pub(super) fn is_verify_due(volume: &PoolVolume, own: &CopyStatus, now: Timestamp) -> bool {
    let (spec, last) = (&volume.spec, verified_time(volume, own));
    let asked = spec.verify_after.as_ref().map(|time| time.0);
    let is_asked = asked.is_some_and(|asked| asked <= now && last < Some(asked));
    let created = volume.metadata.creation_timestamp.as_ref();
    let age_seconds = last
        .or(created.map(|time| time.0))
        .and_then(|since| u64::try_from(now.as_second() - since.as_second()).ok());
    let period = spec.verify_every_seconds;
    is_asked || (period > 0 && age_seconds.is_some_and(|age| age >= period))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn volume(spec: Value, status: Value) -> PoolVolume {
        let metadata = json!({"creationTimestamp": "2030-01-01T00:00:00Z"});
        let volume = json!({"metadata": metadata, "spec": spec, "status": status});
        serde_json::from_value(volume).unwrap()
    }

    #[test]
    fn only_a_volume_that_was_never_usable_is_declared_up_to_date() {
        use Beginning::{Equal, Later, Own};
        let blank = Some(Disk::Inconsistent);
        for (node, current, size, peer_disk, expected) in [
            ("a", json!(["a", "b"]), 0, None, Some(Later)),
            ("a", json!(["a", "b"]), 0, Some(Disk::Diskless), Some(Later)),
            ("a", json!(["a", "b"]), 0, blank, Some(Equal)),
            ("b", json!(["a", "b"]), 0, blank, None),
            ("a", json!(["a", "b"]), 1, blank, None),
            ("a", json!(["a"]), 0, None, Some(Own)),
            ("a", json!(["a"]), 0, blank, Some(Own)),
            ("a", json!(["a"]), 0, Some(Disk::UpToDate), Some(Later)),
            ("a", json!(["a"]), 1, None, None),
        ] {
            let copies = json!([{"node": "b", "sizeBytes": size}]);
            let status = json!({"primary": "a", "current": current, "copies": copies});
            let volume = volume(json!({"nodes": ["a", "b"]}), status);
            let kernel = Kernel {
                is_primary: false,
                disk: Disk::Inconsistent,
                peer_disk,
                is_peer_primary: false,
                link: peer_disk.map_or(Link::Connecting, |_| Link::Connected),
                is_frozen: false,
            };
            let found = beginning(&volume, node, &kernel);
            assert_eq!(found, expected, "{node} {current} {size} {peer_disk:?}");
        }
    }

    #[test]
    fn connection_follows_a_new_peer_at_once_and_a_new_secret_later() {
        let connection = |peer: &str, secret: &str| {
            let volume = json!({"spec": {"nodes": ["a", peer], "port": 28_000}});
            let addresses = json!({"a": "10.0.0.1", "b": "10.0.0.2", "c": "10.0.0.3"});
            let told = json!({"volume": volume, "addresses": addresses, "secret": secret});
            Connection::of(&serde_json::from_value(told).unwrap(), "a")
        };
        let held = connection("b", "old").unwrap();
        for (peer, secret, link, expected) in [
            ("b", "old", Link::Connecting, false),
            ("b", "new", Link::Connecting, true),
            ("b", "new", Link::Connected, false),
            ("c", "new", Link::Connected, true),
            ("c", "new", Link::StandAlone, false),
        ] {
            let wanted = connection(peer, secret).unwrap();
            assert_eq!(held.yields_to(&wanted, link), expected, "{peer} {secret}");
        }
        assert!(connection("b", "").unwrap_err().contains(KEY_SECRET));
        assert!(connection("d", "old").unwrap_err().contains("node d"));
    }

    #[test]
    fn copies_are_compared_by_the_period_and_on_request() {
        let day = |day: u32| format!("2030-01-{day:02}T00:00:00Z");
        for (every_days, asked, last, expected) in [
            (7, None, None, true),
            (14, None, None, false),
            (7, None, Some(5), false),
            (0, None, None, false),
            (0, Some(9), None, true),
            (0, Some(9), Some(8), true),
            (0, Some(9), Some(9), false),
            (0, Some(11), None, false),
        ] {
            let spec =
                json!({"verifyEverySeconds": every_days * 86_400, "verifyAfter": asked.map(day)});
            let status = json!({"copies": [{"node": "b", "verifiedTime": last.map(day)}]});
            let now = day(10).parse().unwrap();
            let is_due = is_verify_due(&volume(spec, status), &CopyStatus::default(), now);
            assert_eq!(is_due, expected, "{every_days} {asked:?} {last:?}");
        }
    }
}
