//! Floating addresses, when the other end of the flow is inside the cluster.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use aya::maps::lpm_trie::Key;
use fairlead_dataplane_common::{
    BackendEntry, CONFIG_TRANSLATED, DropReason, EndpointKey, FRONTEND_ANNOUNCED,
    FRONTEND_TRANSLATED, FrontendKey, ROUTE_PODS, RouteEntry, RouteKey, protocol,
};
use packet_tests::dual::{self, assert_checksums, ends};
use packet_tests::frame::{ACK, SYN};
use packet_tests::{NODE_1, NODE_1_V6, POD_1, POD_1_V6, VIP, VIP_V6, Verdict, World};

const IN: &str = "tc_uplink_in";
const OUT: &str = "tc_uplink_out";
const FROM_POD: &str = "tc_from_pod";

const TENANT: u32 = 7;
const FLOATING: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 210);
const FLOATING_V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0x210);
/// Another pod of the node, in the VPC [`TENANT`].
const NEIGHBOUR: Ipv4Addr = Ipv4Addr::new(10, 10, 0, 2);
const NEIGHBOUR_V6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0x10, 0, 0, 0, 0, 0, 2);

type Build = fn(SocketAddr, SocketAddr) -> Vec<u8>;
const OPENING: Build = |from, to| dual::tcp(from, to, SYN, b"");
const ACCEPTING: Build = |from, to| dual::tcp(from, to, SYN | ACK, b"");
const DATAGRAM: Build = |from, to| dual::udp(from, to, b"data");
/// A protocol, a packet that begins a flow, and a reply to it.
const EXCHANGES: [(u8, Build, Build); 2] = [
    (protocol::TCP, OPENING, ACCEPTING),
    (protocol::UDP, DATAGRAM, DATAGRAM),
];

fn at(address: impl Into<IpAddr>, port: u16) -> SocketAddr {
    SocketAddr::new(address.into(), port)
}

fn endpoint_key(address: IpAddr, vpc: u32) -> EndpointKey {
    EndpointKey {
        address: address.into(),
        vpc,
    }
}

/// A world whose floating addresses lead to the local pod that has the addresses `pod` in `vpc`.
fn world(pod: [IpAddr; 2], vpc: u32) -> Option<World> {
    let mut world = World::open()?;
    world.add_node_v6();
    world.set_uplink(1500);
    let known = endpoint_key(POD_1.into(), 0);
    let endpoint = world.tables.endpoints.get(&known, 0).unwrap();
    let floating: [IpAddr; 2] = [FLOATING.into(), FLOATING_V6.into()];
    for (floating, pod) in floating.into_iter().zip(pod) {
        let (outer, inner) = (endpoint_key(floating, 0), endpoint_key(pod, vpc));
        world.tables.floating.insert(&outer, &inner, 0).unwrap();
        world.tables.floating.insert(&inner, &outer, 0).unwrap();
        world.tables.endpoints.insert(&inner, &endpoint, 0).unwrap();
        let key = FrontendKey::of_address(0, floating.into());
        world.add_frontend(key, 0, FRONTEND_TRANSLATED | FRONTEND_ANNOUNCED);
    }
    let mut config = world.tables.config.get(&0, 0).unwrap();
    config.flags |= CONFIG_TRANSLATED;
    world.tables.config.set(0, &config, 0).unwrap();
    Some(world)
}

fn with_floating_neighbour() -> Option<World> {
    world([NEIGHBOUR.into(), NEIGHBOUR_V6.into()], TENANT)
}

/// Gives `address` a route of this `kind` in the VPC [`TENANT`].
fn route_in_tenant(world: &mut World, address: IpAddr, kind: u32) {
    let key = RouteKey {
        vpc_be: TENANT.to_be(),
        address: address.into(),
    };
    let route = RouteEntry {
        kind,
        node: 1,
        count: 0,
        vpc: TENANT,
    };
    let key = Key::new(RouteKey::BITS, key);
    world.tables.routes.insert(&key, &route, 0).unwrap();
}

/// The packet as `program` redirects it.
#[track_caller]
fn redirected(world: &mut World, program: &'static str, frame: &[u8]) -> Vec<u8> {
    let outcome = world.run(program, frame);
    assert_eq!(outcome.verdict, Verdict::Redirect);
    outcome.frame
}

#[test]
fn backend_on_the_clients_node_replies_from_the_vip() {
    let Some(mut world) = with_floating_neighbour() else {
        return;
    };
    let v4 = [FLOATING, NEIGHBOUR, VIP, POD_1, NODE_1].map(IpAddr::from);
    let v6 = [FLOATING_V6, NEIGHBOUR_V6, VIP_V6, POD_1_V6, NODE_1_V6].map(IpAddr::from);
    for (first_slot, [floating, client, vip, pod, host]) in [(30, v4), (40, v6)] {
        for (slot, port, backend, delivered, replies_by) in [
            (first_slot, 90, pod, Verdict::Redirect, FROM_POD),
            (first_slot + 1, 91, host, Verdict::Pass, OUT),
        ] {
            world.add_backend(slot, 0);
            let entry = BackendEntry {
                address: backend.into(),
                ..world.backend(slot)
            };
            world.set_backend(slot, entry);
            let (seen, service) = (at(floating, 5000), at(vip, port));
            for (protocol, request, reply) in EXCHANGES {
                world.add_service_at(vip, protocol, port, &[slot]);
                assert_eq!(world.run(IN, &request(seen, service)).verdict, delivered);
                let sent = redirected(&mut world, replies_by, &reply(at(backend, 8080), seen));
                let received = redirected(&mut world, IN, &sent);
                assert_eq!(ends(&received), (service, at(client, 5000)), "{backend}");
                assert_checksums(&received);
            }
        }
    }
}

#[test]
fn other_packets_for_a_floating_address_are_masqueraded() {
    let Some(mut world) = with_floating_neighbour() else {
        return;
    };
    let from = |source: Ipv4Addr| DATAGRAM(at(source, 5000), at(FLOATING, 53));
    let own = redirected(&mut world, FROM_POD, &from(POD_1));
    let forwarded = world.run_forwarded(OUT, &from(VIP)).frame;
    let router = endpoint_key(POD_1.into(), 0);
    world.tables.routers.insert(&router, &1, 0).unwrap();
    let routed = redirected(&mut world, FROM_POD, &from(VIP));
    for (name, frame) in [("own", own), ("forwarded", forwarded), ("routed", routed)] {
        assert_eq!(ends(&frame).0.ip(), IpAddr::from(NODE_1), "{name}");
    }
}

#[test]
fn reply_from_a_vip_cannot_pose_as_a_pod_of_the_clients_vpc() {
    let Some(mut world) = with_floating_neighbour() else {
        return;
    };
    route_in_tenant(&mut world, VIP.into(), ROUTE_PODS);
    let client = at(FLOATING, 5000);
    redirected(&mut world, IN, &OPENING(client, at(VIP, 81)));
    let reply = world.run(FROM_POD, &ACCEPTING(at(POD_1, 8080), client));
    assert_eq!(reply.verdict, Verdict::Drop(DropReason::NotTranslated));
}
