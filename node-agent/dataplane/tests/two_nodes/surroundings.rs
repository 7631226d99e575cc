//! Nodes in a cloud: the network filters source addresses, or translates an external address.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use fairlead_dataplane::{Config, Dataplane};
use fairlead_plan::desired::Changes;
use fairlead_proto_node::{DataplaneState, Frontend, FrontendScope};
use fairlead_types::Generation;
use serde_json::json;
use testbed::{Deadline, NetNsHandle};

use crate::family::{Family, V4, V6, address, octets};
use crate::node::Node;
use crate::segment::Segment;
use crate::state::state;
use crate::traffic::ask;
use crate::{CLIENT, check_vips, cluster, skip};

/// Starts an agent in a cluster whose nodes exchange source probes.
async fn probing_agent(config: Config, underlay: Family) -> Dataplane {
    let mut state = state(underlay);
    for node in &mut state.nodes {
        node.probes_sources = true;
    }
    let dataplane = Dataplane::open(config).await.unwrap();
    apply(&dataplane, state).await;
    dataplane
}

async fn apply(dataplane: &Dataplane, state: DataplaneState) {
    let whole = Arc::new(Changes::whole(state));
    dataplane.apply(whole, Generation(1)).await.unwrap();
}

/// Runs both agents until both have this verdict, and send pods' packets accordingly.
fn until_filtered(nodes: &[Node; 2], underlay: Family, wanted: bool) {
    let convinced = AtomicUsize::new(0);
    let run = |node: &Node| {
        node.agent(async |config| {
            let dataplane = probing_agent(config, underlay).await;
            let deadline = Deadline::seconds(90);
            let has_verdict = async || {
                let other = &dataplane.view("nodes", &json!({})).unwrap()[0];
                dataplane.source_filter().borrow().is_some() == wanted
                    && other["adjacent"] != wanted
            };
            let found = deadline.until_async("the verdict", has_verdict).await;
            found.unwrap();
            convinced.fetch_add(1, Ordering::SeqCst);
            let both = async || convinced.load(Ordering::SeqCst) == 2;
            let found = deadline.until_async("the other's verdict", both).await;
            found.unwrap();
        });
    };
    std::thread::scope(|scope| {
        scope.spawn(|| run(&nodes[0]));
        run(&nodes[1]);
    });
}

/// Only node 2 is filtered, so it must learn that from node 1.
fn check_filter(underlay: Family) {
    if skip() {
        return;
    }
    let segment = Segment::new();
    let (nodes, client) = cluster(&segment, underlay);
    segment.filter_sources(102);
    until_filtered(&nodes, underlay, true);
    // A restarted agent keeps the verdict without another probe.
    let backends = nodes[0].agent(async |config| {
        let dataplane = probing_agent(config, underlay).await;
        let filter = dataplane.source_filter().borrow().clone();
        assert_eq!(filter.unwrap().nodes, [underlay.host(102)]);
        dataplane.view("backends", &json!({})).unwrap().to_string()
    });
    assert!(backends.contains("foreign source address"), "{backends}");
    for family in Family::BOTH {
        let responses = (0..40).map(|_| ask(&client, family.vip(), 80).unwrap());
        let expected = [
            (family.pod(1), family.host(CLIENT)),
            (family.pod(2), family.host(101)),
        ];
        assert_eq!(BTreeSet::from_iter(responses), expected.into());
        for (node, from, to) in [(&nodes[0], 1, 2), (&nodes[1], 2, 1)] {
            let pod = NetNsHandle::open(&node.pod).unwrap();
            let (_, seen) = ask(&pod, family.pod(to), 8080).unwrap();
            assert_eq!(seen, family.pod(from));
        }
    }
    segment.guard_ports(false);
    until_filtered(&nodes, underlay, false);
    check_vips(&nodes, &client);
}

#[test]
#[ignore = "cargo xtask test --long layouts"]
fn services_use_nat_while_the_network_filters_sources() {
    check_filter(V4);
}

#[test]
#[ignore = "cargo xtask test --long layouts"]
fn filter_of_sources_is_found_over_ipv6_too() {
    check_filter(V6);
}

#[test]
#[ignore = "cargo xtask test --long layouts"]
fn external_ip_behind_one_to_one_nat_reaches_pods_on_both_nodes() {
    if skip() {
        return;
    }
    let segment = Segment::new();
    let (nodes, client) = cluster(&segment, V4);
    let external = address("203.0.113.7");
    let mut state = state(V4);
    state.services[0].frontends.push(Frontend {
        address: octets(external).into(),
        port: 443,
        scope: FrontendScope::External.into(),
        ..Frontend::default()
    });
    nodes[0].agent(async |config| {
        let dataplane = Dataplane::open(config).await.unwrap();
        dataplane.set_external_address(external);
        apply(&dataplane, state).await;
    });
    // The NAT has replaced the destination before the packet reaches the node.
    let responses = (0..40).map(|_| ask(&client, V4.host(101), 443).unwrap());
    let expected = [1, 2].map(|node| (V4.pod(node), V4.host(CLIENT)));
    assert_eq!(BTreeSet::from_iter(responses), expected.into());
}
