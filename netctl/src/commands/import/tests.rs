use fairlead_api::{kinds, resource::Resource};

use super::{metallb::Imported, *};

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

/// Imports, and checks that the API would take every object.
fn import(objects: &[Value]) -> Imported {
    let imported = metallb::import(objects);
    for object in &imported.objects {
        let resource: &Resource = match objects::text(&object["kind"]) {
            "AddressPool" => &kinds::ADDRESS_POOL,
            "BGPPeer" => &kinds::BGP_PEER,
            "BGPAdvertisement" => &kinds::BGP_ADVERTISEMENT,
            _ => continue,
        };
        assert_eq!((resource.validate)(object, None), [], "{object}");
    }
    imported
}

#[test]
fn documents_and_lists_are_read() {
    let text =
        "# pools\n---\nkind: A\n---\n---\nkind: List\nitems:\n- kind: B\n- {\"kind\": \"C\"}\n";
    let objects = parse(text).unwrap();
    let kinds = objects.iter().filter_map(|it| it["kind"].as_str());
    assert_eq!(Vec::from_iter(kinds), ["A", "B", "C"]);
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
    let imported = import(&[pool, theirs("L2Advertisement", "all", Value::Null)]);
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
fn peer_gets_its_profile_and_a_secret() {
    let pace = json!({"receiveInterval": 100, "transmitInterval": 100, "detectMultiplier": 5});
    let imported = import(&[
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
    let imported = import(&[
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
        (theirs("L2Advertisement", "a", json!({"interfaces": ["eth1"]})), 0, "spec.interfaces"),
    ];
    for (object, count, expected) in cases {
        let imported = import(&[object]);
        let told = [imported.warnings, imported.left_out].concat();
        assert_eq!((imported.objects.len(), told.len()), (count, 1), "{told:?}");
        assert!(told[0].contains(expected), "{told:?}");
    }
}
