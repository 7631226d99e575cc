//! Keeps members whose releases do not fit out of one cluster.

use std::sync::Arc;

use fairlead_apiserver::{Additions, VersionGate};
use fairlead_registry::Registry;
use fairlead_store::Store;
use fairlead_upgrade::Version;
use tokio::task::JoinSet;

/// Makes this release's gate, and has the store ask it about each new member.
pub(crate) fn guard(store: &Store, registry: Registry) -> Arc<VersionGate> {
    let gate = Arc::new(VersionGate::new(Additions::of_this_release(), registry));
    let asked = Arc::clone(&gate);
    store.check_newcomers_with(Box::new(move |snapshot, version| {
        Ok(asked.check_member(snapshot, version.parse()?)?)
    }));
    gate
}

/// The release of the members at `endpoints`, if this member has skipped one after theirs.
pub(crate) async fn skipped_release(store: &Store, endpoints: Vec<String>) -> Option<Version> {
    let responses = endpoints.into_iter().map(|endpoint| {
        let store = store.clone();
        async move { store.version_at(&endpoint).await?.parse().ok() }
    });
    all_far_behind(Version::own(), responses.collect()).await
}

/// One member that fits ends the wait, so that a silent one does not delay the start.
async fn all_far_behind(own: Version, mut responses: JoinSet<Option<Version>>) -> Option<Version> {
    let mut behind = None;
    while let Some(response) = responses.join_next().await {
        match response.ok().flatten() {
            Some(theirs) if theirs.is_far_behind(own) => behind = Some(theirs),
            Some(_) => return None,
            None => {}
        }
    }
    behind
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn member_has_skipped_only_if_no_other_fits() {
        for (others, expected) in [
            (&[][..], None),
            (&["silent", "silent"], None),
            (&["0.3.0", "0.3.0"], None),
            (&["0.2.0", "0.4.0"], None),
            (&["hangs", "0.3.0"], None),
            (&["0.2.0", "0.2.0"], Some("0.2.0")),
            (&["silent", "0.2.0"], Some("0.2.0")),
        ] {
            let responses = others.iter().map(|&version| async move {
                if version == "hangs" {
                    std::future::pending::<()>().await;
                }
                version.parse().ok()
            });
            let found = all_far_behind("0.4.0".parse().unwrap(), responses.collect()).await;
            assert_eq!(found.map(String::from).as_deref(), expected, "{others:?}");
        }
    }
}
