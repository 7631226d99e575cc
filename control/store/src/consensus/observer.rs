use std::sync::Arc;

use openraft::{RaftMetrics, ServerState, async_runtime::WatchReceiver};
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
    let mut metrics = raft.metrics();
    let (sender, receiver) = watch::channel(observe(&metrics.borrow_watched(), own));
    tokio::spawn(async move {
        while metrics.changed().await.is_ok() {
            let (mut now, running) = {
                let metrics = metrics.borrow_watched();
                (observe(&metrics, own), metrics.running_state.is_ok())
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
            if !running {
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
