//! Records for tests.

use fairlead_api::storage::copies::{CopyStatus, Disk, PoolVolume};

/// The epoch of [`volume`].
pub(crate) const EPOCH: u64 = 5;

/// A volume on the nodes `a` and `b`, which both report a good, connected copy. The text is `PRIMARY/PREVIOUS/CURRENT`,
/// such as `a//ab`.
pub(crate) fn volume(text: &str) -> PoolVolume {
    let [primary, previous, current]: [&str; 3] =
        Vec::from_iter(text.split('/')).try_into().unwrap();
    let copy = |node: &String| CopyStatus {
        node: node.clone(),
        disk: Disk::UpToDate,
        size_bytes: 1,
        is_connected: true,
        ..CopyStatus::default()
    };
    let mut volume = PoolVolume::default();
    volume.spec.nodes = vec!["a".to_owned(), "b".to_owned()];
    volume.spec.port = Some(28_000);
    volume.status.epoch = EPOCH;
    volume.status.primary = primary.to_owned();
    volume.status.previous = previous.to_owned();
    volume.status.current = current.chars().map(String::from).collect();
    volume.status.call = "old".to_owned();
    volume.status.copies = volume.spec.nodes.iter().map(copy).collect();
    volume
}

/// The reverse of [`volume`].
pub(crate) fn text(volume: &PoolVolume) -> String {
    let (status, current) = (&volume.status, volume.status.current.concat());
    format!("{}/{}/{current}", status.primary, status.previous)
}
