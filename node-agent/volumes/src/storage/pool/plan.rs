//! The next work on a node's copy of a volume. No I/O.

use fairlead_api::storage::copies::{CopyStatus, Disk, PoolVolume, backing_bytes};

use super::lvm::Origin;

/// How far the node has come with its copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// What this agent has found in the pool.
    pub(super) found: Found,
    /// As in a [`CopyStatus`].
    pub(super) size_bytes: i64,
    pub(super) backing_bytes: i64,
    /// The uid of the record that has confirmed the thin volume.
    pub(super) owner: Option<String>,
    /// Why the last work has failed.
    pub(super) problem: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Found {
    #[default]
    Unknown,
    /// The thin volume has never held data.
    Blank,
    Used,
    Deleted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    Delete,
    /// Creates, activates or extends the thin volume.
    Provide,
    /// Gives pods the whole size. On one of two copies, it needs the DRBD device.
    Fill {
        formats: bool,
    },
    /// Reports this size, which another has filled.
    Adopt(i64),
    /// Notes on the thin volume that this record has confirmed it, so that pods may have written to it.
    Own,
}

impl Progress {
    /// What earlier agents have reported.
    pub(super) fn recorded(volume: &PoolVolume, node: &str) -> Self {
        let copy = volume.copy(node);
        // The record forgets a replaced copy, but DRBD may still have it, and pods may still use it.
        let is_retired = volume.status.retired.iter().any(|own| own == node);
        let former_bytes = i64::from(is_retired) * backing_bytes(volume.spec.size_bytes);
        Self {
            size_bytes: copy.map_or(0, |copy| copy.size_bytes),
            backing_bytes: copy.map_or(former_bytes, |copy| copy.backing_bytes),
            ..Self::default()
        }
    }

    /// Notes that the thin volume has no device, so that the pool is searched again. Returns whether that is news.
    /// The size stays: it keeps a current copy from coming back empty.
    pub(super) fn lose_device(&mut self, volume: &PoolVolume) -> bool {
        let had_one = matches!(self.found, Found::Blank | Found::Used) && !volume.spec.is_snapshot;
        if had_one {
            self.found = Found::Unknown;
            "the thin volume's device has vanished".clone_into(&mut self.problem);
        }
        had_one
    }
}

pub(super) fn next(volume: &PoolVolume, node: &str, progress: &Progress) -> Option<Work> {
    let (spec, status) = (&volume.spec, &volume.status);
    let is_retired = !spec.nodes.iter().any(|own| own == node);
    if spec.is_deleted || is_retired {
        // A copy stays current for a while after its disk is lost.
        let is_whole = |own: &str| volume.copy(own).is_some_and(|it| it.disk == Disk::UpToDate);
        let mut others = spec.nodes.iter();
        let is_needless =
            spec.is_deleted || others.all(|own| volume.is_current(own) && is_whole(own));
        return (is_needless && progress.found != Found::Deleted).then_some(Work::Delete);
    }
    let wanted_bytes = backing_bytes(spec.size_bytes);
    if matches!(progress.found, Found::Unknown | Found::Deleted)
        || progress.backing_bytes < wanted_bytes
    {
        return Some(Work::Provide);
    }
    let is_blank = progress.found == Found::Blank;
    if !is_blank && volume.confirmed_bytes() > 0 && progress.owner != volume.metadata.uid {
        return Some(Work::Own);
    }
    if status.primary != node {
        // A size on either copy thus proves that the volume is formatted, also after a failover.
        let filled = volume.copy(&status.primary);
        let bytes = filled.map_or(0, |copy| copy.size_bytes.min(progress.backing_bytes));
        let is_news = bytes > progress.size_bytes || (is_blank && bytes > 0);
        return is_news.then_some(Work::Adopt(bytes));
    }
    if !is_blank && progress.size_bytes >= spec.size_bytes {
        return None;
    }
    if spec.is_snapshot {
        return Some(Work::Adopt(spec.size_bytes));
    }
    let is_new = progress.size_bytes == 0 && is_unmade(volume);
    let holds_back = |peer: &CopyStatus| peer.is_connected && peer.backing_bytes < wanted_bytes;
    let peer = volume.peer_of(node).and_then(|peer| volume.copy(peer));
    let formats = is_blank && is_new && spec.source.is_empty() && !spec.is_block;
    (!peer.is_some_and(holds_back)).then_some(Work::Fill { formats })
}

/// What the node's copy begins with if the pool lacks it. `None` if it has had data that nothing would bring back.
pub(super) fn origin<'a>(
    volume: &'a PoolVolume,
    node: &str,
    progress: &Progress,
) -> Option<Origin<'a>> {
    let spec = &volume.spec;
    if !volume.is_current(node) {
        Some(Origin::Zeroes)
    } else if progress.size_bytes > 0 || !is_unmade(volume) {
        None
    } else if spec.source.is_empty() {
        Some(Origin::Zeroes)
    } else if spec.is_snapshot {
        Some(Origin::SnapshotOf(&spec.source))
    } else {
        Some(Origin::CloneOf(&spec.source))
    }
}

/// Whether the record may use a thin volume that the record `owner` has confirmed. A single copy is taken as it is.
/// Of two, a new record cannot know which has the data, and could overwrite that one.
pub(super) fn may_use(volume: &PoolVolume, owner: &str) -> bool {
    !volume.is_replicated() || volume.metadata.uid.as_deref() == Some(owner)
}

/// Whether it may delete such a volume. If it has forgotten the confirmation, it comes from a restored control plane.
pub(super) fn may_delete(volume: &PoolVolume, owner: &str) -> bool {
    volume.confirmed_bytes() > 0 && volume.metadata.uid.as_deref() == Some(owner)
}

/// Checks that the node's copy of `source`, whose state is `disk`, has every write.
pub(super) fn check_source(source: &PoolVolume, node: &str, disk: Disk) -> Result<(), String> {
    let why = if source.spec.is_deleted {
        "is being deleted"
    } else if source.status.primary != node || !source.is_settled() || !source.is_current(node) {
        "has moved to another node"
    } else if disk != Disk::UpToDate || source.copy(node).is_none_or(|copy| copy.size_bytes == 0) {
        "has no complete copy on this node"
    } else {
        return Ok(());
    };
    let name = source.metadata.name.as_deref().unwrap_or_default();
    Err(format!(
        "the source {name} {why}: see `netctl volume copies`"
    ))
}

/// Checks that a pod on the node may use a volume as a device, or as a file system.
pub(in crate::storage) fn check_mount(
    volume: &PoolVolume,
    node: &str,
    is_block: bool,
) -> Result<(), String> {
    let (name, primary) = (volume.metadata.name.as_deref(), &volume.status.primary);
    let why = if volume.spec.is_deleted {
        "is being deleted".to_owned()
    } else if volume.spec.is_snapshot {
        "is a snapshot: restore it into a claim".to_owned()
    } else if volume.spec.is_block != is_block {
        "has another volumeMode than its PersistentVolume".to_owned()
    } else if primary != node {
        format!("is open on the node {primary}: see `netctl volume copies`")
    } else if volume.status.copies.iter().all(|copy| copy.size_bytes == 0) {
        "is still being created".to_owned()
    } else {
        return Ok(());
    };
    Err(format!("PoolVolume {} {why}", name.unwrap_or_default()))
}

/// Whether no pod can have used it yet.
fn is_unmade(volume: &PoolVolume) -> bool {
    volume.status.copies.iter().all(|copy| copy.size_bytes == 0)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const MIB: i64 = 1 << 20;

    /// 32 MiB on `a` and `b`, with `a` as the primary. `sizes` are what both have reported, in MiB.
    fn volume(spec: &Value, current: &[&str], sizes: [i64; 2]) -> PoolVolume {
        let mut all = json!({"nodes": ["a", "b"], "sizeBytes": 32 * MIB, "port": 28_000});
        for (key, value) in spec.as_object().unwrap() {
            all[key] = value.clone();
        }
        let copy = |node: &str, mib: i64| json!({"node": node, "disk": "UpToDate", "sizeBytes": mib * MIB, "backingBytes": mib * MIB, "isConnected": mib > 0});
        let copies = [copy("a", sizes[0]), copy("b", sizes[1])];
        let status = json!({"epoch": 1, "primary": "a", "current": current, "copies": copies});
        serde_json::from_value(json!({"spec": all, "status": status})).unwrap()
    }

    fn progress(found: Found, size_mib: i64, backing_mib: i64) -> Progress {
        Progress {
            found,
            size_bytes: size_mib * MIB,
            backing_bytes: backing_mib * MIB,
            ..Progress::default()
        }
    }

    #[test]
    fn only_a_volume_that_nobody_has_used_is_formatted() {
        use Found::{Blank, Unknown, Used};
        let fill = |formats| Some(Work::Fill { formats });
        let adopt = Some(Work::Adopt(32 * MIB));
        for (spec, sizes, node, (found, size, backing), expected) in [
            (json!({}), [0, 0], "a", (Unknown, 0, 0), Some(Work::Provide)),
            (json!({}), [0, 0], "a", (Blank, 0, 32), fill(true)),
            (json!({}), [0, 0], "a", (Used, 0, 32), fill(false)),
            (json!({}), [0, 32], "a", (Blank, 0, 32), fill(false)),
            (
                json!({"isBlock": true}),
                [0, 0],
                "a",
                (Blank, 0, 32),
                fill(false),
            ),
            (
                json!({"source": "s"}),
                [0, 0],
                "a",
                (Blank, 0, 32),
                fill(false),
            ),
            (
                json!({"isSnapshot": true}),
                [0, 0],
                "a",
                (Used, 0, 32),
                adopt,
            ),
            (json!({}), [0, 0], "b", (Blank, 0, 32), None),
            (json!({}), [32, 0], "b", (Blank, 0, 32), adopt),
            (json!({}), [32, 32], "a", (Used, 32, 32), None),
            (
                json!({}),
                [32, 32],
                "a",
                (Unknown, 32, 32),
                Some(Work::Provide),
            ),
            (
                json!({}),
                [16, 16],
                "a",
                (Used, 16, 16),
                Some(Work::Provide),
            ),
            // The peer has not grown yet.
            (json!({}), [16, 16], "a", (Used, 16, 32), None),
        ] {
            let volume = volume(&spec, &["a", "b"], sizes);
            let work = next(&volume, node, &progress(found, size, backing));
            assert_eq!(work, expected, "{spec} {sizes:?} {node} {found:?}");
        }
    }

    #[test]
    fn replaced_copy_stays_until_both_others_are_current() {
        let used = progress(Found::Used, 32, 32);
        for (spec, current, expected) in [
            (json!({}), &["a"][..], None),
            (json!({}), &["a", "b"][..], Some(Work::Delete)),
            (json!({"isDeleted": true}), &["a"][..], Some(Work::Delete)),
        ] {
            let volume = volume(&spec, current, [32, 32]);
            assert_eq!(next(&volume, "c", &used), expected, "{spec} {current:?}");
            assert_eq!(next(&volume, "c", &progress(Found::Deleted, 0, 0)), None);
        }
    }

    #[test]
    fn replaced_copy_is_tended_and_stays_while_a_current_one_is_lost() {
        let mut volume = volume(&json!({}), &["a", "b"], [32, 32]);
        volume.status.retired = vec!["c".to_owned()];
        volume.status.copies[1].disk = Disk::Missing;
        let restarted = Progress::recorded(&volume, "c");
        assert_eq!(restarted.backing_bytes, 32 * MIB);
        assert_eq!(next(&volume, "c", &restarted), None);
    }

    #[test]
    fn lost_current_copy_does_not_come_back_empty() {
        let snapshot = json!({"source": "s", "isSnapshot": true});
        for (spec, sizes, node, expected) in [
            (json!({}), [0, 0], "a", Some(Origin::Zeroes)),
            (json!({}), [32, 32], "a", None),
            // A person has chosen a node that has not made its copy yet.
            (json!({}), [0, 32], "a", None),
            (json!({}), [32, 32], "b", Some(Origin::Zeroes)),
            (
                json!({"source": "s"}),
                [0, 0],
                "a",
                Some(Origin::CloneOf("s")),
            ),
            (json!({"source": "s"}), [0, 0], "b", Some(Origin::Zeroes)),
            (snapshot.clone(), [0, 0], "a", Some(Origin::SnapshotOf("s"))),
            (snapshot, [32, 0], "a", None),
        ] {
            let volume = volume(&spec, &["a"], sizes);
            let found = origin(&volume, node, &Progress::default());
            assert_eq!(found, expected, "{spec} {sizes:?} {node}");
        }
    }

    #[test]
    fn vanished_copy_is_sought_again_and_remade_only_if_it_is_not_current() {
        for (spec, current, sizes, expected) in [
            (json!({}), &["b"][..], [32, 32], Some(Origin::Zeroes)),
            (json!({}), &["a", "b"][..], [32, 32], None),
            (
                json!({"nodes": ["a"], "port": null}),
                &["a"][..],
                [32, 0],
                None,
            ),
            // The record has not got the node's report yet.
            (
                json!({"nodes": ["a"], "port": null}),
                &["a"][..],
                [0, 0],
                None,
            ),
        ] {
            let volume = volume(&spec, current, sizes);
            let mut own = progress(Found::Used, 32, 32);
            assert!(own.lose_device(&volume));
            assert!(!own.lose_device(&volume));
            assert_eq!(next(&volume, "a", &own), Some(Work::Provide));
            assert_eq!(origin(&volume, "a", &own), expected, "{spec} {current:?}");
        }
        let snapshot = volume(&json!({"isSnapshot": true}), &["a"], [32, 0]);
        assert!(!progress(Found::Used, 32, 32).lose_device(&snapshot));
    }

    #[test]
    fn only_the_primarys_whole_copy_is_a_source_or_mounted() {
        let mut source = volume(&json!({}), &["a", "b"], [32, 32]);
        assert_eq!(check_source(&source, "a", Disk::UpToDate), Ok(()));
        assert!(check_source(&source, "a", Disk::Diskless).is_err());
        assert!(check_source(&source, "b", Disk::UpToDate).is_err());
        assert_eq!(check_mount(&source, "a", false), Ok(()));
        assert!(check_mount(&source, "a", true).is_err());
        assert!(check_mount(&source, "b", false).is_err());
        source.status.previous = "b".to_owned();
        assert!(check_source(&source, "a", Disk::UpToDate).is_err());
    }

    #[test]
    fn finished_volume_is_safe_from_a_record_that_does_not_know_it() {
        let (one, two) = (json!({"port": null}), json!({}));
        for (spec, sizes, owner, expected) in [
            (&two, [32, 32], "u1", (true, true)),
            (&two, [0, 0], "u1", (true, false)),
            (&two, [32, 0], "u1", (true, false)),
            (&two, [32, 32], "u0", (false, false)),
            (&one, [0, 0], "u0", (true, false)),
        ] {
            let mut volume = volume(spec, &["a", "b"], sizes);
            volume.metadata.uid = Some("u1".to_owned());
            let found = (may_use(&volume, owner), may_delete(&volume, owner));
            assert_eq!(found, expected, "{spec} {sizes:?} {owner}");
            let mut used = progress(Found::Used, 32, 32);
            let is_marked = next(&volume, "a", &used) == Some(Work::Own);
            assert_eq!(is_marked, sizes == [32, 32], "{sizes:?}");
            used.owner.clone_from(&volume.metadata.uid);
            assert_eq!(next(&volume, "a", &used), None);
        }
    }
}
