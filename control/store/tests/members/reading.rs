//! Linearizable reads while members fail, join, or run an earlier version.

use std::time::Duration;

use fairlead_store::{Expect, Key, Limits, MemberId, Store};
use tokio::{net::TcpListener, time::timeout};
use tonic::transport::{Server, server::TcpIncoming};

use crate::support::{Cluster, config, pod, put};

/// Writes through each store, and at once reads through each.
async fn write_and_read(stores: &[&Store], name: &str, text: &str) {
    for (number, writer) in stores.iter().enumerate() {
        for (other, reader) in stores.iter().enumerate() {
            let key = pod(format!("{name}-{number}-{other}"));
            let written = writer.commit(put(&key, Expect::Absent, text)).await;
            written.expect("a quorum");
            let snapshot = reader.linearizable().await.expect("a quorum");
            assert!(snapshot.get(&Key::raw(key.as_str())).is_some(), "{key}");
        }
    }
}

async fn assert_cannot_read(store: &Store) {
    let read = timeout(Duration::from_millis(300), store.linearizable()).await;
    assert!(!matches!(read, Ok(Ok(_))), "a minority must not read");
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_go_on_whichever_follower_is_down() {
    let mut cluster = Cluster::start(3, Limits::default()).await;
    for down in cluster.others(cluster.leader().await) {
        cluster.stop(down).await;
        let up = Vec::from_iter(cluster.others(down).iter().map(|up| cluster.store(*up)));
        write_and_read(&up, &down.to_string(), "v").await;
        cluster.restart(down).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_and_one_follower_of_five_cannot_read() {
    let mut cluster = Cluster::start(5, Limits::default()).await;
    let leader = cluster.leader().await;
    let followers = cluster.others(leader);
    let pair = [leader, followers[0]];
    write_and_read(&pair.map(|member| cluster.store(member)), "a", "v").await;
    for down in &followers[1..] {
        cluster.stop(*down).await;
    }
    for member in pair {
        assert_cannot_read(cluster.store(member)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn member_that_was_alone_needs_its_new_peer_to_read() {
    let mut cluster = Cluster::start(1, Limits::default()).await;
    write_and_read(&[cluster.store(0)], "alone", "v").await;
    cluster.add(MemberId(2)).await;
    let joined = cluster.store(1).join(&cluster.endpoint(0)).await;
    joined.expect("the first member leads");
    cluster.stop(1).await;
    assert_cannot_read(cluster.store(0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_with_and_without_links_work_together() {
    for earlier in [[true, false], [false, true], [false, false]] {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut members = Vec::new();
        for (id, is_earlier) in (1..).zip(earlier) {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let endpoint = format!("http://{}", listener.local_addr().expect("it is bound"));
            let data = dir.path().join(id.to_string());
            let config = config(data, MemberId(id), endpoint.clone(), Limits::default());
            let store = Store::open(config).await.expect("a new member");
            let server = Server::builder().add_service(store.raft_service());
            let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
            match is_earlier {
                true => tokio::spawn(server.serve_with_incoming(incoming)),
                false => tokio::spawn(server.serve_with_incoming(store.serve_links(incoming))),
            };
            members.push((store, endpoint));
        }
        let stores = [&members[0].0, &members[1].0];
        stores[0].initialize().await.expect("it is alone");
        stores[1].join(&members[0].1).await.expect("it is admitted");
        write_and_read(&stores, "small", "v").await;
        write_and_read(&stores, "too-large-for-a-link", &"v".repeat(100_000)).await;
        for store in stores {
            store.shutdown().await;
        }
    }
}
