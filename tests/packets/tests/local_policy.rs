//! The packets of a service with `externalTrafficPolicy: Local` that do not stay on this node, and remote pods'
//! packets that do.

use fairlead_dataplane_common::{
    DropReason, FRONTEND_EVERY_NODE, FRONTEND_EXTERNAL, FRONTEND_NODE_PORT, FrontendKey, LoadEntry,
    SERVICE_EXTERNAL_LOCAL, SERVICE_LEAVING, mac, protocol,
};
use packet_tests::frame::{ACK, OVERHEAD, SYN, ends, tcp};
use packet_tests::{CLIENT, Client, NODE_1, NODE_2, POD_1, POD_2, Service, Verdict, World};

const XDP: &str = "xdp_ingress";
const IN: &str = "tc_uplink_in";
const PORT: u16 = 90;
const NODE_PORT: u16 = 30_080;
/// The backends of this node and of node 2.
const HERE: u32 = 1;
const THERE: u32 = 2;

const SERVICE: Service<'static> = Service {
    protocol: protocol::TCP,
    port: PORT,
    table: &[THERE],
    local: &[HERE],
    base: &[],
    formers: &[],
    flags: SERVICE_EXTERNAL_LOCAL,
    affinity_seconds: 0,
    frontend_flags: 0,
};

/// A world with the service at the VIP and at a node port, and the service's slot.
fn world() -> Option<(World, u32)> {
    let mut world = World::open()?;
    let slot = world.add(&SERVICE);
    let key = FrontendKey::new(0, NODE_1.into(), protocol::TCP, NODE_PORT.to_be());
    let flags = FRONTEND_EXTERNAL | FRONTEND_NODE_PORT | FRONTEND_EVERY_NODE;
    world.add_frontend(key, slot, flags);
    for (backend, next) in [(HERE, THERE), (THERE, HERE)] {
        let load = LoadEntry {
            next,
            ..LoadEntry::default()
        };
        world.tables.loads.set(backend, load).unwrap();
    }
    Some((world, slot))
}

fn is_delivered(world: &mut World, frame: &[u8]) -> bool {
    ends(&world.run(IN, frame).frame).1 == (POD_1, 8080)
}

#[test]
fn connection_that_began_on_another_node_is_searched_for() {
    let Some((mut world, _)) = world() else {
        return;
    };
    for flags in [SYN, ACK] {
        assert!(is_delivered(&mut world, &Client::V4.tcp(1000, PORT, flags)));
    }
    assert_eq!(
        world.flows(),
        0,
        "this node's own connections need no entry"
    );
    let moved = Client::V4.tcp(1001, PORT, ACK);
    for hook in [IN, XDP] {
        assert_eq!(world.run(hook, &moved).named(), Some(100 + THERE), "{hook}");
    }
    let at_node_port = tcp((CLIENT, 1002), (NODE_1, NODE_PORT), ACK, b"data");
    assert!(is_delivered(&mut world, &at_node_port), "it never moves");
}

#[test]
fn node_whose_pods_drain_hands_new_connections_on() {
    let Some((mut world, slot)) = world() else {
        return;
    };
    let (old, new) = (1000, 1001);
    assert!(is_delivered(&mut world, &Client::V4.tcp(old, PORT, SYN)));
    world.set_flags(slot, SERVICE_LEAVING);
    let handed_on = world.run(XDP, &Client::V4.tcp(new, PORT, SYN));
    assert_eq!(handed_on.named(), Some(100 + THERE));
    assert!(is_delivered(&mut world, &Client::V4.tcp(old, PORT, ACK)));
    let at_node_port = tcp((CLIENT, 1002), (NODE_1, NODE_PORT), SYN, b"");
    assert!(is_delivered(&mut world, &at_node_port));

    // The pod is gone, and then another is ready.
    for local in [&[][..], &[HERE]] {
        world.change(slot, &Service { local, ..SERVICE });
        let later = world.run(XDP, &Client::V4.tcp(new, PORT, ACK));
        assert_eq!(later.named(), Some(100 + THERE), "{local:?}");
    }
}

#[test]
fn pod_at_another_nodes_port_gets_only_that_nodes_backends() {
    let Some((mut world, slot)) = world() else {
        return;
    };
    let request = tcp((POD_1, 5000), (NODE_2, NODE_PORT), SYN, b"");
    let sent = world.run("tc_from_pod", &request);
    assert_eq!(sent.frame[OVERHEAD..][..6], mac::of_node(2), "no pick");

    let from_pod_2 = |port| {
        let mut frame = tcp((POD_2, port), (NODE_1, NODE_PORT), SYN, b"");
        frame[6..12].copy_from_slice(&mac::of_pods(2, 0).unwrap());
        frame
    };
    assert!(is_delivered(&mut world, &from_pod_2(5000)));
    world.change(
        slot,
        &Service {
            local: &[],
            ..SERVICE
        },
    );
    let refused = Verdict::Drop(DropReason::NoLocalBackend);
    assert_eq!(world.run(IN, &from_pod_2(5001)).verdict, refused);

    let at_own_node = tcp((POD_1, 5001), (NODE_1, NODE_PORT), SYN, b"");
    let sent = world.run("tc_from_pod", &at_own_node);
    assert_eq!(sent.named(), Some(100 + THERE), "no policy applies");
}
