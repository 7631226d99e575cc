//! Blocks of ports, the netmask of session affinity, and servers' limits of connections.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use fairlead_dataplane_common::{
    CONFIG_VIP_PREFIXES, DropReason, FRONTEND_EXTERNAL, FrontendKey, LoadEntry, SERVICE_AFFINITY,
    SERVICE_IN_TURN, SERVICE_LEAST_LOAD, SERVICE_LIMITED, SERVICE_TRACK, ServiceEntry, protocol,
};
use packet_tests::frame::{ACK, SYN};
use packet_tests::{Client, Service, VIP, Verdict, World, dual};

const XDP: &str = "xdp_ingress";
const TABLE: [u32; 3] = [20, 21, 22];

fn world() -> Option<World> {
    let mut world = World::open()?;
    for slot in TABLE {
        world.add_backend(slot, 1);
    }
    Some(world)
}

fn service(port: u16, table: &[u32], flags: u32) -> Service<'_> {
    Service {
        protocol: protocol::TCP,
        port,
        table,
        flags,
        ..Service::default()
    }
}

fn picked(world: &mut World, frame: &[u8]) -> Option<u32> {
    Some(world.run(XDP, frame).named()? - 100)
}

#[test]
fn block_serves_its_ports_at_an_address_and_in_a_prefix() {
    let Some(mut world) = world() else {
        return;
    };
    world.add(&service(600, &[20], SERVICE_TRACK));
    let of_address = world.add(&service(90, &[21], SERVICE_TRACK));
    let of_prefix = world.add(&service(91, &[22], SERVICE_TRACK));
    let key = FrontendKey::new(0, VIP.into(), protocol::TCP, 512_u16.to_be());
    world.add_frontend(key.at_block(), of_address, FRONTEND_EXTERNAL);
    let network = Ipv4Addr::from_bits(VIP.to_bits() & !0xff);
    for last in [767, 1023] {
        let block = (protocol::TCP | FrontendKey::BLOCK, last);
        world.add_prefix(network.into(), 96 + 24, block, of_prefix);
    }
    assert!(
        world
            .tables
            .config
            .get(&0, 0)
            .unwrap()
            .has(CONFIG_VIP_PREFIXES)
    );
    for (port, expected) in [
        (511, None),
        (512, Some(21)),
        (600, Some(20)),
        (767, Some(21)),
        (768, Some(22)),
        (1024, None),
    ] {
        let outcome = world.run(XDP, &Client::V4.tcp(1000, port, SYN));
        let named = (outcome.verdict != Verdict::Pass)
            .then(|| outcome.named())
            .flatten();
        assert_eq!(named.map(|id| id - 100), expected, "{port}");
    }
}

#[test]
fn clients_of_one_network_share_their_affinity() {
    let Some(mut world) = world() else {
        return;
    };
    world.add(&Service {
        affinity_seconds: ServiceEntry::pack_affinity(3600, 24, 64),
        ..service(90, &TABLE, SERVICE_AFFINITY | SERVICE_IN_TURN)
    });
    let networks = [7, 8, 9].map(|network| {
        let picks = BTreeSet::from_iter([1, 2, 200].map(|host| {
            let client = SocketAddr::from(([198, 18, network, host], 1000));
            picked(&mut world, &dual::tcp(client, (VIP, 90).into(), SYN, b"")).unwrap()
        }));
        assert_eq!(picks.len(), 1, "{network}");
        picks
    });
    assert_eq!(BTreeSet::from(networks).len(), 3);
}

#[test]
fn every_scheduler_fills_servers_up_to_their_limits() {
    let Some(mut world) = world() else {
        return;
    };
    for (port, scheduler) in [(90, 0), (91, SERVICE_IN_TURN), (92, SERVICE_LEAST_LOAD)] {
        world.add(&service(
            port,
            &TABLE,
            scheduler | SERVICE_LIMITED | SERVICE_TRACK,
        ));
        for (slot, limit) in TABLE.into_iter().zip([1, 2, 4]) {
            let load = LoadEntry {
                weight: 1,
                next: limit,
                ..LoadEntry::default()
            };
            world.tables.loads.set(slot, load).unwrap();
        }
        let syn = |from| Client::V4.tcp(from, port, SYN);
        let mut picks = Vec::from_iter((1000..1007).map(|from| picked(&mut world, &syn(from))));
        let first = picks[0];
        picks.sort_unstable();
        assert_eq!(picks, [20, 21, 21, 22, 22, 22, 22].map(Some), "{port}");
        let refused = world.run(XDP, &syn(1007)).verdict;
        assert_eq!(refused, Verdict::Drop(DropReason::ServersFull), "{port}");
        assert_eq!(picked(&mut world, &Client::V4.tcp(1000, port, ACK)), first);
    }
}
