//! How closely a pod keeps its limits on bandwidth: on each path, in each direction, with TCP and UDP.
//!
//! Each case has a pod of its own on the first node, so the cases of a low rate can run at once.

use std::collections::HashMap;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use fairlead_plan::desired::Changes;
use fairlead_proto::octets;
use fairlead_proto_node::{FrontendScope, Protocol, Service};
use fairlead_types::{Bandwidth, Generation};
use serde::Serialize;
use testbed::NetNsHandle;
use testbed::table::Table;
use testbed::traffic::{Rate, Transport};

use crate::fairlead::{self, Fairlead};
use crate::site::{Path, SERVICE_PORT, cluster_ip, host_address};

/// The limit in Mbit/s, the milliseconds of warm-up and of the count, and the cases that run at once.
///
/// At the lower rates, TCP would hold back a warm-up's bytes behind a lost segment, and add them to the count.
const RUNS: [(u64, u64, u64, usize); 3] =
    [(1, 0, 10_000, 24), (30, 0, 8_000, 8), (1_000, 200, 600, 1)];
/// The number of the host outside the cluster.
const OUTSIDE: u8 = 3;
const REMOTE_POD: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 244, 2, 1));

/// The other end of a limited pod's traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Peer {
    LocalPod,
    RemotePod,
    ClusterIp,
    /// A client outside, whose packets the other node balances.
    Vip,
    /// A server outside, which sees the node's address.
    Outside,
    Node,
}

const PEERS: [(Peer, &str); 6] = [
    (Peer::LocalPod, "pod of the same node"),
    (Peer::RemotePod, "pod of another node"),
    (Peer::ClusterIp, "ClusterIP"),
    (Peer::Vip, "client of a VIP"),
    (Peer::Outside, "server outside"),
    (Peer::Node, "its node"),
];

#[derive(Clone, Copy)]
struct Case {
    number: u8,
    peer: Peer,
    path: &'static str,
    is_ingress: bool,
    transport: Transport,
}

/// The outcome of one case at one limit.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Row {
    path: &'static str,
    direction: &'static str,
    transport: &'static str,
    limit_mbit: u64,
    /// The payload that arrived, as a fraction of the limit.
    payload: f64,
    /// The same with the headers, which a limit counts too.
    frames: f64,
}

pub(crate) fn measure() -> Result<Vec<Row>> {
    let site = Fairlead::up(Path::Native, 1)?;
    // In the node's cgroup, the outside client's sockets would be translated too. Packets for a ClusterIP are now
    // balanced at the pod's veth; a translated socket's packets are those of `Peer::RemotePod`.
    let cgroups = testbed::cgroup::Hierarchies::mounted()?;
    fs::write(cgroups.unified.join("cgroup.procs"), "0").context("leave the node's cgroup")?;
    let (node, other) = (&site.nodes[0], &site.nodes[1]);
    let outside = site.segment.host(OUTSIDE)?;
    outside.ip(&format!(
        "route add 198.18.100.0/24 via {}",
        host_address(2)
    ))?;
    let cases = cases();
    let mut state = fairlead::state(Path::Native, REMOTE_POD, 1);
    let template = state.services[0].clone();
    let services = cases.iter().filter_map(|case| case.service(&template));
    state.services.extend(services);
    let state = Arc::new(Changes::whole(state));
    other.agent(async |dataplane| {
        dataplane.apply(Arc::clone(&state), Generation(2)).await?;
        Ok(())
    })?;
    let local = NetNsHandle::open(&node.pods[0])?;
    let remote = NetNsHandle::open(&other.pods[0])?;
    let peer = |case: &Case| match case.peer {
        Peer::LocalPod => &local,
        Peer::RemotePod | Peer::ClusterIp => &remote,
        Peer::Vip | Peer::Outside => &*outside,
        Peer::Node => &*node.host,
    };
    node.agent(async |dataplane| {
        dataplane
            .set_pod_cidrs(vec!["10.244.1.0/24".parse()?])
            .await?;
        let mut pods = Vec::new();
        for case in &cases {
            let path = node.pods[0].with_file_name(case.uid());
            let addresses = dataplane.attach_pod(&case.uid(), &path).await?;
            ensure!(addresses == [case.pod()], "a pod got {addresses:?}");
            pods.push((*case, NetNsHandle::open(path)?));
        }
        dataplane.apply(Arc::clone(&state), Generation(2)).await?;
        let mut rows = Vec::new();
        for (mbit, warm_up_ms, time_ms, together) in RUNS {
            eprintln!("measure: limits of {mbit} Mbit/s");
            let limits = cases.iter().map(|case| (case.uid(), case.limit(mbit)));
            dataplane
                .set_pod_bandwidths(HashMap::from_iter(limits))
                .await;
            let times = [warm_up_ms, time_ms].map(Duration::from_millis);
            for group in pods.chunks(together) {
                let done = thread::scope(|scope| {
                    let running = Vec::from_iter(group.iter().map(|(case, pod)| {
                        let peer = peer(case);
                        scope.spawn(move || case.run(pod, peer, mbit, times))
                    }));
                    let done = running.into_iter().map(|one| one.join());
                    Result::<Vec<Row>>::from_iter(done.map(|row| row.expect("no case panics")))
                });
                rows.extend(done?);
            }
        }
        Ok(rows)
    })
}

pub(crate) fn table(rows: &[Row]) -> Table {
    let rates = RUNS
        .iter()
        .flat_map(|(mbit, ..)| ["TCP", "UDP"].map(|name| format!("{mbit}M {name}")));
    let columns = ["path".to_owned()].into_iter().chain(rates);
    let title = "Frames that arrive, in percent of a pod's limit";
    let mut table = Table::new(title, columns);
    for (_, path) in PEERS {
        for direction in ["ingress", "egress"] {
            let own = rows
                .iter()
                .filter(|row| (row.path, row.direction) == (path, direction));
            let mut cells = vec![format!("{path}, {direction}")];
            cells.extend(own.map(|row| format!("{:.1}", row.frames * 100.0)));
            table.add(cells);
        }
    }
    table
}

fn cases() -> Vec<Case> {
    let mut cases = Vec::new();
    for (peer, path) in PEERS {
        for is_ingress in [true, false] {
            for transport in [Transport::Tcp, Transport::Udp] {
                cases.push(Case {
                    number: cases.len() as u8,
                    peer,
                    path,
                    is_ingress,
                    transport,
                });
            }
        }
    }
    cases
}

impl Case {
    fn uid(self) -> String {
        format!("limited-{}", self.number)
    }

    /// The node's two other pods have the first addresses.
    fn pod(self) -> IpAddr {
        [10, 244, 1, 3 + self.number].into()
    }

    fn port(self) -> u16 {
        9_000 + u16::from(self.number)
    }

    fn limit(self, mbit: u64) -> Bandwidth {
        let bits = Some(mbit * 1_000_000);
        Bandwidth {
            ingress: bits.filter(|_| self.is_ingress),
            egress: bits.filter(|_| !self.is_ingress),
        }
    }

    /// The address that the client connects to.
    fn target(self) -> SocketAddr {
        match self.peer {
            Peer::LocalPod => ([10, 244, 1, 1], self.port()).into(),
            Peer::RemotePod => (REMOTE_POD, self.port()).into(),
            Peer::ClusterIp => (cluster_ip(100 + u32::from(self.number)), SERVICE_PORT).into(),
            Peer::Vip => ([198, 18, 100, self.number], SERVICE_PORT).into(),
            Peer::Outside => (host_address(OUTSIDE), self.port()).into(),
            Peer::Node => (host_address(1), self.port()).into(),
        }
    }

    fn service(self, template: &Service) -> Option<Service> {
        let (scope, pod, node) = match self.peer {
            Peer::ClusterIp => (FrontendScope::Cluster, REMOTE_POD, "node-2"),
            Peer::Vip => (FrontendScope::External, self.pod(), "node-1"),
            Peer::LocalPod | Peer::RemotePod | Peer::Outside | Peer::Node => return None,
        };
        let mut service = template.clone();
        service.id = 100 + u32::from(self.number);
        service.name = self.uid();
        service.set_protocol(match self.transport {
            Transport::Tcp => Protocol::Tcp,
            Transport::Udp => Protocol::Udp,
        });
        service.frontends[0].address = octets(self.target().ip());
        service.frontends[0].set_scope(scope);
        let backend = &mut service.backends[0];
        (backend.id, backend.port) = (service.id, self.port().into());
        (backend.address, backend.node) = (octets(pod), node.to_owned());
        Some(service)
    }

    fn run(
        self,
        pod: &NetNsHandle,
        peer: &NetNsHandle,
        mbit: u64,
        [warm_up, time]: [Duration; 2],
    ) -> Result<Row> {
        let is_server = self.peer == Peer::Vip;
        let (client, server) = if is_server { (peer, pod) } else { (pod, peer) };
        let rate = Rate {
            client,
            server: (server, self.port()),
            to: self.target(),
            is_download: self.is_ingress != is_server,
            transport: self.transport,
            expected: mbit * 1_000_000,
            warm_up,
            time,
        };
        let payload = rate.measure().context(self.path)? / rate.expected as f64;
        // A full frame's bytes per byte of payload, at the pods' MTU of 1,450.
        let (transport, overhead) = match self.transport {
            Transport::Tcp => ("TCP", 1_464.0 / 1_398.0),
            Transport::Udp => ("UDP", 1_442.0 / 1_400.0),
        };
        Ok(Row {
            path: self.path,
            direction: if self.is_ingress { "ingress" } else { "egress" },
            transport,
            limit_mbit: mbit,
            payload,
            frames: payload * overhead,
        })
    }
}
