use fairlead_api::balancing::ANNOUNCE_EXTERNAL_IPS;
use serde_json::json;

use super::*;

const FREE: &str = "203.0.113.1";
const NODE: &str = "192.0.2.1";
const BANKS_VIP: &str = "203.0.113.2";
const BANKS_EXTERNAL_IP: &str = "203.0.113.3";
const OWN_VIP: &str = "203.0.113.4";

fn claim(namespace: &str, external_ips: &[&str], vip: Option<&str>, ports: &[u16]) -> Claim {
    let ports = Vec::from_iter(ports.iter().map(|port| json!({"port": port})));
    let service = json!({
        "metadata": {"namespace": namespace, "name": "web"},
        "spec": {"externalIPs": external_ips, "ports": ports},
        "status": {"loadBalancer": {"ingress": [{"ip": vip}]}},
    });
    Claim::of(&serde_json::from_value(service).unwrap())
}

fn shop(addresses: &[&str], ports: &[u16]) -> Claim {
    claim("shop", addresses, None, ports)
}

/// Changes a Service of `shop`. Returns `ok`, `taken`, or the verb that the user lacks.
fn verdict(vpc: &str, old: fn() -> Claim, new: &Claim, verbs: &[&str]) -> &'static str {
    let owners = Owners {
        namespace: "shop".to_owned(),
        vpc: vpc.to_owned(),
        ranges: vec![("10.96.0.0/16".parse().unwrap(), "ClusterIPs".to_owned())],
        nodes: [(NODE.parse().unwrap(), "n1".to_owned())].into(),
        trust_level: TrustLevel::Trusted,
        closed_pools: Vec::new(),
        own_pools: Vec::new(),
        services: vec![
            claim("bank", &[BANKS_EXTERNAL_IP], Some(BANKS_VIP), &[80]),
            claim("bank", &[OWN_VIP], None, &[25]),
            claim("shop", &[], Some(OWN_VIP), &[80]),
            old(),
        ],
    };
    match owners.check(&old(), new, |verb, _| verbs.contains(&verb)) {
        Ok(()) => "ok",
        Err((_, _, Refusal::Taken(_))) => "taken",
        Err((_, _, Refusal::NeedsGrant(verb, _))) => verb,
    }
}

#[test]
fn new_address_is_free_needs_a_grant_or_is_taken() {
    for (vpc, address, port, verbs, expected) in [
        ("default", FREE, 80, &[][..], "ok"),
        ("default", OWN_VIP, 80, &[], "ok"),
        ("default", "10.96.7.7", 80, &[USE, SHARE], "taken"),
        ("default", BANKS_VIP, 80, &[USE, SHARE], "taken"),
        ("default", BANKS_EXTERNAL_IP, 80, &[USE, SHARE], "taken"),
        ("default", BANKS_VIP, 81, &[USE], SHARE),
        ("default", BANKS_EXTERNAL_IP, 81, &[], SHARE),
        ("default", BANKS_VIP, 81, &[SHARE], "ok"),
        ("default", NODE, 22, &[], SHARE),
        ("default", NODE, 443, &[SHARE], "ok"),
        ("red", FREE, 80, &[SHARE], USE),
        ("red", FREE, 80, &[USE], "ok"),
        ("red", NODE, 22, &[USE], SHARE),
    ] {
        let new = shop(&[address], &[port]);
        let found = verdict(vpc, || shop(&[], &[80]), &new, verbs);
        assert_eq!(found, expected, "{vpc} {address}:{port} {verbs:?}");
    }
}

#[test]
fn address_of_the_api_is_shared_with_nobody() {
    const API: &str = "203.0.113.5";
    let system = |name: &str, address: &str, port| Claim {
        name: name.to_owned(),
        ..claim(api_address::NAMESPACE, &[address], None, &[port])
    };
    for (new, expected) in [
        (system(api_address::NAME, FREE, 6443), None),
        (system(api_address::NAME, API, 443), None),
        (system(api_address::NAME, NODE, 6443), Some("Node n1")),
        (
            system(api_address::NAME, BANKS_VIP, 6443),
            Some("Service bank/web"),
        ),
        (system("web", API, 80), Some("the cluster's API")),
        (shop(&[API], &[80]), Some("the cluster's API")),
    ] {
        let owners = Owners {
            namespace: new.namespace.clone(),
            vpc: DEFAULT_VPC.to_owned(),
            ranges: Vec::new(),
            nodes: [(NODE.parse().unwrap(), "n1".to_owned())].into(),
            trust_level: TrustLevel::Trusted,
            closed_pools: Vec::new(),
            own_pools: Vec::new(),
            services: vec![
                claim("bank", &[], Some(BANKS_VIP), &[80]),
                system(api_address::NAME, API, 6443),
            ],
        };
        let refused = owners.check(&shop(&[], &[]), &new, |_, _| true).err();
        let expected = expected.map(|owner| format!("{owner} has it: give another address"));
        assert_eq!(refused.map(|(_, _, why)| why), expected.map(Refusal::Taken));
    }
}

#[test]
fn service_keeps_what_it_has_and_only_additions_are_checked() {
    let on_node: fn() -> Claim = || shop(&[NODE], &[443, 444]);
    let on_vip: fn() -> Claim = || shop(&[BANKS_VIP], &[81]);
    let shared: fn() -> Claim = || shop(&[BANKS_EXTERNAL_IP], &[81]);
    let announced = json!({
        "metadata": {"annotations": {ANNOUNCE_EXTERNAL_IPS: "true"}},
        "spec": {"externalIPs": [NODE], "ports": [{"port": 443}]},
    });
    let announced = Claim::of(&serde_json::from_value(announced).unwrap());
    let cases = [
        ("red", on_node, shop(&[NODE], &[443]), "ok"),
        ("default", on_node, shop(&[FREE, NODE], &[443]), "ok"),
        ("default", on_node, shop(&[NODE], &[22]), SHARE),
        ("default", on_node, announced, SHARE),
        ("default", on_vip, shop(&[BANKS_VIP], &[82]), SHARE),
        ("red", shared, shop(&[BANKS_EXTERNAL_IP], &[82]), "ok"),
        ("red", shared, shop(&[BANKS_EXTERNAL_IP], &[80]), "taken"),
    ];
    for (index, (vpc, old, new, expected)) in cases.into_iter().enumerate() {
        assert_eq!(verdict(vpc, old, &new, &[]), expected, "case {index}");
    }
}
