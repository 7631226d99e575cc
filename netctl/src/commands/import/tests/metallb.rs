use super::*;

fn theirs(kind: &str, name: &str, spec: Value) -> Value {
    let metadata = json!({"name": name, "namespace": "metallb-system", "resourceVersion": "7"});
    json!({"apiVersion": "metallb.io/v1beta1", "kind": kind, "metadata": metadata, "spec": spec})
}

fn peer(more: Value) -> Value {
    let mut spec = json!({"myASN": 64_512, "peerAddress": "192.0.2.1"});
    for (key, value) in more.as_object().unwrap() {
        spec[key] = value.clone();
    }
    theirs("BGPPeer", "tor", spec)
}

fn label(key: &str, value: &str) -> Value {
    json!({"matchLabels": {key: value}})
}

#[test]
fn pool_keeps_its_labels_addresses_and_limits() {
    let spec = json!({
        "addresses": ["192.0.2.9/28", "192.0.2.20 - 192.0.2.29"], "autoAssign": false, "avoidBuggyIPs": true,
        "serviceAllocation": {
            "priority": 5, "namespaces": ["shop"], "serviceSelectors": [label("app", "a"), label("app", "b")],
        },
    });
    let mut pool = theirs("IPAddressPool", "public", spec);
    pool["metadata"]["labels"] = json!({"zone": "a"});
    let imported = checked(&[pool, theirs("L2Advertisement", "all", Value::Null)]);
    let expected = json!({
        "apiVersion": "net.fairlead.io/v1alpha1", "kind": "AddressPool",
        "metadata": {"name": "public", "labels": {"zone": "a"}},
        "spec": {
            "addresses": ["192.0.2.0/28", "192.0.2.20 - 192.0.2.29"], "autoAssign": false, "avoidBuggyIPs": true,
            "priority": 5, "namespaces": ["shop"],
            "serviceSelector": {"matchExpressions": [{"key": "app", "operator": "In", "values": ["a", "b"]}]},
        },
    });
    assert_eq!(imported.objects, [expected]);
    assert_eq!((imported.warnings, imported.left_out), (vec![], vec![]));
}

#[test]
fn pool_gets_the_nodes_and_interfaces_of_its_advertisements() {
    let pool = |name: &str, address: &str| {
        let mut pool = theirs("IPAddressPool", name, json!({"addresses": [address]}));
        pool["metadata"]["labels"] = json!({"zone": name});
        pool
    };
    let advertisement = |spec: Value| theirs("L2Advertisement", "a", spec);
    let imported = checked(&[
        pool("dmz", "192.0.2.1"),
        pool("lan", "192.0.2.2"),
        advertisement(
            json!({"ipAddressPools": ["dmz", "lan"], "nodeSelectors": [label("edge", "yes")]}),
        ),
        advertisement(
            json!({"ipAddressPoolSelectors": [label("zone", "dmz")], "interfaces": ["eth1"]}),
        ),
        advertisement(json!({"ipAddressPools": ["lan"]})),
    ]);
    let announcers = json!([{"nodeSelector": label("edge", "yes")}, {"interfaces": ["eth1"]}]);
    let expected = json!({
        "AddressPool dmz": {"addresses": ["192.0.2.1"], "announcers": announcers},
        "AddressPool lan": {"addresses": ["192.0.2.2"]},
    });
    assert_eq!(specs(&imported), expected);
    assert_eq!(losses(&imported), [""; 0]);
}

#[test]
fn peer_gets_its_profile_and_a_secret() {
    let pace = json!({"receiveInterval": 100, "transmitInterval": 100, "detectMultiplier": 5});
    let imported = checked(&[
        peer(json!({
            "dynamicASN": "internal", "peerPort": 179, "holdTime": "1m30s", "password": "sesame",
            "passwordSecret": {}, "bfdProfile": "fast", "disableMP": false,
        })),
        theirs("BFDProfile", "fast", pace),
    ]);
    let expected = json!({
        "address": "192.0.2.1", "localASN": 64_512, "peerASN": 64_512, "holdTimeSeconds": 90,
        "password": {"namespace": "kube-system", "name": "bgp-tor", "key": "password"},
        "bfd": {"intervalMilliseconds": 100, "multiplier": 5},
    });
    assert_eq!(imported.objects[0]["stringData"]["password"], "sesame");
    assert_eq!(imported.objects[1]["spec"], expected);
    assert_eq!((imported.warnings, imported.left_out), (vec![], vec![]));
}

#[test]
fn advertisement_follows_aliases_and_split_peers() {
    let selectors = json!([label("rack", "1"), label("zone", "a")]);
    let spec = json!({
        "peers": ["tor"], "ipAddressPools": ["public"], "aggregationLength": 24, "aggregationLengthV6": 128,
        "communities": ["inside", "large:1:2:3"], "localPref": 200, "nodeSelectors": selectors,
    });
    let aliases = json!({"communities": [{"name": "inside", "value": "64512:7"}]});
    let imported = checked(&[
        theirs("BGPAdvertisement", "all", spec),
        peer(json!({"nodeSelectors": selectors})),
        theirs("Community", "names", aliases),
    ]);
    let names = imported
        .objects
        .iter()
        .map(|it| objects::text(&it["metadata"]["name"]));
    assert_eq!(Vec::from_iter(names), ["all-1", "all-2", "tor-1", "tor-2"]);
    let expected = json!({
        "peers": ["tor-1", "tor-2"], "pools": ["public"], "aggregation": {"ipv4": 24},
        "communities": ["64512:7", "1:2:3"], "localPreference": 200, "nodeSelector": selectors[1],
    });
    assert_eq!(imported.objects[1]["spec"], expected);
}

#[test]
fn every_loss_is_named() {
    let two = json!({"namespaceSelectors": [label("a", "1"), label("b", "2")]});
    let pool = |spec: Value| theirs("IPAddressPool", "p", spec);
    #[rustfmt::skip]
    let cases = [
        (peer(json!({"connectTime": "5s"})), 1, "BGPPeer tor: spec.connectTime: is not carried over"),
        (peer(json!({"holdTime": "9s", "keepaliveTime": "1s"})), 1, "spec.keepaliveTime"),
        (peer(json!({"passwordSecret": {"name": "s"}})), 1, "add the Secret s"),
        (peer(json!({"vrf": "red"})), 0, "spec.vrf"),
        (peer(json!({"myASN": "many"})), 0, "spec.myASN: invalid type"),
        (peer(json!({"bfdProfile": "fast"})), 0, "add the BFDProfile fast"),
        (pool(json!({"addresses": ["192.0.2.0/28"], "serviceAllocation": two})), 1, "only the first"),
        (pool(json!({"adresses": ["192.0.2.0/28"], "autoAssign": false})), 0, "is empty; unknown field: spec.adresses"),
        (peer(json!({"myASN": null, "myAsn": 64_512, "nodeSelectors": []})), 0, "; unknown field: spec.myAsn"),
        (pool(json!({"addresses": ["auto"]})), 0, "must be a CIDR"),
        (theirs("BGPAdvertisement", "a", json!({"communities": ["inside"]})), 0, "\"inside\""),
        (pool(json!({"addresses": ["127.0.0.0/28"]})), 0, "the new AddressPool p would be refused: spec.addresses[0]"),
        (peer(json!({"nodeSelectors": [{"matchLabel": {"a": "1"}}]})), 1, "spec.nodeSelectors[0].matchLabel"),
        (theirs("L2Advertisement", "a", json!({"interfaces": ["eth1"]})), 0, "spec.interfaces"),
    ];
    for (object, count, expected) in cases {
        let imported = checked(&[object]);
        let told = losses(&imported);
        assert_eq!((imported.objects.len(), told.len()), (count, 1), "{told:?}");
        assert!(told[0].contains(expected), "{told:?}");
    }
}

const CONFIG: &str = "
peers:
- {my-asn: 64512, peer-asn: 64513, peer-address: 192.0.2.1, hold-time: 30s, bfd-profile: fast,
   node-selectors: [{match-labels: {rack: a}}]}
bfd-profiles: [{name: fast, receive-interval: 100, transmit-interval: 100}]
bgp-communities: {inside: '64512:7'}
address-pools:
- {name: lan, protocol: layer2, addresses: [192.0.2.16/28], auto-assign: false}
- name: routed
  protocol: bgp
  addresses: [203.0.113.0/24]
  bgp-advertisements: [{localpref: 200, communities: [inside]}, {aggregation-length: 24}]
";

#[test]
fn old_configuration_is_found_in_every_wrapping() {
    let config = yaml(CONFIG);
    let values = json!({"configInline": config});
    let metadata = json!({"name": "config", "annotations": {"last-applied": config.to_string()}});
    let expected = yaml(
        "
        BGPPeer peer-1:
          {nodeSelector: {matchLabels: {rack: a}}, address: 192.0.2.1, localASN: 64512, peerASN: 64513,
           holdTimeSeconds: 30, bfd: {intervalMilliseconds: 100}}
        AddressPool lan: {addresses: [192.0.2.16/28], autoAssign: false}
        AddressPool routed: {addresses: [203.0.113.0/24]}
        BGPAdvertisement routed-1: {pools: [routed], communities: ['64512:7'], localPreference: 200}
        BGPAdvertisement routed-2: {pools: [routed], aggregation: {ipv4: 24}}",
    );
    for wrapping in [
        json!({"kind": "ConfigMap", "metadata": metadata, "data": {"config": CONFIG}}),
        json!({"kind": "HelmRelease", "spec": {"values": values}}),
        json!({"kind": "HelmChart", "spec": {"valuesContent": values.to_string()}}),
        json!({"metallb": {"configInline": CONFIG}}),
        values,
        config,
    ] {
        let imported = checked(&[wrapping]);
        assert_eq!(specs(&imported), expected);
        assert_eq!(losses(&imported), [""; 0]);
    }
}

#[test]
fn old_pool_is_announced_and_the_operator_is_no_loss() {
    let spec = json!({"protocol": "bgp", "addresses": ["192.0.2.0/28"]});
    let imported = checked(&[
        theirs("AddressPool", "old", spec),
        theirs("MetalLB", "metallb", json!({"logLevel": "debug"})),
    ]);
    let expected =
        "{AddressPool old: {addresses: [192.0.2.0/28]}, BGPAdvertisement old: {pools: [old]}}";
    assert_eq!(specs(&imported), yaml(expected));
    assert_eq!(losses(&imported), [""; 0]);
}

#[test]
fn losses_of_an_old_configuration_are_named_in_its_words() {
    #[rustfmt::skip]
    let cases = [
        ("hold-time: 30s", "hold-time: soon", 4, "ConfigMap config: data.config.peers[0].hold-time: \"soon\""),
        ("auto-assign", "autoAssign", 5, "address-pools[0].autoAssign: is not carried over"),
        ("layer2", "l2", 4, "address-pools[0].protocol"),
        ("name: lan", "name: My_LAN", 5, "address-pools[0].name: has become my-lan"),
        ("peers:", "peers: [", 0, "ConfigMap config: data.config: "),
    ];
    for (right, wrong, count, expected) in cases {
        let data = json!({"config": CONFIG.replace(right, wrong)});
        let imported =
            checked(&[json!({"kind": "ConfigMap", "metadata": {"name": "config"}, "data": data})]);
        let told = losses(&imported);
        assert_eq!((imported.objects.len(), told.len()), (count, 1), "{told:?}");
        assert!(told[0].contains(expected), "{told:?}");
    }
}
