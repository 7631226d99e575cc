//! A cluster that begins with restored objects.

use crate::support::{Cluster, config, pod, put, shows};
use fairlead_store::{Expect, Keys, Limits, MemberId, RevisionError, restore};
use fairlead_types::Revision;

#[tokio::test(flavor = "multi_thread")]
async fn restored_member_expires_watches_and_takes_new_members() {
    let mut cluster = Cluster::start(1, Limits::default()).await;
    let written = cluster.store(0).commit(put(&pod("a"), Expect::Any, "v"));
    let old = written.await.expect("committed").revision;
    let snapshot = cluster.store(0).snapshot();
    let entries = Vec::from_iter(snapshot.range("", None).cloned());
    cluster.stop(0).await;
    let (dir, endpoint) = (cluster.data_dir(0).to_owned(), cluster.endpoint(0));
    let config = config(dir.clone(), MemberId(1), endpoint, Limits::default());
    let jumped = Revision(1000);
    let restoring = || restore(config.clone(), Keys::default(), entries.clone(), jumped);
    restoring().await.expect_err("the directory has a log");
    std::fs::remove_dir_all(&dir).expect("it is there");
    restoring().await.expect("the directory is new");

    cluster.restart(0).await;
    let store = cluster.store(0);
    let written = store.commit(put(&pod("b"), Expect::Absent, "v")).await;
    assert_eq!(written.expect("committed").revision, Revision(1001));
    let expired = RevisionError::Expired { oldest: jumped };
    assert_eq!(store.watch(&pod(""), old).err(), Some(expired));
    cluster.add(MemberId(2)).await;
    let first = cluster.endpoint(0);
    cluster.store(1).join(&first).await.expect("it joins");
    shows(cluster.store(1), &pod("a")).await;
    shows(cluster.store(1), &pod("b")).await;
    assert_eq!(cluster.store(1).bytes(), cluster.store(0).bytes());
}
