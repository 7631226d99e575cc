use fairlead_api::address_pool::parse_range;
use serde_json::{Value, from_value, json};

use super::{Stage::*, *};
use crate::bgp::{view::route, wanted::Peer};

const ANY: &str = "203.0.113.1/32";
const LOCAL: &str = "203.0.113.2/32";
const ANY_V6: &str = "2001:db8:100::1/128";

fn held() -> Held {
    let vips = [
        (ANY, Backing::Any),
        (LOCAL, Backing::Local(3)),
        ("203.0.113.3/32", Backing::Local(0)),
        ("203.0.113.4/32", Backing::None),
        // No advertisement selects it.
        ("198.51.100.1/32", Backing::Any),
        (ANY_V6, Backing::Any),
    ];
    Held {
        vips: vips
            .map(|(vip, backing)| (vip.parse().unwrap(), backing))
            .into(),
        gateways: vec![[192, 0, 2, 50].into(), "2001:db8:200::50".parse().unwrap()],
        floating: vec![[192, 0, 2, 60].into(), "2001:db8:200::60".parse().unwrap()],
    }
}

fn peer(name: &str, spec: Value) -> Peer {
    Peer {
        name: name.to_owned(),
        spec: from_value(spec).unwrap(),
        password: Default::default(),
    }
}

fn wanted(advertisements: &[Value]) -> Wanted {
    let advertisements = advertisements.iter().map(|spec| {
        let spec: BGPAdvertisementSpec = from_value(spec.clone()).unwrap();
        let ranges = ["203.0.113.0/24", "2001:db8:100::/120"].into_iter();
        let ranges = ranges.filter(|_| spec.announces(fairlead_api::bgp::VIPS));
        Advertisement {
            vips: ranges.map(|it| parse_range(it).unwrap()).collect(),
            spec,
            is_last_resort: false,
        }
    });
    Wanted {
        peers: vec![peer(
            "tor",
            json!({"address": "192.0.2.1", "localASN": 64_513}),
        )],
        advertisements: advertisements.collect(),
        is_drained: false,
        pod_ranges: ["10.244.1.0/24", "fd00:1::/64"]
            .map(|it| it.parse().unwrap())
            .into(),
        failover_vips: Vec::new(),
    }
}

/// The first peer's routes: the prefix, the weight and the communities.
fn routes(wanted: &Wanted, stage: Stage) -> Vec<String> {
    let plan = plan(wanted, &held(), stage);
    let lines = plan.settings.peers[0].routes.iter().map(route).map(|it| {
        let weight = it.weight.map(|weight| format!("x{weight}"));
        let words = [it.prefix].into_iter().chain(weight).chain(it.communities);
        Vec::from_iter(words).join(" ")
    });
    lines.collect()
}

#[test]
fn vips_leave_with_notice_and_the_nodes_own_addresses_stay() {
    let mut wanted = wanted(&[json!({"announce": ["VIPs", "FloatingIps"]})]);
    let (floating, local) = ("192.0.2.60/32", format!("{LOCAL} x3"));
    let floating_v6 = "2001:db8:200::60/128";
    assert_eq!(
        routes(&wanted, Serving),
        [floating, ANY, &local, ANY_V6, floating_v6]
    );
    let [any, local, any_v6] = [ANY, &local, ANY_V6].map(|it| format!("{it} graceful-shutdown"));
    let leaving = [floating, &any, &local, &any_v6, floating_v6];
    assert_eq!(routes(&wanted, Leaving), leaving);
    assert_eq!(routes(&wanted, Drained), [floating, &local, floating_v6]);
    wanted.advertisements[0].is_last_resort = true;
    assert_eq!(routes(&wanted, Drained), leaving);
    assert_eq!(routes(&wanted, Gone), [floating, floating_v6]);
}

#[test]
fn advertisement_chooses_the_prefixes() {
    #[rustfmt::skip]
    let cases = [
        (json!({"peers": ["other"]}), ""),
        (json!({"announce": ["PodRanges", "NatGateways"]}), "10.244.1.0/24,192.0.2.50/32,2001:db8:200::50/128,fd00:1::/64"),
        (json!({"aggregation": {"ipv4": 24, "ipv6": 48}}), "203.0.113.0/24,203.0.113.2/32 x3,2001:db8:100::/48"),
    ];
    for (spec, expected) in cases {
        assert_eq!(routes(&wanted(&[spec]), Serving).join(","), expected);
    }
}

#[test]
fn prefix_of_two_advertisements_has_the_attributes_of_both() {
    let wanted = wanted(&[
        json!({"communities": ["1:2", "no-export"], "localPreference": 200, "med": 9}),
        json!({"communities": ["1:2", "1:2:3"], "localPreference": 50, "med": 5}),
    ]);
    let first = route(&plan(&wanted, &held(), Serving).settings.peers[0].routes[0]);
    assert_eq!(first.communities, ["1:2", "no-export", "1:2:3"]);
    assert_eq!((first.local_preference, first.med), (Some(200), Some(5)));
}

#[test]
fn withheld_vips_have_a_reason() {
    assert_eq!(
        plan(&wanted(&[json!({})]), &held(), Drained).withheld["tor"],
        [
            "203.0.113.4: no backend is healthy",
            "203.0.113.1 and 1 more: the node is drained",
            "203.0.113.3: the traffic policy is local, and no pod is here",
        ]
    );
}

#[test]
fn peers_with_one_table_share_it() {
    let mut wanted = wanted(&[
        json!({"peers": ["a"]}),
        json!({"peers": ["b"], "announce": ["PodRanges"]}),
    ]);
    wanted.peers = ["a", "b"]
        .map(|name| peer(name, json!({"kernelTable": 100})))
        .into();
    let bgp::Settings { peers, tables, .. } = plan(&wanted, &held(), Serving).settings;
    assert_eq!((peers.len(), tables.len()), (0, 1));
    assert_eq!((tables[0].id, tables[0].prefixes.len()), (100, 5));
}
