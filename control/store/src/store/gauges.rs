//! The `fairlead_store_` metrics that are read from a member's state at each scrape.

use std::collections::BTreeMap;

use fairlead_metrics::{Page, Type::Gauge};
use openraft::async_runtime::WatchReceiver;

use crate::{MemberId, Store, consensus::Consensus};

pub(super) fn write_state(store: &Store, consensus: &Consensus, page: &mut Page) {
    let leadership = store.leadership().borrow().clone();
    // A follower goes on naming its last leader until an election succeeds.
    let has_leader = leadership.leader.is_some() && !*store.cut_off().borrow();
    let raft = consensus.raft().metrics().borrow_watched().clone();
    let last = raft.last_log_index.unwrap_or(0);
    let pending = last.saturating_sub(raft.last_applied.map_or(0, |id| id.index));
    #[rustfmt::skip]
    let gauges = [
        ("fairlead_store_has_leader", "1 if it has a leader and a quorum.", u64::from(has_leader)),
        ("fairlead_store_is_leader", "1 on the leader.", u64::from(leadership.is_leader)),
        ("fairlead_store_term", "Raft's term.", leadership.term),
        ("fairlead_store_revision", "The newest applied revision.", store.snapshot().revision().0),
        ("fairlead_store_pending_entries", "Entries of the log that are not applied.", pending),
        ("fairlead_store_size_bytes", "The size of all stored objects.", store.bytes()),
        ("fairlead_store_quota_bytes", "The size at which growth is refused.", store.quota_bytes()),
        ("fairlead_store_disk_bytes", "The size of the log and the snapshots.", consensus.disk_bytes()),
    ];
    for (name, help, value) in gauges {
        page.family(name, Gauge, help).sample(&[], value);
    }

    let members = store.members();
    let mut family = page.family("fairlead_store_members", Gauge, "Members, dead or alive.");
    for (role, is_voter) in [("voter", true), ("learner", false)] {
        let count = members.iter().filter(|it| it.voter == is_voter).count();
        family.sample(&[("role", role)], count);
    }

    let name = "fairlead_store_member_lag_entries";
    let mut family = page.family(name, Gauge, "Entries that a follower has not confirmed.");
    let others = raft.replication.iter().flatten();
    let others = others.filter(|(id, _)| MemberId(**id) != consensus.member());
    let lags = others.map(|(id, confirmed)| {
        let lag = last.saturating_sub(confirmed.as_ref().map_or(0, |id| id.index));
        (store.member_name(MemberId(*id)), lag)
    });
    // A replacement may have the name of the member that it replaces. The map keeps one of them.
    for (member, lag) in BTreeMap::from_iter(lags) {
        family.sample(&[("member", member.as_str())], lag);
    }
}
