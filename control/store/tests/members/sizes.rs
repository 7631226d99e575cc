//! Limits in bytes bound the log and the history.

use std::path::Path;

use crate::support::{Cluster, delete, eventually, pod, put, shows};
use fairlead_store::{Expect, Limits, Store};
use fairlead_types::Revision;

async fn write(store: &Store, key: &str, bytes: usize) -> Revision {
    let committed = store.commit(put(key, Expect::Any, &"x".repeat(bytes)));
    committed.await.expect("committed").revision
}

fn log_bytes(data_dir: &Path) -> u64 {
    let segments = data_dir.join("log").read_dir().expect("it is there");
    // A segment may be removed meanwhile.
    let lengths = segments.filter_map(|file| Some(file.ok()?.metadata().ok()?.len()));
    lengths.sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn log_of_few_large_entries_is_trimmed_on_every_member() {
    let limits = Limits {
        snapshot_bytes: 100_000,
        log_bytes_behind_snapshot: 50_000,
        segment_bytes: 50_000,
        ..Limits::default()
    };
    let mut cluster = Cluster::start(3, limits).await;
    cluster.stop(2).await;
    for _ in 0..100 {
        write(cluster.store(0), &pod("large"), 20_000).await;
    }
    for member in [0, 1] {
        let is_trimmed = || log_bytes(cluster.data_dir(member)) < 1_000_000;
        eventually("the log is trimmed", is_trimmed).await;
    }
    cluster.restart(2).await;
    shows(cluster.store(2), &pod("large")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn size_follows_writes_and_survives_a_restart() {
    let limits = Limits {
        snapshot_entries: 2,
        ..Limits::default()
    };
    let mut cluster = Cluster::start(1, limits).await;
    let store = cluster.store(0);
    for (name, bytes) in [("a", 100), ("b", 1000), ("a", 10)] {
        write(store, &pod(name), bytes).await;
    }
    let refused = store.commit(put(&pod("a"), Expect::Absent, "other")).await;
    refused.expect_err("it exists");
    store.commit(delete(&pod("b"))).await.expect("committed");
    // The value ends with its revision, 3.
    let expected = pod("a").len() as u64 + 10 + 1;
    assert_eq!(store.bytes(), expected);
    cluster.stop(0).await;
    cluster.restart(0).await;
    cluster.store(0).linearizable().await.expect("it leads");
    assert_eq!(cluster.store(0).bytes(), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn history_counts_the_objects_that_writes_replaced() {
    let limits = Limits {
        history_bytes: 25_000,
        ..Limits::default()
    };
    let cluster = Cluster::start(1, limits).await;
    let store = cluster.store(0);
    for bytes in [10_000, 1] {
        for name in 0..5 {
            write(store, &pod(name), bytes).await;
        }
    }
    assert!(store.snapshot_at(Revision(7)).is_err());
    assert!(store.snapshot_at(Revision(8)).is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn rings_of_many_resources_share_one_bound() {
    let limits = Limits {
        all_rings_bytes: 50_000,
        ..Limits::default()
    };
    let cluster = Cluster::start(1, limits).await;
    let store = cluster.store(0);
    write(store, &pod("quiet"), 1).await;
    let prefix = |kind| format!("/registry/example.com/kind{kind}/");
    for kind in 0..10 {
        write(store, &(prefix(kind) + "a"), 10_000).await;
    }
    let is_kept = |kind: &i32| store.watch(&prefix(*kind), Revision(0)).is_ok();
    assert_eq!((0..10).filter(is_kept).count(), 4);
    assert!(store.watch(&pod(""), Revision(0)).is_ok());
}
