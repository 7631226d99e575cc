//! Asks the members how they are.

use std::{path::Path, sync::atomic::Ordering};

use futures::future::join_all;
use tokio::{task::spawn_blocking, time::timeout};

use super::Consensus;
use crate::{
    Description, Member, NamedMember, NewcomerCheck, Reply, VitalsSource, raft::wire::NotChanged,
};

/// The election timeouts after which a member counts as silent.
const TIMEOUT_ELECTIONS: u32 = 4;

impl Consensus {
    /// Each member, with its reply. It needs no quorum.
    pub(crate) async fn survey(&self) -> Vec<(NamedMember, Reply)> {
        let asked = self.named_members().into_iter().map(|named| async move {
            let reply = self.reply_of(&named.member).await;
            (named, reply)
        });
        join_all(asked).await
    }

    pub(super) async fn reply_of(&self, member: &Member) -> Reply {
        if member.id == self.shared.member {
            return Reply::Described(self.describe().await);
        }
        let time_limit = self.shared.timing.election * TIMEOUT_ELECTIONS;
        let peer = self.shared.network.peer(member.id, &member.endpoint);
        match timeout(time_limit, peer.describe(time_limit)).await {
            Ok(Ok(description)) => Reply::Described(description),
            Ok(Err(_)) | Err(_) => Reply::Silent,
        }
    }

    pub(crate) async fn version_at(&self, endpoint: &str) -> Option<String> {
        let limit = self.shared.timing.election * TIMEOUT_ELECTIONS;
        let peer = self.shared.network.anyone(endpoint);
        Some(
            timeout(limit, peer.describe(limit))
                .await
                .ok()?
                .ok()?
                .version,
        )
    }

    pub(crate) fn check_newcomers_with(&self, check: NewcomerCheck) {
        let _set_before = self.shared.newcomer_check.set(check);
    }

    /// A newcomer that does not answer passes, because it cannot copy the state either.
    pub(super) async fn check_newcomer(&self, endpoint: &str) -> Result<(), NotChanged> {
        if self.shared.newcomer_check.get().is_none() {
            return Ok(());
        }
        let Some(version) = self.version_at(endpoint).await else {
            return Ok(());
        };
        let this = self.clone();
        let refusal = spawn_blocking(move || {
            let check = this.shared.newcomer_check.get()?;
            let refusal = check(&this.shared.published.snapshot(), &version).err()?;
            Some(refusal.to_string())
        });
        match refusal.await {
            Ok(None) => Ok(()),
            Ok(Some(reason)) => Err(NotChanged::Refused(reason)),
            Err(error) => Err(NotChanged::Busy(error.to_string())),
        }
    }

    /// The size of this member's files. It reads their folders.
    pub(crate) fn disk_bytes(&self) -> u64 {
        size(&self.shared.data_dir)
    }

    pub(crate) fn respond_to_vitals_with(&self, source: VitalsSource) {
        let _set_before = self.shared.vitals.set(source);
    }

    pub(crate) async fn vitals_of(&self, member: &Member) -> Option<Vec<u8>> {
        let time_limit = self.shared.timing.election * TIMEOUT_ELECTIONS;
        let asked = async {
            if member.id == self.shared.member {
                return self.own_vitals().await;
            }
            let peer = self.shared.network.peer(member.id, &member.endpoint);
            peer.vitals(time_limit).await.ok()?
        };
        timeout(time_limit, asked).await.ok()?
    }

    pub(crate) async fn own_vitals(&self) -> Option<Vec<u8>> {
        let this = self.clone();
        let read = move || this.shared.vitals.get().map(|source| source());
        spawn_blocking(read).await.ok()?
    }

    /// This member's own reply.
    pub(crate) async fn describe(&self) -> Description {
        let data_dir = self.shared.data_dir.clone();
        // It fails only while the runtime shuts down.
        let size_bytes = spawn_blocking(move || size(&data_dir)).await.unwrap_or(0);
        Description {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            is_leader: self.shared.leadership.borrow().is_leader,
            is_cut_off: *self.shared.cut_off.borrow(),
            is_stopping: self.shared.is_stopping.load(Ordering::Relaxed),
            applied: self.shared.published.applied().borrow().unwrap_or(0),
            size_bytes,
        }
    }
}

/// The bytes of the files below a directory. Files may disappear meanwhile, and count as empty then.
fn size(dir: &Path) -> u64 {
    let entries = dir.read_dir().into_iter().flatten().flatten();
    entries
        .map(|entry| match entry.metadata() {
            Ok(found) if found.is_dir() => size(&entry.path()),
            Ok(found) => found.len(),
            Err(_) => 0,
        })
        .sum()
}
