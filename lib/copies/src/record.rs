//! The changes of a volume's record. Each belongs inside a compare-and-swap, returns whether it has changed the record,
//! and then has raised the epoch.

use std::{collections::BTreeSet, mem};

use fairlead_api::storage::copies::{Disk, PoolVolume, Request};

/// No record ever falls further behind a node. A greater lead is a lie, which could use up all epochs.
const LEAD_MAX: u64 = 1 << 24;

/// Makes the first node the primary of a new record. If the volume has a source, only that node has the data.
pub fn begin(volume: &mut PoolVolume) -> bool {
    let (spec, status) = (&volume.spec, &mut volume.status);
    let Some(first) = spec.nodes.first().filter(|_| status.epoch == 0) else {
        return false;
    };
    status.primary.clone_from(first);
    status.current.clone_from(&spec.nodes);
    if !spec.source.is_empty() {
        status.current.truncate(1);
    }
    raise(volume)
}

/// Grants a node's request, if it is still valid.
pub fn take(volume: &mut PoolVolume, node: &str, request: &Request) -> bool {
    if !volume.is_replicated() || volume.status.primary != node || is_rolled_back(volume) {
        return false;
    }
    let present = volume.status.epoch;
    match request {
        // It needs no epoch: it only takes a copy out of `current`, and so is safe however late it comes.
        Request::Alone { call } if *call != volume.status.call => {
            volume.status.call.clone_from(call);
            volume.status.current = vec![node.to_owned()];
            raise(volume)
        }
        Request::Rejoin { epoch } if *epoch == present && may_rejoin(volume) => {
            volume.status.current.clone_from(&volume.spec.nodes);
            raise(volume)
        }
        Request::Promoted { epoch } if *epoch == present && !volume.is_settled() => {
            volume.status.previous.clear();
            volume.status.is_forced = false;
            raise(volume)
        }
        Request::Decline { epoch } if *epoch == present => fail_over(volume),
        Request::Alone { .. }
        | Request::Rejoin { .. }
        | Request::Promoted { .. }
        | Request::Decline { .. } => false,
    }
}

/// The node that can take the primary's place: a current one, or the previous primary while its change is not settled.
pub fn successor(volume: &PoolVolume) -> Option<&str> {
    let peer = volume.peer_of(&volume.status.primary)?;
    let has_every_write = volume.is_current(peer) || volume.status.previous == peer;
    let is_whole = volume.copy(peer)?.disk == Disk::UpToDate;
    let may_change = volume.confirmed_bytes() > 0 && !volume.status.is_forced;
    (has_every_write && is_whole && may_change && !is_rolled_back(volume)).then_some(peer)
}

/// Makes the [`successor`] the primary, and its copy the only current one.
pub fn fail_over(volume: &mut PoolVolume) -> bool {
    let Some(node) = successor(volume).map(str::to_owned) else {
        return false;
    };
    volume.status.current = vec![node.clone()];
    depose(volume, node)
}

/// Makes the [`successor`] the primary of a settled volume. Both copies stay current.
pub fn hand_over(volume: &mut PoolVolume) -> bool {
    let node = successor(volume).filter(|_| volume.is_settled());
    let node = node.map(str::to_owned);
    node.is_some_and(|node| depose(volume, node))
}

/// Carries out `spec.force`, if it is meant for the present epoch. This alone can lose acknowledged writes.
pub fn force(volume: &mut PoolVolume) -> bool {
    let Some(order) = volume.spec.force.clone() else {
        return false;
    };
    let is_due = order.epoch == volume.status.epoch && volume.spec.nodes.contains(&order.node);
    let other = volume.peer_of(&order.node).filter(|_| is_due);
    let Some(other) = other.map(str::to_owned) else {
        return false;
    };
    let highest = highest_epoch(volume);
    let status = &mut volume.status;
    status.epoch = highest;
    status.current = vec![order.node.clone()];
    status.primary = order.node;
    status.previous = other;
    status.is_forced = true;
    raise(volume)
}

/// Follows a change of `spec.nodes`: a node that has left it must delete its copy, and one that has returned must not.
pub fn retire(volume: &mut PoolVolume) -> bool {
    // The report of a node that has left may be the only sign that its copy is the newest.
    if is_rolled_back(volume) {
        return false;
    }
    let left = departed(volume);
    let (nodes, status) = (&volume.spec.nodes, &mut volume.status);
    let has_returned = status.retired.iter().any(|node| nodes.contains(node));
    if (left.is_empty() && !has_returned) || left.contains(&status.primary) {
        return false;
    }
    status.current.retain(|node| nodes.contains(node));
    status.copies.retain(|copy| nodes.contains(&copy.node));
    status.retired.retain(|node| !left.contains(node));
    status.retired.extend(left);
    status.retired.retain(|node| !nodes.contains(node));
    raise(volume)
}

/// Whether a node has seen a later record than this one, as after a restore of the control plane. Only [`force`] helps.
pub fn is_rolled_back(volume: &PoolVolume) -> bool {
    volume.is_replicated() && highest_epoch(volume) > volume.status.epoch
}

/// That of the record, or a later one that a node can have seen.
fn highest_epoch(volume: &PoolVolume) -> u64 {
    let present = volume.status.epoch;
    let seen = volume.status.copies.iter().map(|copy| copy.epoch);
    let credible = seen.filter(|epoch| epoch.saturating_sub(present) <= LEAD_MAX);
    credible.fold(present, u64::max)
}

/// The primary may still be connected to a node that was replaced, so the peer's own report must agree.
fn may_rejoin(volume: &PoolVolume) -> bool {
    let peer = volume.peer_of(&volume.status.primary);
    let peer = peer.filter(|peer| !volume.is_current(peer));
    let report = peer.and_then(|peer| volume.copy(peer));
    let agrees =
        report.is_some_and(|it| it.disk == Disk::UpToDate && it.is_connected && it.size_bytes > 0);
    agrees && volume.is_settled() && departed(volume).is_empty()
}

/// The nodes that the status knows, and that `spec.nodes` no longer has.
fn departed(volume: &PoolVolume) -> BTreeSet<String> {
    let reporting = volume.status.copies.iter().map(|copy| &copy.node);
    let known = reporting.chain(&volume.status.current);
    let left = known.filter(|node| !volume.spec.nodes.contains(node));
    left.cloned().collect()
}

fn depose(volume: &mut PoolVolume, successor: String) -> bool {
    volume.status.previous = mem::replace(&mut volume.status.primary, successor);
    raise(volume)
}

/// Ends a change.
fn raise(volume: &mut PoolVolume) -> bool {
    volume.status.epoch = volume.status.epoch.saturating_add(1);
    true
}

#[cfg(test)]
mod tests;
