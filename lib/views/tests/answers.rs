//! Reads and merges the literal replies in `answers/`, which are keyed by path.
//!
//! `node-1.json` has the current shape. `node-2.json` proves that agents of the last release stay readable,
//! so do not add a new key to its existing views.

use fairlead_views::merge::{self, OnNode};
use fairlead_views::network::RouteKind;
use fairlead_views::services::Mode;
use fairlead_views::{Query, View, query};
use serde_json::{Value, json};

const NODES: [(&str, &str); 2] = [
    ("node-1", include_str!("answers/node-1.json")),
    ("node-2", include_str!("answers/node-2.json")),
];

/// Reads both nodes' replies, and asserts that each serializes back to the same text.
fn replies<Q: Query>(params: Value) -> Vec<OnNode<Q::Reply>> {
    let path = Q::from_params(&params).path();
    let replies = NODES.map(|(node, file)| {
        let text = serde_json::from_str::<Value>(file).unwrap()[&path].to_string();
        let body: Q::Reply = serde_json::from_str(&text).expect(&path);
        assert_eq!(serde_json::to_string(&body).unwrap(), text, "{node} {path}");
        OnNode {
            body,
            node: node.to_owned(),
        }
    });
    replies.into()
}

#[test]
fn every_reply_keeps_its_keys_order_and_nulls() {
    fn check<Q: Query>() -> View {
        replies::<Q>(json!({}));
        Q::VIEW
    }
    let checked = [
        check::<query::Services>(),
        check::<query::Backends>(),
        check::<query::Flows>(),
        check::<query::FlowHistory>(),
        check::<query::Drops>(),
        check::<query::Samples>(),
        check::<query::Counters>(),
        check::<query::Routes>(),
        check::<query::Route>(),
        check::<query::Vpcs>(),
        check::<query::Subnets>(),
        check::<query::Nat>(),
        check::<query::Nodes>(),
        check::<query::Endpoints>(),
        check::<query::Policies>(),
        check::<query::PolicyNames>(),
        check::<query::Status>(),
        check::<query::Trace>(),
        check::<query::Events>(),
        check::<query::Dns>(),
        check::<query::Images>(),
        check::<query::Http>(),
        check::<query::HttpTrace>(),
        check::<query::Bgp>(),
        check::<query::Paths>(),
    ];
    assert_eq!(checked, View::ALL, "a new view needs an example");
    replies::<query::Policies>(json!({"pod": "node"}));
    replies::<query::DnsLookup>(json!({"name": "web.shop", "type": "A", "vpc": "shop"}));
}

#[test]
fn counters_are_summed_and_local_backends_get_a_node_name() {
    let merged = merge::services(replies::<query::Services>(json!({})));
    assert_eq!(merged.len(), 2);
    let service = &merged[1];
    assert_eq!(service.stats.totals.packets, 400 + 800);
    assert_eq!(service.stats.totals.connections, 12 + 24);
    assert_eq!(service.stats.drops_by_reason.get("NoBackend"), Some(&3));
    assert_eq!(service.frontends[0].announced_by, ["node-2"]);
    assert_eq!(service.tables[1].node, "node-2");
    let backend = &service.backends[0];
    assert_eq!(backend.node(), Some("node-1"));
    assert_eq!(backend.totals.unwrap().packets, 100 + 200);
    assert_eq!(backend.active_connections, Some(5 + 5));
    assert_eq!(backend.nodes[0].mode, Some(Mode::Local));
    assert_eq!(backend.nodes[1].mode, Some(Mode::Tun));
    assert_eq!(backend.nodes[1].connections_elsewhere, Some(9));
    assert_eq!(json!(backend).get("connectionsElsewhere"), None);
}

#[test]
fn traffic_of_a_route_is_summed_over_the_proxies() {
    let merged = merge::http_routes(replies::<query::Http>(json!({})));
    let objects = Vec::from_iter(merged.iter().map(|route| route.object.as_str()));
    assert_eq!(objects, ["blog/old", "shop/web"]);
    assert_eq!(merged[0].nodes, ["node-2"]);
    assert_eq!(merged[0].traffic.percentile(50), None);
    let traffic = &merged[1].traffic;
    assert_eq!((traffic.requests, traffic.errors()), (100 + 200, 4 + 8));
    assert_eq!(traffic.requests_per_second, 12.3);
    let bounds = [50, 90, 99].map(|percent| traffic.percentile(percent).unwrap().up_to_us);
    assert_eq!(bounds, [Some(2500), Some(25_000), None]);

    let merged = merge::http_routes(replies::<query::Http>(json!({"object": "shop/web"})));
    let endpoints = merged[0].backends[0].endpoints.as_ref().unwrap();
    assert_eq!((endpoints.len(), endpoints[1].failures), (2, 4 + 8));
    assert_eq!(endpoints[1].ejected_by, ["node-2"]);
}

#[test]
fn frontend_in_several_vpcs_is_listed_once() {
    let merged = merge::services(replies::<query::Services>(json!({})));
    let frontends: Vec<_> = merged[1]
        .frontends
        .iter()
        .map(|frontend| (frontend.address.as_str(), frontend.vpcs.clone()))
        .collect();
    assert_eq!(
        frontends,
        [
            ("198.18.100.1", vec![0]),
            ("10.96.0.5", vec![0, 7]),
            ("198.18.0.101", vec![0]),
            ("198.18.0.102", vec![0])
        ]
    );
    assert!(merged[1].frontends[1].announced_by.is_empty());
}

#[test]
fn routes_are_listed_once_with_local_ones_named() {
    let merged = merge::routes(replies::<query::Routes>(json!({})));
    let routes: Vec<_> = merged
        .iter()
        .map(|route| (route.prefix.as_str(), route.kind, route.node.as_deref()))
        .collect();
    assert_eq!(
        routes,
        [
            ("10.244.1.0/24", RouteKind::Pods, Some("node-1")),
            ("10.244.2.0/24", RouteKind::Pods, Some("node-2")),
            ("0.0.0.0/0", RouteKind::NextHops, None)
        ]
    );
}
