//! Services whose pods are in their nodes' networks.

use std::collections::BTreeSet;

use fairlead_proto_node::DataplaneState;
use testbed::NetNsHandle;

use crate::family::{Family, V4, octets};
use crate::node::Node;
use crate::segment::Segment;
use crate::state::state;
use crate::traffic::{ask, echo_datagrams, exchange, serve};
use crate::{CLIENT, cluster, skip};

const NODE_PORT: u16 = 30_080;

/// A state in which each backend has its node's address, and each service a node port.
fn in_host_network(external_local: bool) -> DataplaneState {
    let mut state = state(V4);
    for (service, family) in state.services.iter_mut().zip(Family::BOTH.iter().cycle()) {
        service.node_port = NODE_PORT.into();
        service.external_local = external_local;
        for (backend, number) in service.backends.iter_mut().zip(101..) {
            backend.id += 100;
            backend.address = octets(family.host(number)).into();
        }
    }
    state
}

#[test]
#[ignore = "cargo xtask test --long layouts"]
fn hosts_answer_other_machines_at_vips_and_node_ports() {
    if skip() {
        return;
    }
    let segment = Segment::new();
    let (nodes, client) = cluster(&segment, V4);
    for (node, number) in nodes.iter().zip(101..) {
        node.apply(&in_host_network(false), 2);
        serve(&node.host);
        for family in Family::BOTH {
            echo_datagrams(&node.host, family.host(number));
        }
    }
    let response_of = |from: &NetNsHandle, (address, port)| {
        ask(from, address, port).unwrap_or_else(|error| {
            let drops = nodes.each_ref().map(Node::drops);
            panic!("{address} port {port}: {error}; drops {drops:?}")
        })
    };
    for family in Family::BOTH {
        let both = BTreeSet::from([101, 102].map(|host| (family.host(host), family.host(CLIENT))));
        for to in [(family.vip(), 80), (family.host(101), NODE_PORT)] {
            let answered = BTreeSet::from_iter((0..30).map(|_| response_of(&client, to)));
            assert_eq!(answered, both, "TCP to {to:?}");
            // These datagrams need fragments.
            let echoed = (0..30).map(|_| exchange(&client, to.into(), &[7; 4_000]));
            assert_eq!(BTreeSet::from_iter(echoed), both, "UDP to {to:?}");
        }
    }

    for node in &nodes {
        node.apply(&in_host_network(true), 3);
    }
    let pod = NetNsHandle::open(&nodes[0].pod).unwrap();
    for family in Family::BOTH {
        let host = family.host(102);
        for (from, own) in [
            (&*client, family.host(CLIENT)),
            (&*nodes[0].host, family.host(101)),
            (&pod, family.pod(1)),
        ] {
            assert_eq!(response_of(from, (host, NODE_PORT)), (host, own));
        }
    }
}
