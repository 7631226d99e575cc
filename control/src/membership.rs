//! How a running member enters its cluster, and what an operator must do if it cannot.

use std::{fs, io::ErrorKind, path::Path};

use anyhow::{Context, anyhow};
use fairlead_store::{MemberId, Store};

use crate::config::{Config, Layout};

/// What a member finds when it starts.
#[derive(Clone, Copy, Debug)]
struct Found {
    /// `init` has made the directory, and no run has founded the cluster yet.
    is_first_start: bool,
    /// The store holds no vote and no entry.
    is_empty: bool,
    /// By its own store, this member is a voter.
    votes: bool,
    /// `join` has made the directory.
    was_joined: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    /// Found the cluster.
    Found,
    /// Ask the cluster to add this member, and wait for that.
    Join,
    /// Go on as a voter. That needs no other member.
    Resume,
    /// The store is gone.
    Lost,
}

impl Start {
    fn plan(found: Found) -> Self {
        match found {
            Found { votes: true, .. } => Self::Resume,
            Found {
                is_empty: false, ..
            }
            | Found {
                was_joined: true, ..
            } => Self::Join,
            Found {
                is_first_start: true,
                ..
            } => Self::Found,
            Found { .. } => Self::Lost,
        }
    }
}

/// Returns once this member is a voter of its cluster.
pub(crate) async fn enter(store: &Store, layout: &Layout, config: &Config) -> anyhow::Result<()> {
    let id = MemberId(config.member.id);
    let own = store.members().into_iter().find(|member| member.id == id);
    let found = Found {
        is_first_start: layout.first_start().exists(),
        is_empty: store.is_empty(),
        votes: own.is_some_and(|own| own.voter),
        was_joined: config.member.join_through.is_some(),
    };
    match Start::plan(found) {
        Start::Found => store
            .initialize()
            .await
            .context("cannot found the cluster")?,
        Start::Join => {
            let through = config.member.join_through.as_deref().unwrap_or_default();
            store
                .join(through)
                .await
                .context("cannot join the cluster")?;
        }
        Start::Resume => {}
        Start::Lost => {
            return Err(anyhow!(
                "{} is empty, and only `init` founds a cluster",
                layout.store().display()
            ));
        }
    }
    consume(&layout.first_start())
}

/// Removes a file, if it exists, so that no crash brings it back.
fn consume(file: &Path) -> anyhow::Result<()> {
    let removed = match fs::remove_file(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        removed => removed,
    };
    let synced = removed.and_then(|()| fs::File::open(file.with_file_name("."))?.sync_all());
    synced.with_context(|| format!("cannot remove {}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_run_after_init_founds_a_cluster() {
        for ((is_first_start, is_empty, votes, was_joined), expected) in [
            ((true, true, false, false), Start::Found),
            // It crashed before it removed the marker.
            ((true, false, true, false), Start::Resume),
            // Also a directory of a version without the marker.
            ((false, false, true, false), Start::Resume),
            ((false, true, false, false), Start::Lost),
            // The cluster refuses it if it has voted before.
            ((false, true, false, true), Start::Join),
            ((false, false, false, true), Start::Join),
            ((false, false, true, true), Start::Resume),
            // The cluster tells it that it was removed.
            ((false, false, false, false), Start::Join),
        ] {
            let found = Found {
                is_first_start,
                is_empty,
                votes,
                was_joined,
            };
            assert_eq!(Start::plan(found), expected, "{found:?}");
        }
    }
}
