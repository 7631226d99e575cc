//! Changes that the cluster cannot make with the quorum that it has.

use fairlead_store::{Expect, Key, Keys, Limits, MemberId, Store, Survivor};
use tokio::time::timeout;

use crate::support::{Cluster, TIMEOUT, config, eventually, pod, put, shows};

async fn create(store: &Store, name: &str) {
    let created = store.commit(put(&pod(name), Expect::Absent, "v")).await;
    created.expect("there is a quorum");
}

#[tokio::test(flavor = "multi_thread")]
async fn member_moves_though_the_quorum_needs_it() {
    let mut cluster = Cluster::start(2, Limits::default()).await;
    let leader = cluster.leader().await;
    let moved = cluster.others(leader)[0];
    cluster.stop(moved).await;
    cluster.restart_elsewhere(moved).await;
    let endpoint = cluster.endpoint(moved);
    let is_recorded = || cluster.store(leader).members()[moved].endpoint == endpoint;
    tokio::select! {
        refusal = cluster.store(moved).stay("moved") => panic!("{refusal}"),
        () = eventually("the new endpoint is recorded", is_recorded) => {}
    }
    create(cluster.store(leader), "after").await;
    shows(cluster.store(moved), &pod("after")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn survivor_keeps_its_data_though_the_old_majority_returns() {
    let limits = Limits {
        snapshot_entries: 10,
        log_entries_behind_snapshot: 2,
        ..Limits::default()
    };
    let mut cluster = Cluster::start(3, limits.clone()).await;
    for i in 0..25 {
        create(cluster.store(0), &i.to_string()).await;
    }
    let before = cluster.store(0).snapshot().revision();
    for member in 0..3 {
        cluster.stop(member).await;
    }
    // The second time stands for a repetition after a crash.
    for id in [8, 9] {
        let own = config(
            cluster.data_dir(0).to_owned(),
            MemberId(1),
            cluster.endpoint(0),
            limits.clone(),
        );
        let survivor = Survivor::open(own, &Keys::default())
            .await
            .expect("it is intact");
        survivor
            .found(MemberId(id), &cluster.endpoint(0))
            .expect("there is room");
    }
    cluster.restart_as(0, MemberId(9)).await;
    create(cluster.store(0), "new").await;
    assert!(cluster.store(0).snapshot().revision().0 > before.0 + 1_000_000);

    cluster.restart(1).await;
    let refusal = timeout(TIMEOUT, cluster.store(1).stay("old")).await;
    let refusal = refusal.expect("it is refused in time").to_string();
    assert!(refusal.contains("was removed"), "{refusal}");
    cluster.restart(2).await;
    create(cluster.store(1), "old").await;
    cluster.stop(0).await;
    cluster.restart(0).await;
    let snapshot = cluster.store(0).linearizable().await.expect("it leads");
    assert_eq!(snapshot.count(&pod(""), None), 26);
    assert!(snapshot.get(&Key::raw(pod("new"))).is_some());
}
