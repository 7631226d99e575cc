use super::*;

fn theirs(kind: &str, spec: &str) -> Value {
    let metadata = json!({"name": "a", "labels": {"advertise": "bgp"}});
    json!({"apiVersion": "cilium.io/v2", "kind": format!("Cilium{kind}"), "metadata": metadata, "spec": yaml(spec)})
}

#[test]
fn pool_keeps_exactly_its_addresses_and_its_services() {
    #[rustfmt::skip]
    let cases = [
        ("blocks: [{cidr: 192.0.2.9/28}, {start: 192.0.2.20, stop: 192.0.2.29}, {start: 192.0.2.40}]",
         "addresses: [192.0.2.0/28, 192.0.2.20-192.0.2.29, 192.0.2.40]"),
        ("{allowFirstLastIPs: No, blocks: [{cidr: '2001:db8::/120'}, {cidr: 192.0.2.0/31}]}",
         "addresses: ['2001:db8::1-2001:db8::fe', 192.0.2.0/31]"),
        ("cidrs: [{cidr: 192.0.2.0/28}]", "addresses: [192.0.2.1-192.0.2.14]"),
        ("{blocks: [{start: 192.0.2.1}], serviceSelector: {matchLabels: {io.kubernetes.service.namespace: shop, a: b}}}",
         "{addresses: [192.0.2.1], namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: shop}},
           serviceSelector: {matchLabels: {a: b}}}"),
    ];
    let everywhere =
        "{loadBalancerIPs: true, nodeSelector: {matchLabels: {kubernetes.io/os: linux}}}";
    for (given, expected) in cases {
        let imported = checked(&[
            theirs("LoadBalancerIPPool", given),
            theirs("L2AnnouncementPolicy", everywhere),
        ]);
        assert_eq!(specs(&imported), json!({"AddressPool a": yaml(expected)}));
        assert_eq!(losses(&imported), [""; 0]);
    }
}

#[test]
fn pool_gets_the_nodes_and_the_plain_interfaces_of_a_policy() {
    for (given, interfaces, count) in [
        (r"[eth1, '^bond0\.100$']", json!(["eth1", "bond0.100"]), 0),
        ("[eth1, '^enp[0-9]+']", Value::Null, 1),
        ("['^enp1']", Value::Null, 1),
    ] {
        let nodes = "nodeSelector: {matchLabels: {a: b}}";
        let policy = format!("{{loadBalancerIPs: true, {nodes}, interfaces: {given}}}");
        let imported = checked(&[
            theirs("LoadBalancerIPPool", "blocks: [{start: 192.0.2.1}]"),
            theirs("L2AnnouncementPolicy", &policy),
        ]);
        let announcer = &imported.objects[0]["spec"]["announcers"][0];
        assert_eq!(announcer["nodeSelector"], yaml("matchLabels: {a: b}"));
        assert_eq!(announcer["interfaces"], interfaces, "{given}");
        assert_eq!(losses(&imported).len(), count, "{given}");
    }
}

#[test]
fn peering_policy_becomes_peers_that_share_their_routes() {
    let spec = "
        nodeSelector: {matchLabels: {rack: a}}
        virtualRouters:
        - localASN: 64512
          exportPodCIDR: true
          serviceSelector: {matchLabels: {public: 'true'}}
          neighbors:
          - {peerAddress: 192.0.2.1/32, peerASN: 64513, eBGPMultihopTTL: 1, connectRetryTimeSeconds: 120}
          - peerAddress: 2001:db8::1/128
            peerASN: 64512
            advertisedPathAttributes: [{selectorType: PodCIDR, communities: {standard: ['65538'], wellKnown: [no-peer]}}]";
    let expected = "
        BGPPeer a-192-0-2-1: {nodeSelector: &rack {matchLabels: {rack: a}}, address: 192.0.2.1, localASN: 64512, peerASN: 64513}
        BGPPeer a-2001-db8-1: {nodeSelector: *rack, address: '2001:db8::1', localASN: 64512, peerASN: 64512}
        BGPAdvertisement a-1: {announce: [PodRanges], peers: &both [a-192-0-2-1, a-2001-db8-1]}
        BGPAdvertisement a-2: {serviceSelector: {matchLabels: {public: 'true'}}, peers: *both}
        BGPAdvertisement a-3: {announce: [PodRanges], peers: [a-2001-db8-1], communities: ['1:2', '65535:65284']}";
    let imported = checked(&[theirs("BGPPeeringPolicy", spec)]);
    assert_eq!(specs(&imported), yaml(expected));
    assert_eq!(losses(&imported), [""; 0]);
}

const CLUSTER: &str = "bgpInstances: [{name: i, localASN: 64512, peers: [{name: tor, peerASN: 64513, peerConfigRef: {name: a},
    autoDiscovery: {mode: DefaultGateway, defaultGateway: {addressFamily: ipv4}}}]}]";
const CONFIG: &str = "{timers: {holdTimeSeconds: 9, keepAliveTimeSeconds: 3}, gracefulRestart: {enabled: true}, authSecretRef: s,
    families: [{afi: ipv4, safi: unicast, advertisements: {matchLabels: {advertise: bgp}}}]}";
const ROUTES: &str = "advertisements: [{advertisementType: Service, selector: {},
    service: {addresses: [LoadBalancerIP], aggregationLengthIPv4: 24}, attributes: {localPreference: 200}}]";

/// A whole set-up, in which one text is replaced.
fn cluster_config(right: &str, wrong: &str) -> Imported {
    let theirs = |kind, spec: &str| theirs(kind, &spec.replace(right, wrong));
    checked(&[
        theirs("BGPClusterConfig", CLUSTER),
        theirs("BGPPeerConfig", CONFIG),
        theirs("BGPAdvertisement", ROUTES),
        theirs("LoadBalancerIPPool", "blocks: [{cidr: 192.0.2.0/28}]"),
        yaml("{kind: Secret, metadata: {name: s}, stringData: {password: sesame}}"),
    ])
}

#[test]
fn cluster_config_follows_its_references() {
    let expected = "
        Secret kube-system/s: null
        BGPPeer a-tor:
          {defaultGateway: IPv4, localASN: 64512, peerASN: 64513, holdTimeSeconds: 9, gracefulRestartSeconds: 120,
           password: {namespace: kube-system, name: s, key: password}}
        BGPAdvertisement a: {peers: [a-tor], aggregation: {ipv4: 24}, localPreference: 200}
        AddressPool a: {addresses: [192.0.2.0/28]}";
    let imported = cluster_config("", "");
    assert_eq!(specs(&imported), yaml(expected));
    assert_eq!(losses(&imported), [""; 0]);
    // Without a selector, Cilium announces no Service.
    assert_eq!(cluster_config("selector: {},", "").objects.len(), 3);
}

#[test]
fn every_loss_is_named() {
    let alone = |kind, spec| checked(&[theirs(kind, spec)]);
    let announcement = |more| {
        checked(&[theirs(
            "L2AnnouncementPolicy",
            &format!("{{loadBalancerIPs: true, {more}}}"),
        )])
    };
    #[rustfmt::skip]
    let cases = [
        (cluster_config("{name: a}", "{name: b}"), 1, "peers[0].peerConfigRef: add the CiliumBGPPeerConfig b"),
        (cluster_config("name: i", "localPort: 179"), 4, "spec.bgpInstances[0].localPort: is not carried over"),
        (cluster_config("Seconds: 3", "Seconds: 1"), 4, "CiliumBGPPeerConfig a: spec.timers.keepAliveTimeSeconds"),
        (cluster_config("advertise: bgp", "advertise: other"), 3, "selects no CiliumBGPAdvertisement"),
        (cluster_config("afi: ipv4", "afi: ipv6"), 4, "spec.families: is not carried over"),
        (cluster_config("[LoadBalancerIP]", "[LoadBalancerIP, ClusterIP]"), 4, "service.addresses: ClusterIP"),
        (cluster_config("Type: Service", "Type: Interface"), 3, "CiliumBGPAdvertisement a: spec.advertisements[0].advertisementType"),
        (cluster_config("selector: {}", "selector: {matchLabel: {a: b}}"), 3, "selector.matchLabel"),
        (alone("BGPAdvertisement", ROUTES), 0, "add the CiliumBGPClusterConfig"),
        (alone("LoadBalancerIPPool", "{blocks: [{start: 192.0.2.1}], disabled: true}"), 1, "spec.disabled"),
        (alone("LoadBalancerIPPool", "block: [{start: 192.0.2.1}]"), 0, "unknown field: spec.block"),
        (alone("LoadBalancerIPPool", "serviceSelector: {matchLabels: {io.kubernetes.service.name: a}}"), 0, "by its name"),
        (alone("EgressGatewayPolicy", "{}"), 0, "does not import this kind"),
        (announcement("interfaces: [^eth]"), 0, "spec.interfaces"),
        (announcement("nodeSelector: {matchLabels: {a: b}}"), 0, "spec.nodeSelector"),
        (announcement("serviceSelector: {matchLabels: {a: b}}"), 0, "spec.serviceSelector"),
        (announcement("externalIPs: true"), 0, "announce-external-ips"),
    ];
    for (imported, count, expected) in cases {
        let told = losses(&imported);
        assert_eq!((imported.objects.len(), told.len()), (count, 1), "{told:?}");
        assert!(told[0].contains(expected), "{told:?}");
    }
}
