//! Agents learn where the members are.

use fairlead_proto_node::{Hello, control_message::Message as ToAgent};
use fairlead_store::{Limits, MemberId, Store, Timing};

use crate::fixture::{Agent, Control};

async fn next_members(agent: &mut Agent) -> Vec<String> {
    loop {
        if let ToAgent::Members(members) = agent.next().await {
            return members.endpoints;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_that_follows_members_hears_of_a_later_one() {
    let control = Control::start().await;
    let hello = Hello {
        follows_members: true,
        ..Hello::default()
    };
    let channel = control.channel(Some("system:node:n1")).await;
    let mut agent = Agent::connect_with(channel, "n1", hello).await.unwrap();
    assert_eq!(next_members(&mut agent).await, ["198.18.0.11:6444"]);
    // An older agent would end its session at a message that it does not know.
    let mut older = control.agent("n2").await;
    let mut held = older.snapshot().await.generation;

    let peers = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let first = format!("http://{}", peers.local_addr().unwrap());
    let server =
        tonic::transport::Server::builder().add_service(control.writer.store().raft_service());
    tokio::spawn(server.serve_with_incoming(tonic::transport::server::TcpIncoming::from(peers)));
    // It serves no peers, so it stays a learner.
    let unserved = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let later = Store::open(fairlead_store::Config {
        data_dir: directory.path().to_owned(),
        member: MemberId(2),
        cluster_id: "test".to_owned(),
        endpoint: format!("http://{}", unserved.local_addr().unwrap()),
        tls: None,
        timing: Timing::default(),
        limits: Limits::default(),
    });
    let later = later.await.unwrap();
    tokio::select! {
        joined = later.join(&first) => panic!("{joined:?}"),
        members = next_members(&mut agent) => assert_eq!(members, ["198.18.0.11:6444", "127.0.0.1:6444"]),
    }
    control.pod("one", "n2").await;
    older.delta(&mut held, |delta| !delta.pods.is_empty()).await;
}
