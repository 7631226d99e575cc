//! A node with a real dataplane. Its agent runs only for the length of each operation.

use std::fs;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;

use fairlead_dataplane::{Config, Dataplane, Tc};
use fairlead_plan::capacity::Capacities;
use fairlead_plan::desired::Changes;
use fairlead_plan::local::FlowLimits;
use fairlead_proto_node::DataplaneState;
use fairlead_types::{Generation, NodeName};
use serde_json::{Value, json};
use testbed::{Deadline, NetNs, NetNsHandle};

use crate::CLIENT;
use crate::family::{Family, V4, V6};
use crate::segment::Segment;
use crate::state::state;
use crate::traffic::serve;

/// A node, and the pod on it.
pub(crate) struct Node {
    pub(crate) host: NetNs,
    config: Config,
    pub(crate) pod: PathBuf,
    underlay: Family,
}

impl Node {
    pub(crate) fn new(segment: &Segment, number: u8, underlay: Family) -> Self {
        let name = format!("two-nodes-{}-{number}", std::process::id());
        testbed::mounts::ensure_bpffs().unwrap();
        let cgroups = testbed::cgroup::Hierarchies::mounted().unwrap();
        let files = segment.files.path().join(&name);
        let config = Config {
            node_name: NodeName::new(format!("node-{number}")),
            address: underlay.host(100 + number),
            other_address: Some(underlay.pick(V6, V4).host(100 + number)),
            uplinks: vec!["eth0".to_owned()],
            bpffs: PathBuf::from("/sys/fs/bpf").join(&name),
            cgroup: cgroups.unified.join(&name),
            // Node 1 uses TCX links and XDP. Node 2 uses filters and no XDP.
            tc: if number == 1 { Tc::Links } else { Tc::Filters },
            xdp: number == 1,
            state_dir: files.join("state"),
            capacities: Capacities::SMALL,
            flow_limits: FlowLimits::default(),
            tunnel_sources: Vec::new(),
            ignored_interfaces: Vec::new(),
            shared_addresses: Vec::new(),
        };
        fs::create_dir(&config.cgroup).unwrap();
        let host = segment.host(100 + number);
        for family in Family::BOTH {
            let router = family.host(CLIENT);
            host.ip(&format!("route add default via {router}")).unwrap();
        }
        Self {
            host,
            config,
            pod: files.join("netns"),
            underlay,
        }
    }

    /// Changes the setting for the agent's next run.
    pub(crate) fn set_uplinks(&mut self, names: &[&str]) {
        self.config.uplinks = names.iter().map(ToString::to_string).collect();
    }

    pub(crate) fn agent<T: Send, F: Future<Output = T>>(
        &self,
        work: impl FnOnce(Config) -> F + Send,
    ) -> T {
        let life = self.host.run(|| {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            runtime.block_on(work(self.config.clone()))
        });
        life.unwrap()
    }

    /// Runs the agent to connect the pod, apply the state and resolve the other node.
    pub(crate) fn bring_up(&self, number: u8) {
        self.agent(async |config| {
            let dataplane = Dataplane::open(config).await.unwrap();
            let ranges = Family::BOTH.map(|family| family.pod_range(number).parse().unwrap());
            dataplane.set_pod_cidrs(ranges.to_vec()).await.unwrap();
            let addresses = dataplane.attach_pod("pod", &self.pod).await.unwrap();
            assert_eq!(addresses, Family::BOTH.map(|family| family.pod(number)));
            let whole = Arc::new(Changes::whole(state(self.underlay)));
            dataplane.apply(whole, Generation(1)).await.unwrap();
            let deadline = Deadline::seconds(30);
            let resolved = || {
                let nodes = dataplane.view("nodes", &json!({})).unwrap();
                nodes
                    .as_array()
                    .unwrap()
                    .iter()
                    .all(|node| node["resolved"] == true)
            };
            let found = deadline.until_async("the other node is found", async || resolved());
            found.await.unwrap();
        });
    }

    /// Runs the agent to apply `state`.
    pub(crate) fn apply(&self, state: &DataplaneState, generation: u64) {
        self.agent(async |config| {
            let dataplane = Dataplane::open(config).await.unwrap();
            let whole = Arc::new(Changes::whole(state.clone()));
            dataplane
                .apply(whole, Generation(generation))
                .await
                .unwrap();
            dataplane.settle().await.unwrap();
        });
    }

    /// Runs the agent until it reaches the other node by dr (if `wanted`) or by tun. Returns the
    /// reason that netctl shows.
    pub(crate) fn until_passed_on(&self, wanted: bool) -> String {
        self.until_passed_on_in(&state(self.underlay), 1, wanted)
    }

    /// Like [`Self::until_passed_on`], with the given state.
    pub(crate) fn until_passed_on_in(
        &self,
        state: &DataplaneState,
        generation: u64,
        wanted: bool,
    ) -> String {
        self.agent(async |config| {
            let dataplane = Dataplane::open(config).await.unwrap();
            let whole = Arc::new(Changes::whole(state.clone()));
            dataplane
                .apply(whole, Generation(generation))
                .await
                .unwrap();
            let found = async || passed_on(&dataplane) == if wanted { "dr" } else { "tun" };
            let deadline = Deadline::seconds(60);
            deadline.until_async("the mode", found).await.unwrap();
            let backends = dataplane.view("backends", &json!({})).unwrap();
            elsewhere(&backends)["modeReason"]
                .as_str()
                .unwrap()
                .to_owned()
        })
    }

    /// Runs the agent until it has learned that the path to the other node has this MTU.
    pub(crate) fn until_path_mtu_is(&self, mtu: u32) {
        self.agent(async |config| {
            let dataplane = Dataplane::open(config).await.unwrap();
            let whole = Arc::new(Changes::whole(state(self.underlay)));
            dataplane.apply(whole, Generation(1)).await.unwrap();
            let known = async || dataplane.view("nodes", &json!({})).unwrap()[0]["mtu"] == mtu;
            let deadline = Deadline::seconds(30);
            deadline.until_async("the path MTU", known).await.unwrap();
        });
    }

    /// Runs the agent to query a view.
    pub(crate) fn view(&self, name: &str, params: &Value) -> Value {
        self.agent(async |config| {
            let dataplane = Dataplane::open(config).await.unwrap();
            let whole = Arc::new(Changes::whole(state(self.underlay)));
            dataplane.apply(whole, Generation(1)).await.unwrap();
            dataplane.view(name, params).unwrap()
        })
    }

    /// The number of dropped packets, by reason.
    pub(crate) fn drops(&self) -> Vec<(String, u64)> {
        let view = self.agent(async |config| {
            let dataplane = Dataplane::open(config).await.unwrap();
            dataplane.view("drops", &json!({})).unwrap()
        });
        let rows = view.as_array().unwrap().iter();
        rows.filter_map(|row| Some((row["reason"].as_str()?.to_owned(), row["packets"].as_u64()?)))
            .filter(|(_, packets)| *packets > 0)
            .collect()
    }

    /// Answers every connection to the pod.
    pub(crate) fn serve(&self) {
        serve(&NetNsHandle::open(&self.pod).unwrap());
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.agent(async |config| Dataplane::destroy(&config).await);
        let _ = fs::remove_dir(&self.config.cgroup);
    }
}

/// The first backend of a view that is on another node.
fn elsewhere(backends: &Value) -> &Value {
    let mut rows = backends.as_array().unwrap().iter();
    rows.find(|row| row["mode"] != "local").unwrap()
}

/// The forwarding mode for backends on the other node.
fn passed_on(dataplane: &Dataplane) -> String {
    let backends = dataplane.view("backends", &json!({})).unwrap();
    elsewhere(&backends)["mode"].as_str().unwrap().to_owned()
}
