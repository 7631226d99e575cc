//! What a member knows about the others, and the changes that an operator asks for.

use futures::{future::BoxFuture, stream::BoxStream};
use tokio::sync::watch;
use tracing::debug;

use super::Store;
use crate::{
    ChangeError, JoinError, Member, MemberId, NamedMember, NewcomerCheck, Reply, VitalsSource,
    names,
};

impl Store {
    /// As [`join`](Self::join), through the first of `endpoints` that helps. Once this member has copied the state,
    /// it becomes a voter in one step with the removal of `replaces`, and of any member that had its endpoint.
    pub fn join_through<'a>(
        &'a self,
        endpoints: &'a [String],
        replaces: Option<MemberId>,
    ) -> BoxFuture<'a, Result<(), JoinError>> {
        Box::pin(self.shared.consensus.join(endpoints, replaces))
    }

    /// Keeps this voter in touch with its cluster: records its name, version and endpoint, and keeps
    /// [`cut_off`](Self::cut_off) current. Returns only if the cluster refuses it, because it was removed.
    pub fn stay<'a>(&'a self, name: &'a str) -> BoxFuture<'a, JoinError> {
        let consensus = &self.shared.consensus;
        let record_name = async move {
            let id = consensus.member();
            let release = Some(env!("CARGO_PKG_VERSION"));
            while consensus.names().recorded(id).as_deref() != Some(name)
                || self.recorded_version(id).as_deref() != release
            {
                if let Err(error) = self.commit(names::put(id, name, release)).await {
                    debug!(%error, "this member's name is not recorded yet");
                    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
                }
            }
            std::future::pending().await
        };
        Box::pin(async move {
            tokio::select! {
                refusal = consensus.stay() => refusal,
                never = record_name => never,
            }
        })
    }

    /// Whether this member has reached no quorum for ten election timeouts, so that its data may be stale.
    pub fn cut_off(&self) -> watch::Receiver<bool> {
        self.shared.consensus.cut_off()
    }

    /// Removes a member from the cluster permanently, even a dead one. Its id is refused from then on. A leader
    /// hands over first.
    ///
    /// # Errors
    /// [`ChangeError::Refused`] if a majority of the remaining voters does not answer.
    pub fn remove_member(&self, id: MemberId) -> BoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(async move {
            let consensus = &self.shared.consensus;
            if consensus.names().recorded(id).is_none() {
                let recorded = self.commit(names::put(id, &id.to_string(), None)).await;
                recorded.map_err(|e| ChangeError::Unavailable(e.to_string()))?;
            }
            consensus.remove_member(id).await
        })
    }

    /// Makes `to` the leader, or any other voter that is up to date. This member must lead. Returns the new leader.
    pub fn hand_over(&self, to: Option<MemberId>) -> BoxFuture<'_, Result<MemberId, ChangeError>> {
        Box::pin(self.shared.consensus.hand_over(to))
    }

    /// Prepares a [`shutdown`](Self::shutdown): if this member leads, it hands over.
    pub fn retire(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.shared.consensus.retire())
    }

    /// Whether [`retire`](Self::retire) was called.
    pub fn is_retiring(&self) -> bool {
        self.shared.consensus.is_retiring()
    }

    /// A member's name, or its id if it has recorded none.
    pub fn member_name(&self, id: MemberId) -> String {
        self.shared.consensus.name(id)
    }

    /// The version that a member has recorded at its start. A member of 0.3 neither writes nor removes it.
    pub fn recorded_version(&self, id: MemberId) -> Option<String> {
        self.shared.consensus.names().release(id)
    }

    /// Asks whoever answers at `endpoint` for its version. It waits at most four election timeouts.
    pub fn version_at<'a>(&'a self, endpoint: &'a str) -> BoxFuture<'a, Option<String>> {
        Box::pin(self.shared.consensus.version_at(endpoint))
    }

    /// Makes this member, while it leads, refuse the new members that `check` refuses. Only the first call counts.
    pub fn check_newcomers_with(&self, check: NewcomerCheck) {
        self.shared.consensus.check_newcomers_with(check);
    }

    /// As [`members`](Self::members), with their names, and in the order of those.
    pub fn named_members(&self) -> Vec<NamedMember> {
        self.shared.consensus.named_members()
    }

    /// The members now, and again whenever they may have changed. It ends when the store stops.
    pub fn follow_members(&self) -> BoxStream<'static, Vec<Member>> {
        self.shared.consensus.follow_members()
    }

    /// Sets this member's reply to [`vitals_of`](Self::vitals_of). Only the first call counts.
    pub fn respond_to_vitals_with(&self, source: VitalsSource) {
        self.shared.consensus.respond_to_vitals_with(source);
    }

    /// Asks a member for its facts. `None` if it is silent, or has none.
    pub fn vitals_of<'a>(&'a self, member: &'a Member) -> BoxFuture<'a, Option<Vec<u8>>> {
        Box::pin(self.shared.consensus.vitals_of(member))
    }

    /// Asks each member how it is. It needs no quorum, and waits at most four election timeouts.
    pub fn survey(&self) -> BoxFuture<'_, Vec<(NamedMember, Reply)>> {
        Box::pin(self.shared.consensus.survey())
    }
}
