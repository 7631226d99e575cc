//! The numbers that members show of themselves and of each other.

use fairlead_metrics::Page;
use fairlead_store::{Expect, Limits, Store};

use crate::support::{Cluster, eventually, pod, put};

/// The values of all series that begin with `fairlead_store_` and `name`, in ascending order.
fn values(store: &Store, name: &str) -> Vec<u64> {
    let mut page = Page::default();
    store.write_metrics(&mut page);
    let (page, prefix) = (page.finish(), format!("fairlead_store_{name}"));
    let lines = page.lines().filter(|line| line.starts_with(&prefix));
    let value = |line: &str| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap();
    let mut values = Vec::from_iter(lines.map(value));
    values.sort_unstable();
    values
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_shows_the_lag_of_a_stopped_follower() {
    let mut cluster = Cluster::start(3, Limits::default()).await;
    let down = cluster.others(cluster.leader().await)[0];
    cluster.stop(down).await;
    let up = cluster.others(down);
    let writer = cluster.store(up[0]);
    let before = values(writer, "commit_duration_seconds_count")[0];
    for number in 0..5 {
        let written = writer.commit(put(&pod(number), Expect::Absent, "v")).await;
        written.expect("a quorum");
    }
    assert!(values(writer, "commit_duration_seconds_count")[0] >= before + 5);
    assert!(values(writer, "fsync_duration_seconds_count")[0] > 0);
    assert!(values(writer, "disk_bytes")[0] > 0);
    assert_eq!(values(writer, "members{"), [0, 3]);
    eventually("only the leader shows lags, and one is 5 or more", || {
        let shown = |member: &usize| {
            let store = cluster.store(*member);
            (values(store, "is_leader")[0], values(store, "member_lag"))
        };
        let mut shown = Vec::from_iter(up.iter().map(shown));
        shown.sort();
        shown[0] == (0, Vec::new())
            && shown[1].0 == 1
            && matches!(shown[1].1[..], [0, lag] if lag >= 5)
    })
    .await;
}
