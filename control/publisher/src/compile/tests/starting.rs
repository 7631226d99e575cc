//! Which nodes hear of a pod before it has an address.

use super::{agent::Agent, *};
use crate::{delta, update::Encodings};

/// Two nodes, and a pod with this node and address.
fn cluster_with(location: Option<(&str, Option<&str>)>) -> Cache {
    let pod = location.map(|(node, address)| {
        let mut pod = pod("new", node, json!({}));
        let status = json!({"podIPs": address.map(|ip| [json!({"ip": ip})])});
        pod.status = serde_json::from_value(status).unwrap();
        pod
    });
    let nodes = [
        node("n1", "198.18.0.101", "10.244.0.0/24"),
        node("n2", "198.18.0.102", "10.244.1.0/24"),
    ];
    Cache::with(nodes, pod)
}

#[test]
fn pod_without_an_address_is_no_news_to_other_nodes() {
    let mut memory = Memory::default();
    let mut before = compiled_with(&cluster_with(None), &mut memory);
    for (location, told) in [
        (Some(("n1", None)), [true, false]),
        (None, [true, false]),
        (Some(("n1", Some("10.244.0.9"))), [true, true]),
    ] {
        let now = compiled_with(&cluster_with(location), &mut memory);
        let is_told = |node| {
            let [old, new] = [&before, &now].map(|state| state.of_node(node).unwrap());
            delta::diff(&old, &new, &Encodings::default()).is_some()
        };
        assert_eq!(["n1", "n2"].map(is_told), told, "{location:?}");
        // Otherwise a node that was told nothing would need a snapshot after a reconnection.
        assert_eq!(before.dataplane.digest != now.dataplane.digest, told[1]);
        before = now;
    }
}

#[test]
fn node_knows_its_own_pods_and_those_with_an_address() {
    let locations = [
        None,
        Some(("n1", None)),
        Some(("n2", None)),
        Some(("n1", Some("10.244.0.9"))),
        Some(("n2", Some("10.244.1.9"))),
    ];
    for steps in locations
        .iter()
        .flat_map(|from| locations.map(|to| [*from, to]))
    {
        let mut memory = Memory::default();
        let mut agent = Agent::new("n1");
        for location in steps {
            agent.receive(&compiled_with(&cluster_with(location), &mut memory));
            let expected = location.filter(|(node, address)| *node == "n1" || address.is_some());
            let expected = expected.map(|(_, address)| address.iter().count());
            assert_eq!(agent.addresses_of("shop", "new"), expected, "{steps:?}");
        }
    }
}
