//! The leader merges the puts that allow it, from any member.

use fairlead_store::{CommitError, Entry, Expect, Key, Limits, RevisionedBytes};
use tokio::time::timeout;

use crate::support::{Cluster, TIMEOUT, pod, put};

fn append(_: &Entry, proposed: &RevisionedBytes, current: &Entry) -> Option<RevisionedBytes> {
    Some(RevisionedBytes {
        head: [&current.value[..], &proposed.head[..]].concat().into(),
        tail: proposed.tail.clone(),
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_put_succeeds_only_if_it_allows_a_merge() {
    let (cluster, key) = (Cluster::start(3, Limits::default()).await, pod("sum"));
    let stores = [0, 1, 2].map(|member| cluster.store(member));
    for store in stores {
        store.merge_with(append);
    }
    let first = stores[0].commit(put(&key, Expect::Absent, "")).await;
    let stale = Expect::Revision(first.expect("a quorum").revision);
    for (store, text) in stores.into_iter().zip(["a", "b", "c"]) {
        let mut write = put(&key, stale, text);
        write.allow_merge(Key::raw(key.as_str()));
        // The leader merges nothing after a slow batch.
        let merged = async { while store.commit(write.clone()).await.is_err() {} };
        timeout(TIMEOUT, merged).await.expect("it is merged");
        let plain = store.commit(put(&key, stale, "x")).await;
        assert!(matches!(plain, Err(CommitError::Conflict { .. })));
    }
    for store in stores {
        let snapshot = store.linearizable().await.expect("a quorum");
        let mut value = snapshot
            .get(&Key::raw(key.as_str()))
            .expect("it was put")
            .value
            .to_vec();
        value.retain(u8::is_ascii_alphabetic);
        assert_eq!(value, b"abc");
    }
}
