use std::sync::Arc;

use serde_json::{Value, json};

use super::*;

fn set<K: Object>(table: &mut fairlead_objects::Table<K>, value: Value) {
    let object: K = serde_json::from_value(value).unwrap();
    table.set(object.object_name(), Some(Arc::new(object)));
}

fn vpc(cache: &mut Cache, name: &str, vni: u32, more: Value) {
    let mut vpc = json!({"metadata": {"name": name}, "status": {"vni": vni}});
    vpc["spec"] = more;
    set(&mut cache.vpcs, vpc);
}

fn subnet(cache: &mut Cache, name: &str, vpc: &str, cidr: &str, blocks: Value) {
    set(
        &mut cache.subnets,
        json!({
            "metadata": {"name": name},
            "spec": {"vpc": vpc, "cidrs": [cidr]}, "status": {"blocks": blocks},
        }),
    );
}

fn route(cache: &mut Cache, name: &str, metric: i32, destination: &str, via: Value) {
    set(
        &mut cache.vpc_routes,
        json!({
            "metadata": {"name": name},
            "spec": {"vpc": "shop", "destination": destination, "metric": metric, "via": via},
        }),
    );
}

/// Two VPCs of the same range, `shop` (7) and `bank` (8), and `office` (9).
fn cluster() -> Cache {
    let mut cache = Cache::default();
    vpc(
        &mut cache,
        "default",
        0,
        json!({"cidrs": ["10.244.0.0/16"]}),
    );
    vpc(&mut cache, "shop", 7, json!({}));
    vpc(&mut cache, "bank", 8, json!({"masquerade": false}));
    vpc(&mut cache, "office", 9, json!({}));
    let blocks = json!([
        {"cidr": "10.0.0.0/26", "node": "n1"},
        {"cidr": "10.0.0.64/26", "node": "n2"},
        {"cidr": "10.0.0.128/26", "node": "n1", "releasing": true},
    ]);
    subnet(&mut cache, "web", "shop", "10.0.0.0/24", blocks);
    let blocks = json!([{"cidr": "10.0.0.0/26", "node": "n1"}]);
    subnet(&mut cache, "vault", "bank", "10.0.0.0/24", blocks);
    subnet(&mut cache, "desks", "office", "10.9.0.0/24", json!([]));
    for (name, labels) in [
        ("default", json!({})),
        ("kube-system", json!({})),
        ("shop", json!({network::VPC_LABEL: "shop"})),
        ("lost", json!({network::VPC_LABEL: "gone"})),
    ] {
        let namespace = json!({"metadata": {"name": name, "labels": labels}});
        set(&mut cache.namespaces, namespace);
    }
    cache
}

/// Where packets of a VPC go, as people would write it.
fn routes(cache: &Cache, vpc: u32) -> Vec<String> {
    let networks = Networks::compile(cache);
    let own = networks.routes.iter().filter(|((of, _), _)| *of == vpc);
    own.map(|((_, prefix), route)| {
        let hops = route.next_hops.iter();
        let hops = hops.map(|hop| hop.last().unwrap().to_string());
        let mut ways: Vec<String> = hops.collect();
        ways.extend([&route.node, &route.nat_gateway].into_iter().cloned());
        ways.extend(route.peer_vpc.map(|peer| format!("vpc {peer}")));
        ways.extend(route.blackhole.then(|| "blackhole".to_owned()));
        ways.retain(|way| !way.is_empty());
        format!("{prefix} {} ({})", ways.join("+"), route.origin)
    })
    .collect()
}

#[test]
fn vpcs_of_one_range_have_routes_and_blocks_of_their_own() {
    let cache = cluster();
    let networks = Networks::compile(&cache);
    let told: Vec<_> = networks.vpcs.values().collect();
    let told: Vec<_> = told.iter().map(|vpc| (vpc.id, vpc.masquerade)).collect();
    assert_eq!(told, [(7, true), (8, false), (9, true)]);
    assert_eq!(
        routes(&cache, 7),
        [
            "10.0.0.0/24 blackhole (subnet/web)",
            "10.0.0.0/26 n1 (subnet/web)",
            "10.0.0.128/26 n1 (subnet/web)",
            "10.0.0.64/26 n2 (subnet/web)",
        ]
    );
    assert_eq!(routes(&cache, 8).len(), 2);
    let key = |vpc, subnet: &str| (vpc, subnet.to_owned());
    let cidrs = |cidr: &str| vec![cidr.to_owned()];
    let expected = [
        (key(7, "web"), cidrs("10.0.0.0/26")),
        (key(8, "vault"), cidrs("10.0.0.0/26")),
    ];
    assert_eq!(
        networks.blocks("n1"),
        expected.into(),
        "none that is released"
    );
    assert_eq!(networks.blocks("n3").len(), 0);
}

#[test]
fn namespace_without_its_vpc_is_nowhere() {
    let cache = cluster();
    let networks = Networks::compile(&cache);
    let home = |namespace: &str| {
        let home = networks.home(&cache, namespace)?;
        Some((home.vpc, home.subnet))
    };
    assert_eq!(home("shop"), Some((7, "web".to_owned())));
    assert_eq!(home("default"), Some((0, String::new())));
    assert_eq!(home("lost"), None);
}

#[test]
fn names_are_known_in_their_vpc_and_those_of_the_cluster_in_all() {
    let networks = Networks::compile(&cluster());
    let namespaces = networks.dns_namespaces();
    let of = |vpc: u32| {
        let own = namespaces.iter().filter(|(of, _)| *of == vpc);
        own.map(|(_, name)| name.as_str()).collect::<Vec<_>>()
    };
    assert_eq!(of(0), ["default", "kube-system"]);
    assert_eq!(of(7), ["default", "kube-system", "shop"]);
    let dns = ObjectName::new("kube-system", "kube-dns");
    assert_eq!(networks.known_in(&dns, 0), [0, 7, 8, 9]);
    let web = ObjectName::new("shop", "web");
    assert_eq!(networks.known_in(&web, 7), [7]);
}

#[test]
fn peers_look_into_each_others_subnets() {
    let mut cache = cluster();
    for (name, vpcs) in [("a", ["shop", "office"]), ("b", ["office", "default"])] {
        let peering = json!({"metadata": {"name": name}, "spec": {"vpcs": vpcs}});
        set(&mut cache.vpc_peerings, peering);
    }
    let peers = |vpc| {
        let mut routes = routes(&cache, vpc);
        routes.retain(|route| route.contains("vpcpeering"));
        routes
    };
    assert_eq!(peers(7), ["10.9.0.0/24 vpc 9 (vpcpeering/a)"]);
    assert_eq!(
        peers(9),
        [
            "10.0.0.0/24 vpc 7 (vpcpeering/a)",
            "10.244.0.0/16 vpc 0 (vpcpeering/b)"
        ]
    );
    assert_eq!(peers(0), ["10.9.0.0/24 vpc 9 (vpcpeering/b)"]);
}

#[test]
fn routes_that_lead_somewhere_count_by_their_metric() {
    let (near, far) = ("192.168.0.0/16", "0.0.0.0/0");
    let hop = |octet: u8| json!({"addresses": [format!("10.0.0.{octet}")]});
    let nobody = json!({"pods": {"namespace": "shop", "selector": {}}});
    for (given, expected) in [
        (
            vec![("a", 100, near, hop(5)), ("b", 100, near, hop(6))],
            "5+6 (vpcroute/a,b)",
        ),
        (
            vec![("a", 100, near, hop(5)), ("b", 50, near, hop(6))],
            "6 (vpcroute/b)",
        ),
        (
            vec![("a", 100, near, hop(5)), ("b", 50, near, nobody.clone())],
            "5 (vpcroute/a)",
        ),
        (vec![("a", 100, near, nobody)], "blackhole (vpcroute/a)"),
        (
            vec![("a", 100, near, json!({"natGateway": "out"}))],
            "out (vpcroute/a)",
        ),
        (
            vec![("a", 100, near, json!({"natGateway": "none"}))],
            "blackhole (vpcroute/a)",
        ),
        (
            vec![(
                "a",
                100,
                near,
                json!({"addresses": ["10.0.0.5", "10.0.77.5"]}),
            )],
            "blackhole (vpcroute/a)",
        ),
        // A gateway gets the prefixes that no other route has.
        (vec![("a", 100, far, hop(5))], "5 (vpcroute/a)"),
        (vec![], "out (natgateway/out)"),
    ] {
        let mut cache = cluster();
        let spec = json!({"vpc": "shop", "addresses": ["198.18.0.200"], "destinations": [far]});
        let (metadata, status) = (json!({"name": "out"}), json!({"node": "n2"}));
        let gateway = json!({"metadata": metadata, "spec": spec, "status": status});
        set(&mut cache.nat_gateways, gateway);
        let destination = given.first().map_or(far, |(_, _, to, _)| to);
        for (name, metric, to, via) in given {
            route(&mut cache, name, metric, to, via);
        }
        let routes = routes(&cache, 7);
        let told = routes
            .iter()
            .find_map(|route| route.strip_prefix(destination));
        assert_eq!(told.unwrap().trim(), expected);
        let gateway = &Networks::compile(&cache).nat_gateways["out"];
        assert_eq!((gateway.vpc, gateway.node.as_str()), (7, "n2"));
    }
}

#[test]
fn floating_address_stands_for_a_pod_that_has_one() {
    let mut cache = cluster();
    let spec = json!({"address": "203.0.113.7", "pod": {"namespace": "shop", "name": "web"}});
    let floating = json!({"metadata": {"name": "f"}, "spec": spec});
    set(&mut cache.floating_ips, floating);
    assert_eq!(Networks::compile(&cache).floating_ips.len(), 0);
    let pod = json!({
        "metadata": {"name": "web", "namespace": "shop"},
        "spec": {"nodeName": "n2", "containers": []}, "status": {"podIPs": [{"ip": "10.0.0.66"}]},
    });
    set(&mut cache.pods, pod);
    let told = Networks::compile(&cache).floating_ips;
    let expected = node::FloatingIp {
        address: octets([203, 0, 113, 7].into()),
        vpc: 7,
        pod_address: octets([10, 0, 0, 66].into()),
        node: "n2".to_owned(),
    };
    assert!(told.values().eq([&expected]));
}
