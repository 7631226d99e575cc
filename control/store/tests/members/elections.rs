//! What starts an election, and what must not.

use std::time::Duration;

use fairlead_store::{Expect, Limits, Timing};
use nix::sys::socket::{Backlog, listen};
use tokio::{net::TcpListener, time::timeout};

use crate::support::{Cluster, TIMEOUT, knows_leader, pod, put};

#[tokio::test(flavor = "multi_thread")]
async fn leader_is_replaced_when_its_port_closes_not_while_it_stalls() {
    // The leader's lease lasts until a write has given up.
    let timing = Timing {
        election: TIMEOUT / 2 + Duration::from_secs(2),
        request: TIMEOUT,
        ..Timing::default()
    };
    let mut cluster = Cluster::start_with(3, Limits::default(), timing).await;
    let term = knows_leader(cluster.store(1)).await.term;
    let port = TcpListener::from_std(cluster.stall(0).await).unwrap();
    // Each follower dials again and again.
    for _ in 0..20 {
        let dialled = timeout(TIMEOUT, port.accept()).await;
        dialled.expect("the followers notice the silence").unwrap();
    }
    for follower in [1, 2] {
        let seen = knows_leader(cluster.store(follower)).await;
        assert_eq!((seen.term, seen.predecessor_heard), (term, None));
    }
    drop(port);
    for follower in [1, 2] {
        let store = cluster.store(follower);
        let written = store.commit(put(&pod(follower), Expect::Absent, "x")).await;
        written.expect("another member leads");
        assert!(knows_leader(store).await.predecessor_heard.is_some());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_whose_machine_is_silent_is_replaced_before_the_timeout() {
    // A write gives up before the 9 s after which silence alone starts an election.
    let timing = Timing {
        election: Duration::from_secs(3),
        request: Duration::from_millis(8_500),
        ..Timing::default()
    };
    let mut cluster = Cluster::start_with(3, Limits::default(), timing).await;
    let port = cluster.stall(0).await;
    // While a port's queue is full, the kernel answers no dial.
    listen(&port, Backlog::new(0).unwrap()).unwrap();
    for follower in [1, 2] {
        let store = cluster.store(follower);
        let written = store.commit(put(&pod(follower), Expect::Absent, "x")).await;
        written.expect("another member leads");
    }
}
