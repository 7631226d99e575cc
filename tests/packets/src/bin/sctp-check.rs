//! Checks SCTP with real sockets, on a kernel that has them. `cargo xtask kernels --sctp` runs this in a virtual machine.
//!
//! A router joins two nodes and a client, so the nodes encapsulate. The router's ports have no offloads. Every CRC is
//! therefore computed on the way, and checked by its receiver.

#![forbid(unsafe_code)]

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use fairlead_dataplane::{Config, Dataplane, Tc};
use fairlead_dataplane_common::protocol::SCTP;
use fairlead_plan::capacity::Capacities;
use fairlead_plan::desired::Changes;
use fairlead_plan::local::FlowLimits;
use fairlead_proto::octets;
use fairlead_proto_node::{self as proto, BackendState, FrontendScope, Protocol};
use fairlead_types::{Generation, NodeName};
use socket2::{Domain, Socket, Type};
use testbed::{NetNs, NetNsHandle};
use tokio::runtime::Runtime;

/// The port of the service whose backends are pods, and another port at which those pods listen.
const PORT: u16 = 2905;
const OTHER_PORT: u16 = 2906;
/// The ports of the services whose only backend is the first or the second node itself.
const HOST_PORTS: [u16; 2] = [3001, 3002];

/// Each message needs several packets, so its sender would use segmentation offload.
const MESSAGE_BYTES: usize = 20_000;
const TIMEOUT: Duration = Duration::from_secs(20);
/// How long an association that a policy denies is waited for.
const DENIED_AFTER: Duration = Duration::from_secs(1);

/// The number of the client's host. The nodes have 1 and 2.
const CLIENT: u8 = 3;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Family {
    V4,
    V6,
}

impl Family {
    const BOTH: [Self; 2] = [Self::V4, Self::V6];

    fn pick(self, v4: impl Into<String>, v6: impl Into<String>) -> String {
        match self {
            Self::V4 => v4.into(),
            Self::V6 => v6.into(),
        }
    }

    fn address(self, v4: &str, v6: &str) -> IpAddr {
        self.pick(v4, v6).parse().expect("an address")
    }

    fn on_link(self, link: u8, host: u8) -> IpAddr {
        self.address(
            &format!("198.18.{link}.{host}"),
            &format!("2001:db8:{link}::{host}"),
        )
    }

    fn host(self, number: u8) -> IpAddr {
        self.on_link(number, 2)
    }

    fn pod(self, node: u8, number: u8) -> IpAddr {
        self.address(
            &format!("10.244.{node}.{number}"),
            &format!("2001:db8:a:{node}::{number}"),
        )
    }

    fn pod_range(self, node: u8) -> String {
        self.pick(
            format!("10.244.{node}.0/24"),
            format!("2001:db8:a:{node}::/64"),
        )
    }

    fn vip(self) -> IpAddr {
        self.address("198.18.100.1", "2001:db8:100::1")
    }

    fn cluster_ip(self) -> IpAddr {
        self.address("10.96.0.1", "2001:db8:b::1")
    }
}

/// A node with a running dataplane. Its first pod is a backend, and its second a client.
struct Node {
    number: u8,
    host: NetNs,
    runtime: Runtime,
    dataplane: Dataplane,
    pods: [NetNsHandle; 2],
}

fn main() -> Result<()> {
    let router = NetNs::unique("router")?;
    router.sysctl("net.ipv4.ip_forward", "1")?;
    router.sysctl("net.ipv6.conf.all.forwarding", "1")?;
    router.sysctl("net.ipv6.conf.default.accept_dad", "0")?;
    let client = host(&router, CLIENT)?;
    turn_offloads_off(&client, "eth0")?;
    let hosts = [(1, host(&router, 1)?), (2, host(&router, 2)?)];
    // The client's first chunks exceed the tunnel, so it repeats them in fragments. The first node forwards those by XDP.
    router.take_xdp_frames("port1")?;
    for family in Family::BOTH {
        router.ip(&format!(
            "route add {} via {}",
            family.vip(),
            family.host(1)
        ))?;
    }
    let [one, two] = thread::scope(|scope| {
        let starts = hosts.map(|(number, host)| scope.spawn(move || Node::start(number, host)));
        starts.map(|start| start.join().expect("no panic"))
    });
    let nodes = [one?, two?];
    let checked = check(&nodes, &client);
    for node in &nodes {
        println!("node {} dropped: {:?}", node.number, node.drops()?);
    }
    checked
}

fn check(nodes: &[Node; 2], client: &NetNs) -> Result<()> {
    let apply = |generation, state: &proto::DataplaneState, policies: &[proto::SubjectPolicy]| {
        let changes = Arc::new(Changes::whole(state.clone()).with_policies(policies.to_vec()));
        let mut all = nodes.iter();
        all.try_for_each(|node| node.apply(Arc::clone(&changes), generation))
    };
    apply(1, &state(), &[])?;
    for node in nodes {
        for family in Family::BOTH {
            for port in [PORT, OTHER_PORT] {
                serve(&node.pods[0], (family.pod(node.number, 1), port).into())?;
            }
            let port = HOST_PORTS[usize::from(node.number) - 1];
            serve(&node.host, (family.host(node.number), port).into())?;
        }
    }
    let mut kept = Vec::new();
    for family in Family::BOTH {
        kept.extend(every_path(&nodes[0], client, family)?);
    }

    let mut draining = state();
    for service in draining
        .services
        .iter_mut()
        .filter(|one| one.backends.len() == 2)
    {
        service.backends[1].state = BackendState::Draining.into();
    }
    apply(2, &draining, &[])?;
    for association in &mut kept {
        association
            .echo()
            .context("after a backend began to drain")?;
    }
    for _ in 0..8 {
        let (from, to) = (Family::V4.host(CLIENT), (Family::V4.vip(), PORT));
        let server = Association::open(client, from, to.into(), TIMEOUT)?.server;
        ensure!(
            server == Family::V4.pod(1, 1),
            "{server} drains and got a new association"
        );
    }
    println!(
        "{} associations kept their backends through a drain",
        kept.len()
    );

    apply(3, &state(), &[only_port_of_service()])?;
    for family in Family::BOTH {
        let (pod, from, to) = (&nodes[0].pods[1], family.pod(1, 2), family.pod(2, 1));
        Association::open(pod, from, (to, PORT).into(), TIMEOUT)?.echo()?;
        let denied = Association::open(pod, from, (to, OTHER_PORT).into(), DENIED_AFTER);
        ensure!(
            denied.is_err(),
            "the policy let {from} reach port {OTHER_PORT}"
        );
    }
    ensure!(
        nodes[1].drops()?.contains("PolicyIngress"),
        "no policy dropped a packet"
    );
    println!("a policy allows one port, with its replies, and denies another");

    for node in nodes {
        let drops = node.drops()?;
        ensure!(
            !drops.contains("EncapsulationFailed"),
            "node {}: {drops:?}",
            node.number
        );
        for netns in node.pods.iter().chain([&*node.host, &**client]) {
            let counters =
                netns.run(|| fs::read_to_string("/proc/thread-self/net/sctp/snmp"))??;
            let wrong = counters
                .lines()
                .find(|line| line.starts_with("SctpChecksumErrors"));
            let count = wrong.and_then(|line| line.split_whitespace().nth(1));
            ensure!(count == Some("0"), "{}: {wrong:?}", netns.path().display());
        }
    }
    Ok(())
}

/// Sends messages from each kind of client to each kind of server, and returns the associations.
fn every_path(node: &Node, client: &NetNs, family: Family) -> Result<Vec<Association>> {
    let pods = [1, 2].map(|node| family.pod(node, 1));
    let (vip, cluster_ip) = (family.vip(), family.cluster_ip());
    let inside = [
        (pods[0], PORT, &pods[..1]),
        (pods[1], PORT, &pods[1..]),
        (cluster_ip, PORT, &pods[..]),
        (vip, PORT, &pods[..]),
        (cluster_ip, HOST_PORTS[0], &[family.host(1)][..]),
        (cluster_ip, HOST_PORTS[1], &[family.host(2)][..]),
    ];
    let clients: [(&str, &NetNsHandle, IpAddr, &[_]); 4] = [
        ("a pod", &node.pods[1], family.pod(1, 2), &inside),
        ("a backend", &node.pods[0], pods[0], &inside[2..4]),
        ("a node", &node.host, family.host(1), &inside),
        ("the outside", client, family.host(CLIENT), &inside[3..4]),
    ];
    let (mut kept, mut failures) = (Vec::new(), Vec::new());
    for (who, netns, from, targets) in clients {
        for &(address, port, servers) in targets {
            let to = SocketAddr::new(address, port);
            match reach_each(netns, from, to, servers) {
                Ok(associations) => {
                    println!("{who} reaches {to}");
                    kept.extend(associations);
                }
                Err(error) => failures.push(format!("{who} to {to}: {error:#}")),
            }
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(kept)
}

/// Connects until each of `servers` has answered and echoed a message. Returns one association with each.
fn reach_each(
    netns: &NetNsHandle,
    from: IpAddr,
    to: SocketAddr,
    servers: &[IpAddr],
) -> Result<Vec<Association>> {
    let mut missing = BTreeSet::from_iter(servers);
    let mut kept = Vec::new();
    for _ in 0..40 {
        let mut association = Association::open(netns, from, to, TIMEOUT).context("connect")?;
        let Association { server, seen, .. } = association;
        // A client that is its own backend sees the service's address.
        let expected = if server == from { to.ip() } else { from };
        ensure!(seen == expected, "{server} saw the client as {seen}");
        if missing.remove(&server) {
            let echoed = association.echo();
            echoed.with_context(|| format!("send to {server}"))?;
            kept.push(association);
        }
        if missing.is_empty() {
            return Ok(kept);
        }
    }
    bail!("{missing:?} never answered")
}

/// Makes a host on a link of its own to the router.
fn host(router: &NetNs, number: u8) -> Result<NetNs> {
    let host = NetNs::unique("host")?;
    let port = format!("port{number}");
    router.ip(&format!(
        "link add {port} type veth peer name eth0 netns {}",
        host.name()
    ))?;
    turn_offloads_off(router, &port)?;
    host.sysctl("net.ipv4.conf.all.rp_filter", "1")?;
    host.sysctl("net.ipv6.conf.eth0.accept_dad", "0")?;
    let mut at_router = vec![format!("link set {port} up")];
    let mut at_host = vec!["link set eth0 up".to_owned()];
    for family in Family::BOTH {
        let (gateway, length) = (family.on_link(number, 1), family.pick("24", "64"));
        at_router.push(format!("address add {gateway}/{length} dev {port} nodad"));
        at_host.push(format!(
            "address add {}/{length} dev eth0 nodad",
            family.host(number)
        ));
        at_host.push(format!("route add default via {gateway}"));
    }
    router.ip_batch(&at_router)?;
    host.ip_batch(&at_host)?;
    Ok(host)
}

fn turn_offloads_off(netns: &NetNs, link: &str) -> Result<()> {
    let mut ethtool = netns.command("ethtool")?;
    let done = ethtool
        .args(["-K", link, "tx", "off", "tx-sctp-segmentation", "off"])
        .output()?;
    ensure!(done.status.success(), "ethtool: {done:?}");
    Ok(())
}

impl Node {
    fn start(number: u8, host: NetNs) -> Result<Self> {
        let name = format!("node-{number}");
        let files = Path::new("/run").join(&name);
        let config = Config {
            node_name: NodeName::new(&name),
            address: Family::V4.host(number),
            other_address: Some(Family::V6.host(number)),
            uplinks: vec!["eth0".to_owned()],
            bpffs: Path::new("/sys/fs/bpf").join(&name),
            cgroup: Path::new("/sys/fs/cgroup").join(&name),
            tc: Tc::of_kernel(),
            xdp: number == 1,
            state_dir: files.join("state"),
            capacities: Capacities::SMALL,
            flow_limits: FlowLimits::default(),
            tunnel_sources: Vec::new(),
            ignored_interfaces: Vec::new(),
            shared_addresses: Vec::new(),
        };
        fs::create_dir(&config.cgroup)?;
        let pods: [PathBuf; 2] = ["backend", "client"].map(|pod| files.join(pod));
        // The runtime's threads inherit the namespace of the thread that starts them.
        let (runtime, dataplane) = host.run(|| -> Result<_> {
            let runtime = Runtime::new()?;
            let dataplane = runtime.block_on(async {
                let dataplane = Dataplane::open(config).await?;
                let ranges = Family::BOTH.map(|family| family.pod_range(number).parse());
                dataplane.set_pod_cidrs(Result::from_iter(ranges)?).await?;
                for (uid, netns) in ["backend", "client"].into_iter().zip(&pods) {
                    dataplane.attach_pod(uid, netns).await?;
                }
                anyhow::Ok(dataplane)
            })?;
            Ok((runtime, dataplane))
        })??;
        let [backend, client] = pods.map(NetNsHandle::open);
        Ok(Self {
            number,
            host,
            runtime,
            dataplane,
            pods: [backend?, client?],
        })
    }

    fn apply(&self, changes: Arc<Changes>, generation: u64) -> Result<()> {
        let applied = self.dataplane.apply(changes, Generation(generation));
        self.host.run(|| self.runtime.block_on(applied))??;
        Ok(())
    }

    /// The reasons for which the node has dropped packets.
    fn drops(&self) -> Result<BTreeSet<String>> {
        let view = self.dataplane.view("drops", &serde_json::json!({}))?;
        let rows = view.as_array().into_iter().flatten();
        let rows = rows.filter(|row| row["packets"].as_u64() > Some(0));
        Ok(rows
            .filter_map(|row| Some(row["reason"].as_str()?.to_owned()))
            .collect())
    }
}

fn state() -> proto::DataplaneState {
    let mut state = proto::DataplaneState {
        parameters: Some(proto::Parameters {
            hash_seed: (0..16).collect(),
            cluster_cidrs: vec!["10.244.0.0/16".to_owned(), "2001:db8:a::/48".to_owned()],
            vxlan_port: 4789,
            dns: Some(proto::ClusterDns {
                service_cidrs: vec!["10.96.0.0/16".to_owned(), "2001:db8:b::/112".to_owned()],
                ..Default::default()
            }),
            ..Default::default()
        }),
        ..Default::default()
    };
    for number in [1, 2] {
        let node = format!("node-{number}");
        state.nodes.push(proto::NodeAddress {
            name: node.clone(),
            id: number.into(),
            address: octets(Family::V4.host(number)),
            other_address: octets(Family::V6.host(number)),
            ..Default::default()
        });
        state.routes.extend(Family::BOTH.map(|family| proto::Route {
            key: Some(proto::RouteKey {
                vpc: 0,
                prefix: family.pod_range(number),
            }),
            node: node.clone(),
            ..Default::default()
        }));
        state.endpoints.push(proto::Endpoint {
            key: Some(proto::EndpointKey {
                namespace: "demo".to_owned(),
                name: format!("backend-{number}"),
            }),
            addresses: Vec::from_iter(Family::BOTH.map(|family| octets(family.pod(number, 1)))),
            node,
            identity: 10 + u64::from(number),
            ..Default::default()
        });
    }
    for family in Family::BOTH {
        let pods = [1, 2].map(|node| (node, family.pod(node, 1)));
        let hosts = [1, 2].map(|node| (node, family.host(node)));
        for (port, backends) in [
            (PORT, &pods[..]),
            (HOST_PORTS[0], &hosts[..1]),
            (HOST_PORTS[1], &hosts[1..]),
        ] {
            let id = state.services.len() as u32 + 1;
            state.services.push(service(id, family, port, backends));
        }
    }
    state
}

fn service(id: u32, family: Family, port: u16, backends: &[(u8, IpAddr)]) -> proto::Service {
    let frontends = [
        (family.vip(), FrontendScope::External),
        (family.cluster_ip(), FrontendScope::Cluster),
    ];
    proto::Service {
        id,
        namespace: "demo".to_owned(),
        name: format!("service-{id}"),
        protocol: Protocol::Sctp.into(),
        frontends: Vec::from_iter(frontends.map(|(address, scope)| proto::Frontend {
            address: octets(address),
            port: port.into(),
            scope: scope.into(),
            ..Default::default()
        })),
        backends: Vec::from_iter(backends.iter().map(|&(node, address)| proto::Backend {
            id: 10 * id + u32::from(node),
            address: octets(address),
            port: port.into(),
            node: format!("node-{node}"),
            weight: 1,
            state: BackendState::Active.into(),
            ..Default::default()
        })),
        ..Default::default()
    }
}

/// Isolates the second node's backend in both directions, but for associations to [`PORT`].
fn only_port_of_service() -> proto::SubjectPolicy {
    proto::SubjectPolicy {
        identity: 12,
        isolates_ingress: true,
        isolates_egress: true,
        ingress: vec![proto::PolicyRule {
            policy: "demo/signalling".to_owned(),
            anyone: true,
            ports: vec![proto::PortRange {
                protocol: Protocol::Sctp.into(),
                first: PORT.into(),
                last: PORT.into(),
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// A one-to-one socket, which works through the types for TCP. It has one address, so it announces no others.
fn bound_socket(netns: &NetNsHandle, at: SocketAddr) -> Result<Socket> {
    let open = || {
        Socket::new(
            Domain::for_address(at),
            Type::STREAM,
            Some(i32::from(SCTP).into()),
        )
    };
    let socket = netns.run(open)?.context("open an SCTP socket")?;
    socket
        .bind(&at.into())
        .with_context(|| format!("bind {at}"))?;
    Ok(socket)
}

/// Tells each client the server's address and its own, and then echoes its messages.
fn serve(netns: &NetNsHandle, at: SocketAddr) -> Result<()> {
    let socket = bound_socket(netns, at)?;
    socket.listen(64)?;
    let respond = move |mut stream: TcpStream| -> io::Result<()> {
        let greeting = format!("{} {}\n", at.ip(), stream.peer_addr()?.ip());
        stream.write_all(greeting.as_bytes())?;
        let mut message = vec![0; MESSAGE_BYTES];
        loop {
            stream.read_exact(&mut message)?;
            stream.write_all(&message)?;
        }
    };
    thread::spawn(move || {
        for stream in TcpListener::from(socket).incoming().flatten() {
            thread::spawn(move || respond(stream));
        }
    });
    Ok(())
}

struct Association {
    stream: TcpStream,
    server: IpAddr,
    /// The client's address, as the server sees it.
    seen: IpAddr,
}

impl Association {
    fn open(netns: &NetNsHandle, from: IpAddr, to: SocketAddr, timeout: Duration) -> Result<Self> {
        let socket = bound_socket(netns, (from, 0).into())?;
        socket.connect_timeout(&to.into(), timeout)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        let stream = TcpStream::from(socket);
        let mut greeting = String::new();
        BufReader::new(&stream).read_line(&mut greeting)?;
        let (server, seen) = greeting.trim().split_once(' ').context("a greeting")?;
        Ok(Self {
            server: server.parse()?,
            seen: seen.parse()?,
            stream,
        })
    }

    fn echo(&mut self) -> Result<()> {
        let message = Vec::from_iter((0..MESSAGE_BYTES).map(|at| (at % 251) as u8));
        self.stream.write_all(&message)?;
        let mut echoed = vec![0; MESSAGE_BYTES];
        self.stream.read_exact(&mut echoed)?;
        ensure!(echoed == message, "the message came back changed");
        Ok(())
    }
}
