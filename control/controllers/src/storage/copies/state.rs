//! What a record tells people about its volume.

use fairlead_api::storage::copies::{Disk, PoolVolume, VolumeState};
use fairlead_copies::record;

/// The state and its message.
pub(super) fn of(volume: &PoolVolume, is_lost: &dyn Fn(&str) -> bool) -> (VolumeState, String) {
    let fault = |node: &str| fault(volume, node, is_lost);
    let primary = volume.status.primary.as_str();
    let problems = volume.status.copies.iter();
    let problems = problems.filter(|copy| !copy.problem.is_empty());
    let problems = problems.map(|copy| format!("node {}: {}", copy.node, copy.problem));
    let problems = Vec::from_iter(problems).join("; ");
    if volume.spec.is_deleted {
        return (VolumeState::Deleting, problems);
    }
    if volume.confirmed_bytes() == 0 {
        return (VolumeState::Creating, problems);
    }
    let Some(peer) = volume.peer_of(primary) else {
        return match fault(primary) {
            Some(why) => (VolumeState::Unavailable, why),
            None => (VolumeState::Healthy, problems),
        };
    };
    let is_connected = |node: &str| volume.copy(node).is_some_and(|it| it.is_connected);
    let are_connected = is_connected(primary) && is_connected(peer);
    let is_target = |node: &str| {
        let is_mixed = volume
            .copy(node)
            .is_some_and(|it| it.disk == Disk::Inconsistent);
        is_mixed && are_connected && !is_lost(primary) && !is_lost(peer)
    };
    let catches_up = |node: &str| format!("the copy on node {node} catches up");
    let unavailable = |why: &str| {
        let advice = "if no copy with every write can return, use `netctl volume promote`";
        (VolumeState::Unavailable, format!("{why}; {advice}"))
    };
    if record::is_rolled_back(volume) {
        return unavailable("the record is older than the data, as after a restore");
    }
    match (fault(primary), fault(peer)) {
        (Some(_), None) if is_target(primary) => (VolumeState::Syncing, catches_up(primary)),
        (Some(why), None) if are_connected && volume.is_settled() => (VolumeState::Degraded, why),
        (Some(why), _) => unavailable(&why),
        (None, _) if !volume.is_settled() => {
            let message = format!("node {primary} takes over from node {peer}");
            (VolumeState::Unavailable, message)
        }
        (None, Some(_)) if is_target(peer) => (VolumeState::Syncing, catches_up(peer)),
        (None, Some(why)) => (VolumeState::Degraded, why),
        (None, None) if !are_connected => {
            let port = volume.spec.port.unwrap_or_default();
            let why =
                format!("nodes {primary} and {peer} are not connected: check TCP port {port}");
            let message = if problems.is_empty() { why } else { problems };
            (VolumeState::Degraded, message)
        }
        (None, None) if !volume.is_current(peer) => (VolumeState::Syncing, catches_up(peer)),
        (None, None) => (VolumeState::Healthy, problems),
    }
}

/// Why a node's copy cannot be counted on.
fn fault(volume: &PoolVolume, node: &str, is_lost: &dyn Fn(&str) -> bool) -> Option<String> {
    match volume.copy(node) {
        _ if is_lost(node) => Some(format!("node {node} is not heard: bring it back")),
        Some(copy) if copy.disk == Disk::UpToDate => None,
        Some(copy) if !copy.problem.is_empty() => Some(format!("node {node}: {}", copy.problem)),
        Some(copy) => Some(format!("the copy on node {node} is {:?}", copy.disk)),
        None => Some(format!("node {node} has not made its copy yet")),
    }
}
