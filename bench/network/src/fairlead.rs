//! The hosts with Fairlead's dataplane. Its agent lives until it has nothing left to find out; programs and maps
//! go on without it.

use std::fs;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result};
use fairlead_dataplane::{Config, Dataplane, Tc};
use fairlead_plan::capacity::Capacities;
use fairlead_plan::desired::Changes;
use fairlead_plan::local::FlowLimits;
use fairlead_proto_node::{
    Backend, BackendState, ClusterDns, DataplaneState, Frontend, FrontendScope, NodeAddress,
    Parameters, Protocol, Route, RouteKey, Service,
};
use fairlead_types::{Generation, NodeName};
use serde_json::json;
use testbed::{Deadline, NetNs, NetNsHandle};

use crate::site::{PORT, Pair, Path, SERVICE_PORT, Segment, Site, cluster_ip, host_address};

/// Where the rest of the services' backends are: nobody asks them.
const NOBODY: [u8; 4] = [10, 244, 2, 250];

pub(crate) struct Fairlead {
    pub(crate) nodes: Vec<Node>,
    server_at: SocketAddr,
    path: Path,
    pub(crate) segment: Segment,
}

pub(crate) struct Node {
    pub(crate) host: NetNs,
    config: Config,
    pub(crate) pods: [PathBuf; 2],
    _files: tempfile::TempDir,
}

impl Fairlead {
    pub(crate) fn up(path: Path, services: u32) -> Result<Self> {
        Self::with(path, services, |changes, _| changes)
    }

    /// The same, where the state is what `complete` makes of it; it is told the client's and the server's
    /// addresses.
    pub(crate) fn with(
        path: Path,
        services: u32,
        complete: impl FnOnce(Changes, [IpAddr; 2]) -> Changes,
    ) -> Result<Self> {
        let segment = Segment::new()?;
        let nodes = [Node::new(&segment, 1)?, Node::new(&segment, 2)?];
        if path == Path::Vxlan {
            segment.refuse_foreign_sources(true)?;
        }
        // As its first pod the client has the first address of its node.
        let client: IpAddr = [10, 244, 1, 1].into();
        let server: IpAddr = match path {
            Path::SameNode => [10, 244, 1, 2].into(),
            Path::Native | Path::Vxlan => [10, 244, 2, 1].into(),
        };
        let state = Changes::whole(state(path, server, services));
        let state = Arc::new(complete(state, [client, server]));
        for (number, node) in (1..).zip(&nodes) {
            node.bring_up(number, Arc::clone(&state))?;
        }
        // Each answers the other's probes by its programs.
        for node in &nodes {
            node.find_path(path, Arc::clone(&state))?;
        }
        if path == Path::Vxlan {
            segment.refuse_foreign_sources(false)?;
        }
        // Sockets of this process are translated from now on.
        fs::write(nodes[0].config.cgroup.join("cgroup.procs"), "0").context("enter the cgroup")?;
        Ok(Self {
            nodes: nodes.into(),
            server_at: (server, PORT).into(),
            path,
            segment,
        })
    }
}

impl Site for Fairlead {
    fn pair(&self) -> Pair {
        let open = |path: &PathBuf| NetNsHandle::open(path).expect("the pod is there");
        let server = &self.nodes[usize::from(self.path.server_node()) - 1];
        let server_pod = usize::from(self.path == Path::SameNode);
        // Another site may have taken the process since.
        let _ = fs::write(self.nodes[0].config.cgroup.join("cgroup.procs"), "0");
        Pair {
            client: open(&self.nodes[0].pods[0]),
            server: open(&server.pods[server_pod]),
            server_at: self.server_at,
            service_at: (cluster_ip(1), SERVICE_PORT).into(),
        }
    }
}

impl Node {
    fn new(segment: &Segment, number: u8) -> Result<Self> {
        let host = segment.host(number)?;
        let name = format!("bench-{}", host.name());
        testbed::mounts::ensure_bpffs()?;
        let cgroups = testbed::cgroup::Hierarchies::mounted()?;
        let files = tempfile::tempdir()?;
        let config = Config {
            node_name: NodeName::new(format!("node-{number}")),
            address: host_address(number),
            other_address: None,
            uplinks: vec!["eth0".to_owned()],
            bpffs: PathBuf::from("/sys/fs/bpf").join(&name),
            cgroup: cgroups.unified.join(&name),
            state_dir: files.path().join("state"),
            capacities: Capacities::LARGE,
            flow_limits: FlowLimits::default(),
            tc: Tc::of_kernel(),
            xdp: true,
            tunnel_sources: Vec::new(),
            ignored_interfaces: Vec::new(),
            shared_addresses: Vec::new(),
        };
        fs::create_dir(&config.cgroup).context("make a cgroup")?;
        Ok(Self {
            host,
            config,
            pods: ["a", "b"].map(|pod| files.path().join(pod)),
            _files: files,
        })
    }

    pub(crate) fn agent<T: Send, F: Future<Output = Result<T>>>(
        &self,
        work: impl FnOnce(Dataplane) -> F + Send,
    ) -> Result<T> {
        let config = self.config.clone();
        self.host.run(|| {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            runtime.block_on(async { work(Dataplane::open(config).await?).await })
        })?
    }

    fn bring_up(&self, number: u8, state: Arc<Changes>) -> Result<()> {
        self.agent(async |dataplane| {
            let range = format!("10.244.{number}.0/24").parse()?;
            dataplane.set_pod_cidrs(vec![range]).await?;
            for (uid, pod) in ["a", "b"].iter().zip(&self.pods) {
                dataplane.attach_pod(uid, pod).await?;
            }
            dataplane.apply(state, Generation(1)).await?;
            Ok(())
        })
    }

    /// Waits until the path to the other node is known, and frames are proved to arrive or not.
    fn find_path(&self, path: Path, state: Arc<Changes>) -> Result<()> {
        self.agent(async |dataplane| {
            dataplane.apply(state, Generation(1)).await?;
            let is_found = async || {
                let nodes = dataplane.view("nodes", &json!({})).unwrap_or_default();
                nodes[0]["resolved"] == true && nodes[0]["adjacent"] == (path != Path::Vxlan)
            };
            let deadline = Deadline::seconds(60);
            deadline
                .until_async("the path to the other node", is_found)
                .await
        })
    }
}

impl Drop for Fairlead {
    fn drop(&mut self) {
        if let Ok(cgroups) = testbed::cgroup::Hierarchies::mounted() {
            let _ = fs::write(cgroups.unified.join("cgroup.procs"), "0");
        }
        for node in &self.nodes {
            let removed = node.host.run(|| {
                let runtime = tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build()?;
                runtime.block_on(Dataplane::destroy(&node.config))?;
                Ok::<_, anyhow::Error>(())
            });
            if let Ok(Err(error)) | Err(error) = removed {
                eprintln!("warning: {error:#}");
            }
            let _ = fs::remove_dir(&node.config.cgroup);
        }
    }
}

pub(crate) fn state(path: Path, server: IpAddr, services: u32) -> DataplaneState {
    let service = |number: u32| {
        let (address, node) = match (number, server) {
            (1, IpAddr::V4(server)) => (server.octets(), path.server_node()),
            _ => (NOBODY, 2),
        };
        let of = |id: u32, protocol: Protocol| Service {
            id,
            namespace: "bench".to_owned(),
            name: format!("service-{number}"),
            protocol: protocol.into(),
            frontends: vec![Frontend {
                address: cluster_ip(number).octets().to_vec().into(),
                port: SERVICE_PORT.into(),
                scope: FrontendScope::Cluster.into(),
                ..Frontend::default()
            }],
            backends: vec![Backend {
                id,
                address: address.to_vec().into(),
                port: PORT.into(),
                node: format!("node-{node}"),
                weight: 1,
                state: BackendState::Active.into(),
                name: format!("pod-{number}"),
                ..Backend::default()
            }],
            ..Service::default()
        };
        of(number, Protocol::Tcp)
    };
    // Connects of datagrams cost what the program costs, and no handshake.
    let datagrams = Service {
        id: services + 1,
        protocol: Protocol::Udp.into(),
        backends: vec![Backend {
            id: services + 1,
            ..service(1).backends[0].clone()
        }],
        ..service(1)
    };
    DataplaneState {
        parameters: Some(Parameters {
            hash_seed: (0..16).collect(),
            cluster_cidrs: vec!["10.244.0.0/16".to_owned()],
            vxlan_port: 4789,
            dns: Some(ClusterDns {
                service_cidrs: vec!["10.96.0.0/16".to_owned()],
                ..ClusterDns::default()
            }),
            encryption: None,
        }),
        services: (1..=services).map(service).chain([datagrams]).collect(),
        nodes: (1..=2_u8)
            .map(|number| NodeAddress {
                name: format!("node-{number}"),
                id: number.into(),
                address: vec![198, 18, 0, 100 + number].into(),
                ..NodeAddress::default()
            })
            .collect(),
        routes: (1..=2)
            .map(|number| Route {
                key: Some(RouteKey {
                    vpc: 0,
                    prefix: format!("10.244.{number}.0/24"),
                }),
                node: format!("node-{number}"),
                ..Route::default()
            })
            .collect(),
        ..DataplaneState::default()
    }
}
