//! Passes the leadership on without an election timeout.

use std::sync::atomic::Ordering;

use futures::{StreamExt, stream::FuturesUnordered};
use openraft::{RaftMetrics, async_runtime::WatchReceiver};
use tokio::time::timeout;
use tracing::info;

use super::Consensus;
use crate::{ChangeError, Member, MemberId, raft_types::TypeConfig};

/// The election timeouts that a successor has to catch up, and again to win.
const TIMEOUT_ELECTIONS: u32 = 6;

impl Consensus {
    /// Makes `to` the leader, or the first other voter that is ready. This member must lead. Returns the new leader.
    pub(crate) async fn hand_over(&self, to: Option<MemberId>) -> Result<MemberId, ChangeError> {
        let own = self.shared.member;
        if !self.shared.leadership.borrow().is_leader {
            return Err(ChangeError::Unavailable(
                "this member does not lead".to_owned(),
            ));
        }
        if to == Some(own) {
            return Ok(own);
        }
        let time_limit = self.shared.timing.election * TIMEOUT_ELECTIONS;
        let Ok(Some(successor)) = timeout(time_limit, self.successor(to)).await else {
            return Err(ChangeError::Refused(match to {
                Some(to) => format!(
                    "{} cannot lead: a leader must vote, answer and be up to date",
                    self.name(to)
                ),
                None => "no other voter answers and is up to date".to_owned(),
            }));
        };
        info!(to = %self.name(successor), "handing over the leadership");
        let trigger = self.shared.raft.trigger();
        let begun = trigger.transfer_leader(successor.0).await;
        begun.map_err(|e| ChangeError::Unavailable(e.to_string()))?;
        let mut leadership = self.leadership();
        let elected = async {
            let now = leadership.wait_for(|now| now.leader.as_ref().is_some_and(|l| l.id != own));
            let leader = now.await.ok()?.leader.as_ref()?.id;
            // Once it answers a read, it takes requests.
            self.wait_read_index().await.ok().map(|()| leader)
        };
        match timeout(time_limit, elected).await {
            Ok(Some(leader)) if to.is_none_or(|to| to == leader) => Ok(leader),
            Ok(_) | Err(_) => Err(ChangeError::Unavailable(format!(
                "{} was not elected",
                self.name(successor)
            ))),
        }
    }

    /// Prepares a clean stop: no leader chooses this member as its successor, and it leads no longer.
    pub(crate) async fn retire(&self) {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        let leads = self.shared.leadership.borrow().is_leader;
        if leads
            && self.members().len() > 1
            && let Err(error) = self.hand_over(None).await
        {
            info!(%error, "stopping without a successor");
        }
    }

    pub(crate) fn is_retiring(&self) -> bool {
        self.shared.is_stopping.load(Ordering::Relaxed)
    }

    async fn successor(&self, wanted: Option<MemberId>) -> Option<MemberId> {
        let mut candidates = self.members();
        candidates.retain(|member| {
            member.voter
                && member.id != self.shared.member
                && wanted.is_none_or(|id| id == member.id)
        });
        let mut checks = FuturesUnordered::new();
        for candidate in candidates {
            checks.push(self.ready_to_lead(candidate));
        }
        while let Some(checked) = checks.next().await {
            if checked.is_some() {
                return checked;
            }
        }
        None
    }

    /// Waits until a member has this leader's present log. A transfer stops all writes, and cannot be taken back.
    async fn ready_to_lead(&self, member: Member) -> Option<MemberId> {
        if !self.reply_of(&member).await.is_serving() {
            return None;
        }
        let last = self.shared.raft.metrics().borrow_watched().last_log_index;
        let has_log = |metrics: &RaftMetrics<TypeConfig>| {
            let matched = metrics
                .replication
                .as_ref()
                .and_then(|all| *all.get(&member.id.0)?);
            matched.map(|matched| matched.index) >= last
        };
        let progress = self.shared.raft.wait(None);
        progress
            .metrics(has_log, "a successor catches up")
            .await
            .ok()?;
        Some(member.id)
    }
}
