//! Nodes that are joined by veths hand each other whole skbs, with flags that a wire would lose.
//! A packet that TC has encapsulated must fare the same on both.

use fairlead_dataplane_common::{Address, Counter, LUT_MOVING, NodeEntry, protocol};
use packet_tests::frame::{ACK, NODE_MTU};
use packet_tests::{Client, NODE_1, NODE_1_V6, Service, Verdict, World};

const IN: &str = "tc_uplink_in";
/// The slot of the node whose tunnel leads back to this node.
const MIRROR: u32 = 1;
/// Backends of that node.
const OLD: u32 = 20;
const NEW: u32 = 21;
const PORT: u16 = 90;

/// Asserts that a segment which TC sends through the tunnel, and receives again as the same skb,
/// leaves as it does after a wire. Both must increment `counter`.
fn check(table: &[u32], base: &[u32], counter: Counter) {
    for underlay in [Address::from(NODE_1), NODE_1_V6.into()] {
        let Some(mut world) = World::open() else {
            return;
        };
        let tables = &mut world.tables;
        let mut config = tables.config.get(&0, 0).unwrap();
        config.node_address = underlay;
        tables.config.set(0, &config, 0).unwrap();
        let (ifindex, mtu) = (config.uplink_ifindex, NODE_MTU.into());
        let node = NodeEntry::new(MIRROR + 1, underlay, underlay, ifindex, mtu, None);
        tables.nodes.set(MIRROR, node).unwrap();
        tables.node_addresses.insert(&underlay, &MIRROR, 0).unwrap();
        world.add_backend(OLD, MIRROR);
        world.add_backend(NEW, MIRROR);
        world.add(&Service {
            protocol: protocol::TCP,
            port: PORT,
            table,
            base,
            ..Service::default()
        });
        for client in Client::ALL {
            let what = format!("{client:?} over {underlay:?}");
            let segment = client.tcp(40_000, PORT, ACK);
            let before = world.counter(counter);
            let tunnelled = world.run(IN, &segment).frame;
            let by_wire = world.run(IN, &tunnelled);
            assert_eq!(by_wire.verdict, Verdict::Redirect, "{what}");
            let by_veth = world.run_repeatedly(2, None, IN, &segment);
            assert_eq!(by_veth, by_wire, "{what}");
            assert_eq!(world.counter(counter), before + 2, "{what}");
        }
    }
}

#[test]
fn segment_from_a_veth_gets_its_second_chance() {
    check(&[NEW | LUT_MOVING], &[OLD], Counter::SecondChance);
}

#[test]
fn segment_from_a_veth_gets_its_reset() {
    check(&[OLD], &[], Counter::Reset);
}
