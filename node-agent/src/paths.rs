//! The view `paths`, for `netctl doctor --network`.
//!
//! Pods' packets go from one test pod to another. A test pod is a network namespace without a process. No policy
//! selects it, and the host's firewall does not see its packets, so only the way between the nodes can lose them.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use fairlead_api::error_chain;
use fairlead_dataplane::Dataplane;
use fairlead_views::{
    View,
    network::RouteKind,
    paths::{ADDRESSES_MAX, Paths},
    query,
};
use serde_json::json;
use tokio::{
    sync::{Mutex, Notify, Semaphore},
    time::{Instant, sleep_until},
};

use crate::config::Config;

const UID: &str = "network-doctor";
/// How long the test pod stays after a query, for the echoes of other nodes.
const STAY: Duration = Duration::from_secs(60);
/// Each query that sends echoes takes three threads.
const QUERIES_MAX: usize = 4;

/// Where the test pod's namespace is pinned.
pub(crate) fn namespace(run_dir: &Path) -> PathBuf {
    run_dir.join("network-doctor.netns")
}

pub(crate) struct PathsView {
    dataplane: Arc<Dataplane>,
    addresses: Vec<IpAddr>,
    namespace: PathBuf,
    /// When the test pod may go. The lock is held while it comes or goes.
    until: Mutex<Instant>,
    asked: Notify,
    queries: Semaphore,
}

impl PathsView {
    pub(crate) fn new(config: &Config, dataplane: Arc<Dataplane>) -> Self {
        Self {
            dataplane,
            addresses: config.addresses().collect(),
            namespace: namespace(&config.run_dir),
            until: Mutex::new(Instant::now()),
            asked: Notify::new(),
            queries: Semaphore::new(QUERIES_MAX),
        }
    }

    /// Removes the test pod whenever its time is over, and one that an earlier agent has left.
    pub(crate) async fn keep(&self) {
        loop {
            let held = self.until.lock().await;
            let until = *held;
            if until > Instant::now() {
                drop(held);
                sleep_until(until).await;
                continue;
            }
            if (self.dataplane.host_addresses(UID).is_some() || self.namespace.exists())
                && let Err(error) = self.dataplane.detach_pod(UID, &self.namespace).await
            {
                let error = error_chain(&error);
                tracing::warn!(error, "the doctor's test pod cannot be removed");
            }
            drop(held);
            self.asked.notified().await;
        }
    }

    pub(crate) async fn view(&self, query: query::Paths) -> Result<Paths, String> {
        let turn = self.queries.try_acquire();
        let _turn = turn.map_err(|_| "others are trying this node's paths: ask again in 10 s")?;
        let (dataplane, to) = (Arc::clone(&self.dataplane), query.to.unwrap_or_default());
        let sorted = tokio::task::spawn_blocking(move || sort(&dataplane, &to)).await;
        let (nodes, pods) = sorted.map_err(|error| error.to_string())??;
        let pod = self.test_pod().await;
        let pods = if pod.is_ok() { pods } else { Vec::new() };
        let tried = tokio::try_join!(
            self.dataplane.try_pods(UID, &pods),
            self.dataplane.try_hosts(&nodes, query.gateways.is_some()),
        );
        let (of_pods, of_hosts) = tried.map_err(|error| error_chain(&error))?;
        Ok(Paths {
            addresses: self.addresses.clone(),
            pod_error: pod.as_ref().err().cloned(),
            pod_addresses: pod.unwrap_or_default(),
            paths: [of_pods, of_hosts].concat(),
        })
    }

    async fn test_pod(&self) -> Result<Vec<IpAddr>, String> {
        let mut until = self.until.lock().await;
        *until = Instant::now() + STAY;
        self.asked.notify_one();
        let attached = self.dataplane.attach_pod(UID, &self.namespace).await;
        attached.map_err(|error| error_chain(&error))
    }
}

/// Divides a query's addresses into those of other nodes and of their pods. A query can send echoes to nobody else.
fn sort(dataplane: &Dataplane, to: &str) -> Result<(Vec<IpAddr>, Vec<IpAddr>), String> {
    let texts = Vec::from_iter(to.split(',').filter(|text| !text.is_empty()));
    if texts.len() > ADDRESSES_MAX {
        return Err(format!("to: give at most {ADDRESSES_MAX} addresses"));
    }
    let desired = dataplane.applied().unwrap_or_default();
    let (mut nodes, mut pods) = (Vec::new(), Vec::new());
    for text in texts {
        let address = text.parse::<IpAddr>();
        let address = address.map_err(|_| format!("to: {text:?} is no IP address"))?;
        let mut others = desired.other_nodes();
        if others.any(|node| node.address == address || node.other_address == Some(address)) {
            nodes.push(address);
            continue;
        }
        let route = dataplane.view(View::Route.name(), &json!({"address": address}));
        if !route.is_ok_and(|route| route["kind"] == RouteKind::Pods.name()) {
            return Err(format!(
                "to: this node knows {address} neither as another node nor as a pod of one (see `netctl status`)"
            ));
        }
        pods.push(address);
    }
    Ok((nodes, pods))
}
