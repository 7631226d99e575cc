use fairlead_api::{
    announcement::{UPLINKS, Uplink, uplinks_text},
    network::SILENT_SINCE,
};
use fairlead_objects::{ObjectName, annotate};
use serde_json::{Value, from_value, json};

use super::*;

const TRUSTED: &str = "node-restriction.kubernetes.io/edge";

/// Reads `a eth0=198.18.0.0/24 !eth1`, where `!` means no carrier. The node has the label `name`.
fn node(text: &str) -> Node {
    let mut words = text.split(' ');
    let name = words.next().unwrap();
    let metadata = json!({"name": name, "labels": {"name": name}});
    let mut node: Node = from_value(json!({"metadata": metadata})).unwrap();
    let mut uplinks = Vec::new();
    for word in words {
        match word {
            "lost" => annotate(&mut node, SILENT_SINCE, "2026-01-01T00:00:00Z"),
            "trusted" => {
                let labels = node.metadata.labels.get_or_insert_default();
                labels.insert(TRUSTED.to_owned(), "yes".to_owned());
            }
            "excluded" => {
                let labels = node.metadata.labels.get_or_insert_default();
                labels.insert(EXCLUDED.to_owned(), String::new());
            }
            _ => {
                let mut parts = word.trim_start_matches('!').split('=');
                uplinks.push(Uplink {
                    name: parts.next().unwrap().to_owned(),
                    carrier: !word.starts_with('!'),
                    subnets: parts.map(|it| it.parse().unwrap()).collect(),
                });
                annotate(&mut node, UPLINKS, &uplinks_text(&uplinks));
            }
        }
    }
    node
}

/// The nodes that may announce 192.0.2.200, each with its uplinks, or else the problem.
fn outcome(nodes: &str, announcers: &Value, only_on: Option<&str>) -> String {
    let mut cache = Cache::default();
    for node in nodes.split(", ").map(node) {
        cache.nodes.set(node.object_name(), Some(Arc::new(node)));
    }
    let spec = json!({"addresses": ["192.0.2.200"], "announcers": announcers});
    let pool: AddressPool = from_value(json!({"metadata": {"name": "dmz"}, "spec": spec})).unwrap();
    let name = pool.object_name();
    cache.address_pools.set(name, Some(Arc::new(pool)));
    let address = IpAddr::from([192, 0, 2, 200]);
    let vip = Vip {
        services: [ObjectName::new("shop", "web")].into(),
        only_on: only_on.map(|node| [node.to_owned()].into()),
    };
    let mut segments = Segments::default();
    let vips = BTreeMap::from([(address, vip.clone())]);
    segments.update(&Cache::default(), &cache, &vips, true);
    let Some(reach) = segments.reaches.get(&address) else {
        return "all".to_owned();
    };
    if let Some(problem) = reach.problem(address, &vip) {
        return format!("{}: {}", problem.reason, problem.message);
    }
    let able = ["a", "b", "c"].into_iter().filter_map(|node| {
        let uplinks = reach.uplinks_of(node)?;
        Some(format!("{node}:{}", uplinks.join("+")))
    });
    Vec::from_iter(able).join(" ")
}

#[test]
fn nodes_with_a_carrier_in_the_subnet_may_announce() {
    #[rustfmt::skip]
    let cases = [
        ("a eth0=198.18.0.0/24, b !eth0=198.18.0.0/24, c", "all"),
        ("a eth0=192.0.2.0/24, b eth0=198.18.0.0/24", "a:"),
        ("a eth0=198.18.0.0/24 eth1=192.0.2.0/24, b eth0=198.18.0.0/24 !eth1=192.0.2.0/24", "a:eth1"),
        ("a eth0=192.0.2.0/24 !eth1=192.0.2.0/24", "a:eth0"),
        ("a eth0=192.0.0.0/16 eth1=192.0.2.0/24, b eth0=192.0.0.0/16 !eth1=192.0.2.0/24", "a:eth1"),
        ("a eth0=192.0.2.0/24, b", "a: b:"),
        ("a !eth0=192.0.2.0/24, b", "b:"),
        ("a eth0=192.0.2.0/24 lost", "a:"),
        ("a eth1=192.0.2.0/24 excluded, b eth0", "all"),
        ("a eth1=192.0.0.0/7, b eth0", "all"),
        ("a eth1=192.0.0.0/8, b eth0", "a:"),
    ];
    for (nodes, expected) in cases {
        assert_eq!(outcome(nodes, &json!([]), None), expected, "{nodes}");
    }
}

#[test]
fn pool_chooses_nodes_and_interfaces() {
    let only = |name: &str| json!({"matchLabels": {"name": name}});
    let bare = "a eth0=198.18.0.0/24 eth1, b eth0=198.18.0.0/24 eth1 eth2, c eth0=198.18.0.0/24";
    let numbered = "a eth0 eth1=192.0.2.0/24, b eth0 !eth1=192.0.2.0/24, c eth0";
    #[rustfmt::skip]
    let cases = [
        (bare, json!([{"nodeSelector": only("b")}]), "b:"),
        (bare, json!([{"interfaces": ["eth1"]}]), "a:eth1 b:eth1"),
        (bare, json!([{"nodeSelector": only("a"), "interfaces": ["eth1"]}, {"interfaces": ["eth2"]}]), "a:eth1 b:eth2"),
        (numbered, json!([{}]), "a:eth1"),
        (numbered, json!([{"interfaces": ["eth0", "eth1"]}]), "a:eth1 c:"),
        ("a, b", json!([{"nodeSelector": only("a"), "interfaces": ["eth1"]}]), "a:"),
    ];
    for (nodes, announcers, expected) in cases {
        assert_eq!(outcome(nodes, &announcers, None), expected, "{announcers}");
    }
}

#[test]
fn vip_without_an_announcer_has_a_cause() {
    let (none, misspelt) = (json!([]), json!([{"interfaces": ["eht1"]}]));
    #[rustfmt::skip]
    let cases = [
        ("a !eth1=192.0.2.0/24, b eth0", &none, None, "NoCarrier", "no carrier on eth1 of a;"),
        ("a eth1=192.0.2.0/24 lost, b eth0", &none, None, "NoNodeInSegment", "are lost (a)"),
        ("a eth1=192.0.2.0/24", &misspelt, None, "NoNodeInSegment", "spec.announcers of AddressPool dmz"),
        ("a eth1=192.0.2.0/24, b eth0", &none, Some("b"), "NoPodInSegment", "externalTrafficPolicy"),
    ];
    for (nodes, announcers, only_on, reason, words) in cases {
        let told = outcome(nodes, announcers, only_on);
        assert!(told.starts_with(reason) && told.contains(words), "{told}");
    }
}

#[test]
fn only_the_subnets_of_trusted_announcers_count() {
    let announcers = json!([{"nodeSelector": {"matchLabels": {TRUSTED: "yes"}}}]);
    for (nodes, expected) in [
        ("a eth0=198.18.0.0/24 trusted, b eth0=192.0.0.0/8", "a:"),
        ("a eth0 trusted, b eth0=192.0.2.0/24 trusted", "b:"),
    ] {
        assert_eq!(outcome(nodes, &announcers, None), expected, "{nodes}");
    }
}
