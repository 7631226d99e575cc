use std::sync::Arc;

use openraft::{
    RaftMetrics, ServerState, async_runtime::WatchReceiver, metrics::RaftServerMetrics,
};
use tokio::{sync::watch, time::Instant};
use tracing::{field::display, info};

use super::vacancy::Heard;
use crate::{Leadership, Member, MemberId, names::Names, raft::Raft, raft_types::TypeConfig};

/// Tracks the leader. When the consensus stops, it reports no leader and closes the channel.
pub(super) fn spawn(
    raft: &Raft,
    own: MemberId,
    names: Names,
    heard: Arc<Heard>,
) -> watch::Receiver<Leadership> {
    let (mut metrics, mut roles) = (raft.metrics(), raft.server_metrics());
    let (sender, receiver) = watch::channel(observe(&metrics.borrow_watched(), own));
    tokio::spawn(async move {
        while metrics.changed().await.is_ok() {
            let role = roles.borrow_and_update().clone();
            let (mut now, running, is_settled) = {
                let metrics = metrics.borrow_watched();
                let now = observe(&metrics, own);
                let is_settled = has_settled(&now, &metrics, &role);
                (now, metrics.running_state.is_ok(), is_settled)
            };
            sender.send_if_modified(|seen| {
                now.predecessor_heard = match has_ended(seen, &now) {
                    true => heard.replace(None).or_else(|| Some(Instant::now())),
                    false => seen.predecessor_heard,
                };
                let changed = *seen != now;
                if changed {
                    let leader = now.leader.as_ref().map(|leader| display(names.of(leader.id)));
                    info!(member = %names.of(own), leader, term = now.term, leads = now.is_leader, "leadership");
                    *seen = now;
                }
                changed
            });
            // The full metrics change with every message, and each change would wake this task.
            if !running || (is_settled && roles.changed().await.is_err()) {
                break;
            }
        }
        sender.send_replace(Leadership::default());
    });
    receiver
}

/// Whether the leader of `before` has lost its term. Term 0 only founds a cluster.
fn has_ended(before: &Leadership, now: &Leadership) -> bool {
    let reign = |of: &Leadership| Some((of.leader.as_ref()?.id, of.term));
    before.term > 0 && reign(before).is_some() && reign(before) != reign(now)
}

/// Whether the leadership lasts as long as `role`. openraft publishes a role before the full metrics that show it.
fn has_settled(
    now: &Leadership,
    metrics: &RaftMetrics<TypeConfig>,
    role: &RaftServerMetrics<TypeConfig>,
) -> bool {
    now.leader.is_some()
        && now.is_leader == (role.state == ServerState::Leader)
        && (metrics.vote, metrics.state) == (role.vote, role.state)
        && metrics.current_leader == role.current_leader
        && metrics.membership_config == role.membership_config
}

fn observe(metrics: &RaftMetrics<TypeConfig>, own: MemberId) -> Leadership {
    let leader = metrics.current_leader.and_then(|id| {
        let node = metrics.membership_config.get_node(&id)?;
        Some(Member {
            id: MemberId(id),
            endpoint: node.addr.clone(),
            voter: true,
        })
    });
    // A leader that has applied an entry of its own term has applied all before it.
    let applied = metrics.last_applied.map(|last| last.leader_id);
    let caught_up =
        applied.is_some_and(|of| of.term == metrics.current_term && of.node_id == own.0);
    Leadership {
        is_leader: metrics.state == ServerState::Leader && caught_up,
        leader,
        term: metrics.current_term,
        predecessor_heard: None,
    }
}
