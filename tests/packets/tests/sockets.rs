//! Real sockets of this node that connect to services, in the test's own network namespace. nextest runs each test
//! in its own process.

mod choice;
mod node_ports;
mod untranslated;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::thread;
use std::time::Duration;

use aya::maps::lpm_trie::Key;
use aya::programs::{CgroupAttachMode, CgroupSockAddr};
use fairlead_dataplane::loader::{Loaded, Programs, open_object};
use fairlead_dataplane::maps::Tables;
use fairlead_dataplane::object;
use fairlead_dataplane_common::{
    Address, AffinityEntry, BACKEND_ACTIVE, BACKEND_DRAINING, BackendEntry, CONFIG_VIP_PREFIXES,
    Config, DropReason, FRONTEND_CLUSTER, FRONTEND_EVERY_NODE, FRONTEND_EXTERNAL,
    FRONTEND_NODE_PORT, FRONTEND_USED, FrontendBucket, FrontendEntry, FrontendKey, LoadEntry,
    NODE_LOCAL, ROUTE_NODE_HOST, RouteEntry, RouteKey, SCHEDULER_LEAST_CONNECTIONS,
    SCHEDULER_NEVER_QUEUE, SCHEDULER_SHORTEST_EXPECTED_DELAY, SCHEDULER_WEIGHTED_LEAST_CONNECTIONS,
    SERVICE_AFFINITY, SERVICE_CLOSE, SERVICE_DESTINATION_HASH, SERVICE_EXTERNAL_LOCAL,
    SERVICE_IN_TURN, SERVICE_INTERNAL_LOCAL, SERVICE_LEAST_LOAD, SERVICE_SCHEDULER_SHIFT,
    SERVICE_SOURCE_HASH, ServiceEntry, VipPrefix, protocol,
};
use nix::sched::{CloneFlags, unshare};
use packet_tests::node::Node;

const CLUSTER_IP: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 10);
const CLUSTER_IP6: Ipv6Addr = Ipv6Addr::new(0xfd96, 0, 0, 0, 0, 0, 0, 0x10);
const PORT: u16 = 80;

/// The service's addresses as sockets give them. The last is the IPv4-mapped form for IPv6 sockets.
const NAMES: [IpAddr; 3] = [
    IpAddr::V4(CLUSTER_IP),
    IpAddr::V6(CLUSTER_IP6),
    IpAddr::V6(CLUSTER_IP.to_ipv6_mapped()),
];
/// Servers of each family.
const SERVERS: u32 = 3;
/// How much higher the slots of IPv6 are.
const V6: u32 = 10;
/// The node slot for a server that should count as remote.
const ELSEWHERE: u32 = 5;

/// Servers on this machine, and a service of each family that is made of them.
struct Sockets {
    tables: Tables,
    tcp: Vec<(u32, TcpListener)>,
    udp: Vec<(u32, UdpSocket)>,
    lut_used: u32,
    /// `None` if they are pinned.
    _programs: Option<Programs>,
    _node: Node,
}

/// What the services are to be like. Servers are named by their numbers, from 1 on.
#[derive(Clone, Copy, Default)]
struct Service<'a> {
    table: &'a [u32],
    local: &'a [u32],
    flags: u32,
    affinity_seconds: u32,
}

impl Sockets {
    /// Loads only the programs for sockets, because the others take seconds. Without root, returns `None`.
    fn new() -> Option<Self> {
        let node = Node::new()?;
        let object = object::embedded().expect("the object is built");
        let ebpf = open_object(object, None, node.location.capacities).expect("make the maps");
        let names = ebpf.programs().map(|(name, _)| name.to_owned());
        let names = Vec::from_iter(names.filter(|name| name.starts_with("sock_")));
        let (mut programs, tables) = Programs::of(ebpf).expect("take the maps");
        let cgroup = File::open(&node.location.cgroup).expect("open the cgroup");
        for name in names {
            let program = programs.get_mut(name.leak()).expect("load");
            let program: &mut CgroupSockAddr = program.try_into().expect("a program for sockets");
            let attached = program.attach(&cgroup, CgroupAttachMode::Single);
            attached.expect("attach");
        }
        Some(Self::with_servers(node, tables, Some(programs)))
    }

    /// As [`Self::new`], with all programs, which the agent's loader attaches.
    fn by_the_loader() -> Option<Self> {
        let node = Node::new()?;
        let loaded = Loaded::open(&node.location).expect("load and attach");
        Some(Self::with_servers(node, loaded.tables, None))
    }

    fn with_servers(node: Node, tables: Tables, programs: Option<Programs>) -> Self {
        let mut sockets = Self {
            tables,
            tcp: Vec::new(),
            udp: Vec::new(),
            lut_used: 1,
            _programs: programs,
            _node: node,
        };
        for (first, any) in [(0, "127.0.0.1:0"), (V6, "[::1]:0")] {
            for number in 1..=SERVERS {
                let slot = first + number;
                let listener = TcpListener::bind(any).expect("listen");
                // A server has one port, of both protocols.
                let address = listener.local_addr().expect("its own address");
                let socket = UdpSocket::bind(address).expect("bind the same port");
                listener.set_nonblocking(true).expect("look, not wait");
                socket.set_nonblocking(true).expect("look, not wait");
                sockets.set_backend(slot, address, BACKEND_ACTIVE, NODE_LOCAL);
                sockets.tcp.push((slot, listener));
                sockets.udp.push((slot, socket));
            }
        }
        for (slot, name) in [(1, NAMES[0]), (2, NAMES[1])] {
            for protocol in [protocol::TCP, protocol::UDP] {
                sockets.add_frontend(slot, protocol, name);
            }
        }
        sockets
    }

    fn set_backend(&mut self, slot: u32, address: SocketAddr, state: u8, node: u32) {
        let entry = BackendEntry {
            address: address.ip().into(),
            id: slot,
            node,
            vpc: 0,
            port_be: address.port().to_be(),
            state,
            flags: 0,
        };
        let written = self.tables.backends.set(slot, entry);
        written.expect("write the backend");
    }

    /// Gives the server of this number, in both families, another state and node.
    fn change_server(&mut self, number: u32, state: u8, node: u32) {
        for slot in [number, number + V6] {
            let held: BackendEntry = self.tables.backends.get(slot).expect("it is there");
            let address =
                SocketAddr::from((IpAddr::from(held.address), u16::from_be(held.port_be)));
            self.set_backend(slot, address, state, node);
        }
    }

    fn add_frontend(&mut self, service: u32, protocol: u8, cluster_ip: IpAddr) {
        let key = FrontendKey::new(0, cluster_ip.into(), protocol, PORT.to_be());
        self.add_key(key, service, FRONTEND_CLUSTER);
    }

    /// A VIP that is a prefix, of so many bits of 128: TCP only.
    fn add_prefix(&mut self, service: u32, network: IpAddr, bits: u32) {
        let network = network.into();
        let prefix = VipPrefix {
            network,
            length: bits,
        };
        let route_key = RouteKey {
            vpc_be: 0,
            address: network,
        };
        let tables = &mut self.tables;
        let route_key = Key::new(prefix.bits(), route_key);
        let written = tables.vip_prefixes.insert(&route_key, &prefix, 0);
        written.expect("write the prefix");
        let mut config = tables.config.get(&0, 0).expect("read config");
        config.flags = CONFIG_VIP_PREFIXES;
        tables.config.set(0, &config, 0).expect("write config");
        let key = FrontendKey::new(0, network, protocol::TCP, PORT.to_be());
        self.add_key(key.at_prefix(&prefix), service, FRONTEND_EXTERNAL);
    }

    fn add_key(&mut self, key: FrontendKey, service: u32, flags: u32) {
        let index = FrontendKey::index(0, key.buckets()[0]);
        let frontends = &mut self.tables.frontends;
        let mut bucket: FrontendBucket = frontends.get(index).expect("read the bucket");
        let free = bucket.entries.iter_mut().find(|entry| entry.flags == 0);
        *free.expect("there are few frontends") = FrontendEntry {
            key,
            service,
            flags: FRONTEND_USED | flags,
        };
        frontends.set(index, bucket).expect("write the bucket");
    }

    /// Makes both services like this.
    fn serve(&mut self, service: &Service<'_>) {
        for (slot, first) in [(1, 0), (2, V6)] {
            let numbers = service.table.iter().chain(service.local);
            let elements: Vec<u32> = numbers.map(|number| first + number).collect();
            let entry = ServiceEntry {
                lut_offset: self.lut_used,
                lut_length: service.table.len() as u32,
                local_length: service.local.len() as u32,
                id: slot,
                flags: service.flags,
                affinity: service.affinity_seconds,
                ..ServiceEntry::default()
            };
            let tables = &mut self.tables;
            let written = tables.lut.write(self.lut_used, &elements);
            written.expect("write the tables");
            self.lut_used += elements.len() as u32;
            let index = ServiceEntry::index(0, slot);
            tables
                .services
                .set(index, entry)
                .expect("write the service");
            tables
                .turns
                .set(slot, &0, 0)
                .expect("begin with the first turn");
        }
    }

    /// Connects to the service by `name`; the number of the server that accepts.
    fn connect(&self, name: IpAddr) -> io::Result<u32> {
        let client = TcpStream::connect((name, PORT))?;
        assert_eq!(client.peer_addr()?, SocketAddr::from((name, PORT)));
        // Accept the connection, so that the next call does not find it.
        let accepted = deadline().wait_for("a server accepts", || {
            let found = self.tcp.iter().find(|(_, one)| one.accept().is_ok());
            Ok(found.map(|(slot, _)| slot % V6))
        });
        Ok(accepted.unwrap())
    }

    /// The numbers of the servers that accept so many connections in a row.
    fn connect_often(&self, name: IpAddr, count: usize) -> Vec<u32> {
        let connected = (0..count).map(|_| self.connect(name));
        connected
            .collect::<io::Result<_>>()
            .expect("each is accepted")
    }

    /// The number of the server that a datagram has come to.
    fn received(&self) -> u32 {
        let received = deadline().wait_for("a server receives", || {
            let mut sockets = self.udp.iter();
            let found = sockets.find(|(_, one)| one.recv_from(&mut [0; 16]).is_ok());
            Ok(found.map(|(slot, _)| slot % V6))
        });
        received.unwrap()
    }

    /// How many sockets were given a server.
    fn translated(&self) -> usize {
        self.tables.socket_origins.keys().count()
    }

    fn drops(&self, reason: DropReason) -> u64 {
        let counts = self.tables.drops.get(&(reason as u32), 0);
        let counts = counts.expect("a counter of each reason");
        counts.iter().map(|count| count.packets).sum()
    }
}

fn refused(connected: io::Result<u32>) -> bool {
    connected.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

/// The servers in turn, often enough for a table.
fn hashed(servers: &[u32]) -> Vec<u32> {
    servers.iter().copied().cycle().take(101).collect()
}

fn deadline() -> testbed::Deadline {
    testbed::Deadline::seconds(10).every_ms(0)
}

#[test]
fn tcp_socket_speaks_with_the_server_it_was_given() {
    let Some(mut sockets) = Sockets::new() else {
        return;
    };
    sockets.serve(&Service {
        table: &[2],
        ..Service::default()
    });
    for name in NAMES {
        let mut client = TcpStream::connect((name, PORT)).expect("connect to the service");
        let (_, listener) = &sockets.tcp[if name == NAMES[1] { 4 } else { 1 }];
        listener.set_nonblocking(false).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        server.write_all(b"hello").unwrap();
        drop(server);
        let mut reply = String::new();
        client.read_to_string(&mut reply).unwrap();
        assert_eq!(reply, "hello", "{name}");
    }
}

#[test]
fn sockets_reach_every_address_of_a_prefix_and_see_it_as_their_peer() {
    let Some(mut sockets) = Sockets::new() else {
        return;
    };
    sockets.serve(&Service {
        table: &[2],
        ..Service::default()
    });
    let cases = [
        (
            1,
            "203.0.113.16",
            96 + 28,
            ["203.0.113.16", "203.0.113.31"],
            "203.0.113.32",
        ),
        (
            2,
            "2001:db8:113::",
            64,
            ["2001:db8:113::", "2001:db8:113::ffff"],
            "2001:db8:112::1",
        ),
    ];
    for (service, network, bits, inside, outside) in cases {
        sockets.add_prefix(service, network.parse().unwrap(), bits);
        for name in inside {
            let connected = sockets.connect(name.parse().unwrap());
            assert_eq!(connected.expect("connect to the prefix"), 2, "{name}");
        }
        let connected = sockets.connect(outside.parse().unwrap());
        assert!(
            !refused(connected),
            "{outside} is nobody's, and has no route"
        );
    }
    let mapped = Ipv4Addr::new(203, 0, 113, 20).to_ipv6_mapped();
    assert_eq!(sockets.connect(mapped.into()).unwrap(), 2);
}

#[test]
fn udp_socket_is_answered_by_the_service_it_sent_to() {
    let Some(mut sockets) = Sockets::by_the_loader() else {
        return;
    };
    sockets.serve(&Service {
        table: &[3],
        ..Service::default()
    });
    for name in NAMES {
        let service = SocketAddr::from((name, PORT));
        let any = if name.is_ipv4() {
            "0.0.0.0:0"
        } else {
            "[::]:0"
        };
        let client = UdpSocket::bind(any).unwrap();
        let wait = Some(Duration::from_secs(10));
        client.set_read_timeout(wait).unwrap();
        client
            .send_to(b"query", service)
            .expect("send to the service");
        let (_, server) = &sockets.udp[if name == NAMES[1] { 5 } else { 2 }];
        server.set_nonblocking(false).unwrap();
        let mut buffer = [0; 16];
        let (_, from) = server.recv_from(&mut buffer).unwrap();
        server.send_to(b"answer", from).unwrap();
        let (length, from) = client.recv_from(&mut buffer).unwrap();
        assert_eq!(&buffer[..length], b"answer");
        assert_eq!(from, service);
    }
}

#[test]
fn connected_udp_socket_sees_the_service_as_its_peer() {
    let Some(mut sockets) = Sockets::by_the_loader() else {
        return;
    };
    sockets.serve(&Service {
        table: &[1],
        ..Service::default()
    });
    let client = UdpSocket::bind("[::]:0").unwrap();
    let service = SocketAddr::from((CLUSTER_IP6, PORT));
    client.connect(service).expect("connect to the service");
    assert_eq!(client.peer_addr().unwrap(), service);
    client.send(b"query").unwrap();
    assert_eq!(sockets.received(), 1);
}

#[test]
fn socket_is_refused_by_a_service_without_backends() {
    let Some(mut sockets) = Sockets::new() else {
        return;
    };
    sockets.serve(&Service::default());
    for name in NAMES {
        assert!(refused(sockets.connect(name)), "{name}");
    }
    assert_eq!(sockets.drops(DropReason::NoBackend), 3);
}

#[test]
fn socket_is_refused_by_a_backend_of_the_other_family() {
    let Some(mut sockets) = Sockets::new() else {
        return;
    };
    sockets.serve(&Service {
        table: &[1],
        ..Service::default()
    });
    let other: IpAddr = Ipv6Addr::new(0xfd96, 0, 0, 0, 0, 0, 0, 0x20).into();
    sockets.add_frontend(1, protocol::TCP, other);
    assert!(refused(sockets.connect(other)));
    assert_eq!(sockets.drops(DropReason::UnsupportedFamily), 1);
}
