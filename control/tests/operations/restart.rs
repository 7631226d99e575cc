//! A restart of the leader under load.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    net::Ipv4Addr,
    thread,
};

use fairlead_client::{Client, Error};
use nix::sys::signal::Signal::SIGTERM;
use serde_json::json;
use tokio::sync::oneshot;

use crate::cluster::{Cluster, MAPS, deadline};

const MEMBERS: [&str; 3] = ["a", "b", "c"];
const SLICE: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes";

/// Clients that create ConfigMaps and read them back.
#[derive(Default)]
struct Load {
    acknowledged: RefCell<BTreeSet<String>>,
    sent: Cell<u32>,
    is_over: Cell<bool>,
}

impl Load {
    /// Like client-go, it repeats no write. Only a member that `restarts` may turn a connection away.
    async fn send(&self, client: &Client, restarts: bool) {
        while !self.is_over.get() {
            let name = format!("load-{}", self.sent.replace(self.sent.get() + 1));
            let written = async {
                let map = json!({"metadata": {"name": name, "labels": {"load": ""}}});
                client.post(MAPS, &map).await?;
                self.acknowledged.borrow_mut().insert(name.clone());
                client.get(&format!("{MAPS}/{name}")).await
            };
            match written.await {
                Ok(_) => {}
                Err(Error::Dial { .. }) if restarts => {
                    let responds =
                        async || self.is_over.get() || client.get("/version").await.is_ok();
                    deadline()
                        .until_async("its return", responds)
                        .await
                        .unwrap();
                }
                Err(error) => panic!("{name}: {error:?}"),
            }
        }
    }

    async fn goes_on(&self) {
        let count = || self.acknowledged.borrow().len();
        let enough = count() + testbed::by_suite(20, 500);
        let written = async || count() >= enough;
        deadline().until_async("writes", written).await.unwrap();
    }
}

async fn is_listed(client: &Client, member: Ipv4Addr) -> bool {
    let slice = client.get(SLICE).await.unwrap_or_default();
    slice.to_string().contains(&format!("\"{member}\""))
}

/// Stops a member, and lets the clients run meanwhile.
async fn stop(mut cluster: Cluster, name: &'static str) -> Cluster {
    let (done, stopped) = oneshot::channel();
    thread::spawn(move || {
        assert_eq!(cluster.stop(name, SIGTERM), Some(0));
        drop(done.send(cluster));
    });
    stopped.await.unwrap()
}

#[tokio::test]
async fn restart_of_the_leader_under_load_fails_no_request() {
    let cluster = Cluster::start(&MEMBERS).await;
    let (clients, load) = (MEMBERS.map(|name| cluster.client(name)), Load::default());
    let [a, b, c] = &clients;
    cluster.ok("a", "member hand-over a");
    let restart = async {
        load.goes_on().await;
        let mut cluster = stop(cluster, "a").await;
        assert!(cluster.log("a").contains("handing over the leadership"));
        load.goes_on().await;
        cluster.run("a");
        cluster.serves("a").await;
        load.goes_on().await;
        load.is_over.set(true);
        cluster
    };
    let (_cluster, ..) = tokio::join!(
        restart,
        load.send(a, true),
        load.send(a, true),
        load.send(a, true),
        load.send(b, false),
        load.send(c, false),
    );
    let list = a.get(&format!("{MAPS}?labelSelector=load")).await.unwrap();
    let items = list["items"].as_array().unwrap().iter();
    let stored = items.map(|map| map["metadata"]["name"].as_str().unwrap().to_owned());
    assert_eq!(stored.collect::<BTreeSet<_>>(), load.acknowledged.take());
}

#[tokio::test]
async fn follower_leaves_the_service_kubernetes_before_it_stops() {
    let mut cluster = Cluster::start(&MEMBERS).await;
    let (client, leaving) = (cluster.client("b"), cluster.address(3));
    // A new leader looks at once, and then not for 10 s.
    cluster.ok("a", "member hand-over b");
    let listed = async || is_listed(&client, leaving).await;
    deadline().until_async("c", listed).await.unwrap();
    assert_eq!(cluster.stop("c", SIGTERM), Some(0));
    assert!(is_listed(&client, cluster.address(1)).await);
    assert!(!is_listed(&client, leaving).await);
}
