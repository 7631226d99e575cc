//! The first packet of a flow while backends change. A backend's node returns it if the backend does not have the
//! client, or if the node does not have the backend. The balancing node then tries another one.

use std::net::Ipv4Addr;

use fairlead_dataplane_common::{
    AffinityKey, BACKEND_DRAINING, BACKEND_OFFERED, DropReason, FRONTEND_EVERY_NODE,
    FRONTEND_EXTERNAL, FRONTEND_NODE_PORT, FrontendKey, LUT_EMPTY, LUT_MOVING, LoadEntry,
    SERVICE_AFFINITY, SERVICE_DATAGRAMS, SERVICE_DR, SERVICE_IN_TURN, SERVICE_LEAST_LOAD,
    SERVICE_SOURCE_HASH, SERVICE_TRACK, mac, protocol,
};
use packet_tests::frame::{self, ACK, RST, SYN, ends};
use packet_tests::{CLIENT, Client, NODE_1, NODE_2, Outcome, POD_1, Service, VIP, Verdict, World};

const XDP: &str = "xdp_ingress";
const IN: &str = "tc_uplink_in";
const PORT: u16 = 90;
/// The pod of this node.
const HERE: u32 = 1;
/// Backends of node 2, in the order of their arrival.
const OLDEST: u32 = 20;
const OLD: u32 = 21;
const NEW: u32 = 22;
/// A backend that this node has not heard of.
const UNHEARD: u32 = 23;

const DECLINED: [u8; 6] = mac::of_sent_back(2);
const UNDELIVERABLE: [u8; 6] = mac::with_prefix(mac::UNDELIVERABLE_PREFIX, 2);

/// A service with session affinity whose only slot has moved from [`OLDEST`] over [`OLD`] to [`NEW`].
const STICKY: Service<'static> = Service {
    protocol: protocol::TCP,
    port: PORT,
    table: &[NEW | LUT_MOVING],
    local: &[],
    base: &[OLDEST],
    formers: &[OLD, LUT_EMPTY],
    flags: SERVICE_AFFINITY | SERVICE_SOURCE_HASH | SERVICE_TRACK,
    affinity_seconds: 3600,
    frontend_flags: 0,
};

/// A world with `service`, and its slot.
fn world(service: &Service<'_>) -> Option<(World, u32)> {
    let mut world = World::open()?;
    for slot in [OLDEST, OLD, NEW] {
        world.add_backend(slot, 1);
    }
    if service.flags & SERVICE_AFFINITY != 0 {
        for slot in [HERE, OLDEST, OLD, NEW] {
            world.set_backend_flags(slot, BACKEND_OFFERED);
        }
    }
    let slot = world.add(service);
    Some((world, slot))
}

/// Runs a client's packet as node 2 sends it here, with `mark` and for the backend in slot `named`.
fn from_node_2(world: &mut World, packet: &[u8], named: u32, mark: [u8; 6]) -> Outcome {
    let mut frame = frame::vxlan(NODE_2, NODE_1, 0, mac::of_backend(100 + named), packet);
    frame[56..62].copy_from_slice(&mark);
    frame[62..64].copy_from_slice(&packet[12..14]);
    world.run(IN, &frame)
}

/// The slot of the backend that a packet for node 2 names, and the packet's mark.
fn sent(outcome: &Outcome) -> (u32, [u8; 6]) {
    assert!(
        matches!(outcome.verdict, Verdict::Redirect | Verdict::Transmit),
        "{:?}",
        outcome.verdict
    );
    assert_eq!(ends(&outcome.frame).1.0, NODE_2);
    let named = outcome.named().expect("the packet names a backend");
    let mark = outcome.frame[56..62].try_into().expect("six bytes");
    (named - 100, mark)
}

fn offered(slot: u32) -> (u32, [u8; 6]) {
    (slot, mac::of_node(1))
}

fn imposed(slot: u32) -> (u32, [u8; 6]) {
    (slot, mac::of_second_chance(1, 0))
}

fn is_delivered(outcome: &Outcome) -> bool {
    outcome.verdict == Verdict::Redirect && ends(&outcome.frame).1 == (POD_1, 8080)
}

/// The first packet of a flow from `port`, and a later one.
fn packets(client: Client, protocol: u8, port: u16) -> (Vec<u8>, Vec<u8>) {
    if protocol == protocol::UDP {
        (client.udp(port, PORT), client.udp(port, PORT))
    } else {
        (client.tcp(port, PORT, SYN), client.tcp(port, PORT, ACK))
    }
}

#[test]
fn client_stays_with_the_pod_that_another_node_gave_it_before_a_new_pod_came() {
    for protocol in [protocol::TCP, protocol::UDP] {
        let Some((mut world, _)) = world(&Service { protocol, ..STICKY }) else {
            return;
        };
        for (client, hook) in [(Client::V4, XDP), (Client::V6, IN)] {
            let (first, later) = packets(client, protocol, 1000);
            assert_eq!(sent(&world.run(hook, &first)), offered(OLDEST));
            let next = from_node_2(&mut world, &first, OLDEST, DECLINED);
            assert_eq!(sent(&next), offered(OLD));

            // That one has the client, so nothing comes back.
            assert_eq!(sent(&world.run(hook, &later)), offered(OLD));
            let (first, _) = packets(client, protocol, 1001);
            assert_eq!(sent(&world.run(hook, &first)), offered(OLD));
        }
    }
}

#[test]
fn new_client_gets_the_new_pod_unless_a_node_with_an_older_table_was_as_quick() {
    let Some((mut world, _)) = world(&STICKY) else {
        return;
    };
    world.set_state(OLDEST, BACKEND_DRAINING);
    let (syn, ack) = packets(Client::V4, protocol::TCP, 1000);
    assert_eq!(sent(&world.run(XDP, &syn)), offered(OLD));
    let next = from_node_2(&mut world, &syn, OLD, DECLINED);
    assert_eq!(sent(&next), offered(NEW));
    assert_eq!(sent(&world.run(XDP, &ack)), offered(NEW));
    let counted = [OLD, NEW].map(|slot| world.backend_stats(slot).connections);
    assert_eq!(counted, [0, 1]);

    // The old pod is asked again, in case it has got the client since.
    let (syn, _) = packets(Client::V4, protocol::TCP, 1001);
    assert_eq!(sent(&world.run(XDP, &syn)), offered(OLD));
}

#[test]
fn last_backend_must_take_a_client_that_all_decline() {
    let Some((mut world, _)) = world(&STICKY) else {
        return;
    };
    let (syn, ack) = packets(Client::V4, protocol::TCP, 1000);
    world.run(XDP, &syn);
    for (declines, next) in [
        (OLDEST, offered(OLD)),
        (OLD, offered(NEW)),
        (NEW, imposed(NEW)),
    ] {
        assert_eq!(
            sent(&from_node_2(&mut world, &syn, declines, DECLINED)),
            next
        );
    }
    assert_eq!(sent(&world.run(XDP, &ack)), offered(NEW));
}

#[test]
fn stray_syn_does_not_move_an_open_connection() {
    let Some((mut world, _)) = world(&STICKY) else {
        return;
    };
    let (syn, ack) = packets(Client::V4, protocol::TCP, 1000);
    for packet in [&syn, &ack, &syn] {
        assert_eq!(sent(&world.run(XDP, packet)), offered(OLDEST));
    }
    let again = from_node_2(&mut world, &syn, OLDEST, DECLINED);
    assert_eq!(sent(&again), imposed(OLDEST));
    assert_eq!(sent(&world.run(XDP, &ack)), offered(OLDEST));
}

#[test]
fn pod_that_has_lost_a_slot_takes_only_the_clients_that_it_has() {
    const NODE_PORT: u16 = 30_090;
    let cases: [(u8, Ipv4Addr, u16); 3] = [
        (protocol::TCP, VIP, PORT),
        (protocol::UDP, VIP, PORT),
        (protocol::TCP, NODE_2, NODE_PORT),
    ];
    for (protocol, address, port) in cases {
        let before = Service {
            protocol,
            table: &[HERE],
            base: &[],
            formers: &[],
            ..STICKY
        };
        let after = Service {
            table: &[NEW | LUT_MOVING],
            base: &[HERE],
            ..before
        };
        let Some((mut world, slot)) = world(&before) else {
            return;
        };
        let key = FrontendKey::new(0, NODE_1.into(), protocol, NODE_PORT.to_be());
        let flags = FRONTEND_EXTERNAL | FRONTEND_NODE_PORT | FRONTEND_EVERY_NODE;
        world.add_frontend(key, slot, flags);
        let offer = |world: &mut World, from: (Ipv4Addr, u16), mark| {
            let packet = match protocol {
                protocol::UDP => frame::udp(from, (address, port), b"data"),
                _ => frame::tcp(from, (address, port), SYN, b""),
            };
            from_node_2(world, &packet, HERE, mark)
        };
        let (plain, last) = (mac::of_node(2), mac::of_second_chance(2, 0));
        let stranger = Ipv4Addr::new(198, 18, 1, 77);

        assert!(is_delivered(&offer(&mut world, (CLIENT, 1000), plain)));
        world.change(slot, &after);
        assert!(is_delivered(&offer(&mut world, (CLIENT, 1001), plain)));
        let declined = offer(&mut world, (stranger, 1000), plain);
        assert_eq!(sent(&declined), (HERE, mac::of_sent_back(1)));

        // A node with the old table has no other choice. From then on, all nodes find the client here.
        assert!(is_delivered(&offer(&mut world, (stranger, 1000), last)));
        assert!(is_delivered(&offer(&mut world, (stranger, 1001), plain)));
    }
}

#[test]
fn new_pod_of_the_balancing_node_gets_a_declined_client() {
    let service = Service {
        table: &[HERE | LUT_MOVING],
        formers: &[],
        ..STICKY
    };
    let Some((mut world, slot)) = world(&service) else {
        return;
    };
    let (syn, ack) = packets(Client::V4, protocol::TCP, 1000);
    assert_eq!(sent(&world.run(XDP, &syn)), offered(OLDEST));
    assert!(is_delivered(&from_node_2(
        &mut world, &syn, OLDEST, DECLINED
    )));
    assert!(is_delivered(&world.run(IN, &ack)));
    let key = AffinityKey {
        client: CLIENT.into(),
        service: slot + 1,
    };
    let entry = world.tables.affinity.get(&key, 0).expect("it is recorded");
    assert_eq!(entry.backend_slot, HERE);
}

#[test]
fn first_packet_for_a_pod_that_its_node_has_not_heard_of_goes_back() {
    let Some((mut world, _)) = world(&STICKY) else {
        return;
    };
    let back = (UNHEARD, mac::with_prefix(mac::UNDELIVERABLE_PREFIX, 1));
    for client in Client::ALL {
        for packet in [client.tcp(1000, PORT, SYN), client.udp(1000, PORT)] {
            let outcome = from_node_2(&mut world, &packet, UNHEARD, mac::of_node(2));
            assert_eq!(sent(&outcome), back, "{client:?}");
        }
    }
}

#[test]
fn connection_from_a_reused_port_gets_an_old_pod_while_the_new_ones_node_is_behind() {
    let moved = Service {
        flags: SERVICE_DR,
        base: &[OLD],
        formers: &[],
        ..STICKY
    };
    let listed = |flags| Service {
        flags: flags | SERVICE_TRACK,
        table: &[OLD, NEW],
        base: &[],
        ..moved
    };
    for (name, service) in [
        ("maglev", moved),
        ("rr", listed(SERVICE_IN_TURN)),
        ("lc", listed(SERVICE_LEAST_LOAD)),
    ] {
        let Some((mut world, _)) = world(&service) else {
            return;
        };
        for slot in [OLD, NEW] {
            let load = LoadEntry {
                weight: 1,
                ..LoadEntry::default()
            };
            world.tables.loads.set(slot, load).expect("write a load");
        }
        let (syn, ack) = packets(Client::V4, protocol::TCP, 1000);
        let mut returned = 0;
        for _ in 0..8 {
            if sent(&world.run(XDP, &syn)).0 == NEW {
                let again = from_node_2(&mut world, &syn, NEW, UNDELIVERABLE);
                assert_eq!(sent(&again), imposed(OLD), "{name}");
                returned += 1;
            }
            for packet in [&ack, &ack, &Client::V4.tcp(1000, PORT, RST)] {
                assert_eq!(sent(&world.run(XDP, packet)).0, OLD, "{name}");
            }
        }
        assert!(returned >= 4, "{name}: {returned}");
    }
}

#[test]
fn datagram_gets_an_old_pod_while_the_new_ones_node_is_behind() {
    let service = Service {
        protocol: protocol::UDP,
        flags: SERVICE_DATAGRAMS,
        formers: &[],
        ..STICKY
    };
    let Some((mut world, _)) = world(&service) else {
        return;
    };
    let datagram = Client::V4.udp(1000, PORT);
    assert_eq!(sent(&world.run(XDP, &datagram)).0, NEW);
    let again = from_node_2(&mut world, &datagram, NEW, UNDELIVERABLE);
    assert_eq!(sent(&again), imposed(OLDEST));
    assert_eq!(sent(&world.run(XDP, &datagram)).0, OLDEST);
}

#[test]
fn packet_that_no_node_can_deliver_is_dropped_in_the_end() {
    let service = Service {
        flags: SERVICE_IN_TURN | SERVICE_TRACK,
        table: &[OLD, NEW],
        base: &[],
        formers: &[],
        ..STICKY
    };
    let Some((mut world, _)) = world(&service) else {
        return;
    };
    let syn = Client::V4.tcp(1000, PORT, SYN);
    let mut outcome = world.run(XDP, &syn);
    for _ in 0..16 {
        if outcome.verdict == Verdict::Drop(DropReason::UnknownBackend) {
            return;
        }
        outcome = from_node_2(&mut world, &syn, sent(&outcome).0, UNDELIVERABLE);
    }
    panic!("the packet still travels");
}
