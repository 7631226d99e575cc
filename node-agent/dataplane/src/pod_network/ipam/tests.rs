use super::*;

fn ipam(directory: &tempfile::TempDir, ranges: &[&str]) -> Ipam {
    let mut ipam = Ipam::open(directory.path()).unwrap();
    let ranges: Vec<_> = ranges.iter().map(|range| range.parse().unwrap()).collect();
    ipam.set_ranges(&ranges).unwrap();
    ipam
}

/// Allocates for a pod, and returns its addresses or the error as text.
fn give(ipam: &mut Ipam, uid: &str) -> String {
    give_of(ipam, uid, &Subnet::default())
}

fn give_of(ipam: &mut Ipam, uid: &str, subnet: &Subnet) -> String {
    match ipam.allocate(uid, Path::new("/run/netns/pod"), subnet) {
        Ok(lease) => {
            let texts: Vec<_> = lease.addresses.iter().map(ToString::to_string).collect();
            texts.join(" ")
        }
        Err(error) => error.to_string(),
    }
}

#[test]
fn freed_address_rests_until_the_range_has_gone_round() {
    for (range, network) in [
        ("10.244.1.0/29", "10.244.1."),
        ("2001:db8::/125", "2001:db8::"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let mut ipam = ipam(&directory, &[range]);
        for (uid, wanted) in [("pod-1", 1), ("pod-2", 2), ("pod-3", 3)] {
            assert_eq!(give(&mut ipam, uid), format!("{network}{wanted}"));
        }
        ipam.release("pod-1").unwrap();
        for (uid, wanted) in [("a", 4), ("b", 5), ("c", 6)] {
            assert_eq!(give(&mut ipam, uid), format!("{network}{wanted}"));
        }
        // Only IPv4 reserves the last address, for broadcast.
        if range.contains(':') {
            assert_eq!(give(&mut ipam, "d"), "2001:db8::7");
        }
        assert_eq!(give(&mut ipam, "e"), format!("{network}1"));
    }
}

#[test]
fn pod_gets_an_address_of_each_family_or_none_at_all() {
    let directory = tempfile::tempdir().unwrap();
    let mut ipam = ipam(&directory, &["10.244.1.0/30", "2001:db8:a:1::/64"]);
    for (uid, given) in [
        ("a", "10.244.1.1 2001:db8:a:1::1"),
        ("b", "10.244.1.2 2001:db8:a:1::2"),
        ("c", "pod range 10.244.1.0/30 has no free address"),
    ] {
        assert_eq!(give(&mut ipam, uid), given);
    }
    assert_eq!(ipam.addresses("c"), None);
    ipam.release("a").unwrap();
    assert_eq!(give(&mut ipam, "c"), "10.244.1.1 2001:db8:a:1::3");
}

#[test]
fn pod_keeps_what_it_has_when_the_node_gets_a_second_range() {
    let directory = tempfile::tempdir().unwrap();
    let mut ipam = ipam(&directory, &["10.244.1.0/24"]);
    assert_eq!(give(&mut ipam, "a"), "10.244.1.1");
    let both = ["10.244.1.0/24", "2001:db8::/64"].map(|range| range.parse().unwrap());
    ipam.set_ranges(&both).unwrap();
    assert_eq!(give(&mut ipam, "a"), "10.244.1.1");
    assert_eq!(give(&mut ipam, "b"), "10.244.1.2 2001:db8::1");
}

#[test]
fn two_ranges_of_one_family_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let mut ipam = ipam(&directory, &["10.244.1.0/24"]);
    let same = ["10.244.1.0/24", "10.244.2.0/24"].map(|range| range.parse().unwrap());
    let refused = ipam.set_ranges(&same);
    assert!(matches!(refused, Err(Error::SameFamily { .. })));
    assert_eq!(ipam.ranges().len(), 1);
}

#[test]
fn pods_of_two_vpcs_hold_the_same_address_under_aliases_of_their_own() {
    let directory = tempfile::tempdir().unwrap();
    let mut ipam = ipam(&directory, &["10.0.0.0/24"]);
    let [shop, bank] = [(1, "shop"), (2, "bank")].map(|(vpc, name)| Subnet {
        vpc,
        name: name.to_owned(),
    });
    let blocks = |texts: &[&str]| -> Vec<IpNetwork> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    };
    assert_eq!(
        give_of(&mut ipam, "a", &shop),
        "node has no block of subnet shop yet"
    );
    let small = ["10.0.0.0/30", "fd00::/112", "10.0.0.8/30"];
    ipam.set_blocks(&shop, &blocks(&small)).unwrap();
    ipam.set_blocks(&bank, &blocks(&["10.0.0.0/24"])).unwrap();
    assert_eq!(give(&mut ipam, "host"), "10.0.0.1");
    for (uid, subnet, given) in [
        ("a", &shop, "10.0.0.1 fd00::1"),
        ("b", &bank, "10.0.0.1"),
        ("c", &shop, "10.0.0.2 fd00::2"),
        ("d", &shop, "10.0.0.9 fd00::3"),
        ("e", &shop, "10.0.0.10 fd00::4"),
        ("f", &shop, "pod range 10.0.0.0/30 has no free address"),
    ] {
        assert_eq!(give_of(&mut ipam, uid, subnet), given);
    }
    drop(ipam);
    let mut again = Ipam::open(directory.path()).unwrap();
    let alias = |ipam: &Ipam, uid| ipam.lease(uid).map(|lease| lease.alias);
    let aliases = ["host", "a", "b", "c"].map(|uid| alias(&again, uid).unwrap());
    assert_eq!(aliases, [0, 1, 2, 3]);
    again.release("a").unwrap();
    assert_eq!(give_of(&mut again, "f", &shop), "10.0.0.1 fd00::5");
    assert_eq!(alias(&again, "f"), Some(1));
    again.set_blocks(&bank, &[]).unwrap();
    assert_eq!(again.subnets().collect::<Vec<_>>(), [&shop]);
    assert_eq!(
        again.addresses("b").unwrap().len(),
        1,
        "it keeps what it has"
    );
}

#[test]
fn reopened_record_holds_the_same_leases() {
    let directory = tempfile::tempdir().unwrap();
    let mut first = ipam(&directory, &["10.244.1.0/24", "2001:db8::/64"]);
    let given = give(&mut first, "a");
    drop(first);
    let mut again = Ipam::open(directory.path()).unwrap();
    assert_eq!(give(&mut again, "a"), given);
    assert_eq!(again.leases().count(), 1);
    assert_eq!(give(&mut again, "b"), "10.244.1.2 2001:db8::2");
}

#[test]
fn record_of_one_address_a_pod_is_read_and_written_anew() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("addresses.json");
    let old = r#"{"range": "10.244.1.0/24", "last": "10.244.1.4", "leases": {
            "a": {"address": "10.244.1.2", "namespace": "/run/netns/a"}}}"#;
    fs::write(&path, old).unwrap();
    let mut ipam = Ipam::open(directory.path()).unwrap();
    assert_eq!(give(&mut ipam, "a"), "10.244.1.2");
    assert_eq!(give(&mut ipam, "b"), "10.244.1.5");
    drop(ipam);
    let again = Ipam::open(directory.path()).unwrap();
    assert_eq!(again.leases().count(), 2);
    assert_eq!(again.ranges(), ["10.244.1.0/24".parse().unwrap()]);
}

#[test]
fn node_without_a_range_gives_no_address() {
    let directory = tempfile::tempdir().unwrap();
    let mut ipam = Ipam::open(directory.path()).unwrap();
    assert_eq!(give(&mut ipam, "a"), "node has no pod range yet");
}

#[test]
fn damaged_record_is_an_error_and_is_left_as_it_is() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("addresses.json");
    for damaged in ["{\"leases\":", "{}", "[]"] {
        fs::write(&path, damaged).unwrap();
        let opened = Ipam::open(directory.path());
        assert!(matches!(opened, Err(Error::Read { .. })), "{damaged}");
        assert_eq!(fs::read(&path).unwrap(), damaged.as_bytes());
    }
}

#[test]
fn reserved_address_needs_no_block_and_costs_pods_none() {
    let directory = tempfile::tempdir().unwrap();
    let mut ipam = ipam(&directory, &["10.244.1.0/30"]);
    for (uid, vpc, address) in [("default", 0, "10.244.1.0"), ("tenant", 7, "169.254.192.1")] {
        let addresses = [address.parse().unwrap()];
        ipam.reserve(uid, Path::new("/run/netns/leg"), vpc, &addresses)
            .unwrap();
        assert_eq!(give(&mut ipam, uid), address);
    }
    assert_eq!(give(&mut ipam, "a"), "10.244.1.1");
    assert_eq!(give(&mut ipam, "b"), "10.244.1.2");
    let reopened = Ipam::open(directory.path()).unwrap();
    let lease = reopened.lease("tenant").unwrap();
    assert_eq!((lease.subnet.vpc, lease.alias), (7, 1));
}
