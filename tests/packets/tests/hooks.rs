//! The programs at their hooks: attached, replaced, adopted. Each test runs in a process of its own
//! (nextest), in a network namespace that vanishes with it.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use fairlead_dataplane::Tc;
use fairlead_dataplane::loader::{Loaded, Location};
use fairlead_dataplane_common::{Config, Meta};
use packet_tests::node::{Node, ip};

fn link_names(location: &Location) -> Vec<String> {
    let mut names: Vec<_> = fs::read_dir(location.pins().join("links"))
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

/// What a program prints in the namespace.
fn shown(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn second_loader_adopts_maps_and_replaces_programs_in_their_links() {
    let Some(node) = Node::new() else { return };
    let mut first = Loaded::open(&node.location).expect("load and attach");
    let meta = Meta {
        generation: 7,
        ..Meta::default()
    };
    first.tables.meta.set(0, &meta, 0).unwrap();
    let config = Config {
        node_id: 3,
        ..Config::default()
    };
    first.tables.config.set(0, &config, 0).unwrap();
    let before = first.attachments().expect("what is attached");
    assert_eq!(before.len(), 3 + 8, "{before:?}");
    drop(first);

    let second = Loaded::open(&node.location).expect("adopt and replace");
    assert_eq!(second.tables.meta.get(&0, 0).unwrap(), meta);
    assert_eq!(second.tables.config.get(&0, 0).unwrap(), config);
    let after = second.attachments().expect("what is attached");
    assert!(before.keys().eq(after.keys()), "{before:?} {after:?}");
    let old: BTreeSet<u32> = before.values().map(|hook| hook.program).collect();
    for (hook, is) in &after {
        assert_eq!(is.link, before[hook].link, "{hook} was detached");
        assert!(!old.contains(&is.program), "{hook} has its old program");
    }
}

#[test]
fn filters_are_replaced_in_place_and_leave_others_filters_alone() {
    let Some(mut node) = Node::new() else { return };
    node.location.tc = Tc::Filters;
    let filters = |side: &str| shown("tc", &["filter", "show", "dev", "uplink", side]);
    drop(Loaded::open(&node.location).expect("load and attach"));
    assert!(filters("ingress").contains("tc_uplink_in direct-action"));
    assert!(filters("egress").contains("tc_uplink_out direct-action"));
    let program = || {
        filters("ingress")
            .split_once(" id ")
            .map(|(_, rest)| rest.to_owned())
    };
    let first = program().expect("tc names the program");
    let other = "filter add dev uplink ingress prio 5 protocol ip u32 match u32 0 0 classid 1:1";
    let added = Command::new("tc").args(other.split(' ')).status();
    assert!(added.expect("run tc").success(), "tc {other}");

    drop(Loaded::open(&node.location).expect("adopt and replace"));
    assert_eq!(filters("ingress").matches("direct-action").count(), 1);
    assert_ne!(
        program().expect("it is there still"),
        first,
        "the old program"
    );

    Loaded::remove(&node.location).expect("remove everything");
    assert!(!filters("ingress").contains("tc_uplink_in"));
    assert!(filters("ingress").contains("u32"), "another's filter stays");
    assert_eq!(filters("egress"), "");
}

#[test]
fn the_last_filter_takes_its_queueing_discipline_with_it() {
    let Some(mut node) = Node::new() else { return };
    node.location.tc = Tc::Filters;
    let loaded = Loaded::open(&node.location).expect("load and attach");
    let disciplines = || shown("tc", &["qdisc", "show", "dev", "uplink"]);
    assert!(disciplines().contains("clsact"), "{}", disciplines());
    drop(loaded);
    Loaded::remove(&node.location).expect("remove everything");
    assert!(!disciplines().contains("clsact"), "{}", disciplines());
}

#[test]
fn programs_stay_attached_without_a_loader_and_go_with_their_pins() {
    let Some(node) = Node::new() else { return };
    drop(Loaded::open(&node.location).expect("load and attach"));
    let link = || shown("ip", &["link", "show", "uplink"]);
    assert!(link().contains("prog/xdp"), "{}", link());
    Loaded::remove(&node.location).expect("remove everything");
    assert!(!node.location.bpffs.exists());
    // The kernel releases a link asynchronously after its last pin is removed.
    let detached =
        testbed::Deadline::seconds(10).until("no program", || !link().contains("prog/xdp"));
    assert!(detached.is_ok(), "still attached: {}", link());
}

#[test]
fn pod_link_is_made_once_and_forgotten_with_its_veth() {
    forgets_a_pod(Tc::Links, "");
}

#[test]
fn pod_filter_is_made_once_and_forgotten_with_its_veth() {
    forgets_a_pod(Tc::Filters, "filter-");
}

/// Runs the test for a pod whose programs are attached by `tc`, and whose pins' names begin with `prefix`.
fn forgets_a_pod(tc: Tc, prefix: &str) {
    let Some(mut node) = Node::new() else { return };
    node.location.tc = tc;
    let loaded = Loaded::open(&node.location).expect("load and attach");
    ip("link add pod type veth peer name inside");
    let ifindex = nix::net::if_::if_nametoindex("pod").unwrap();
    loaded.attach_pod_veth(ifindex).expect("attach");
    loaded.attach_pod_veth(ifindex).expect("attach again");
    let pin = format!("{prefix}pod-{ifindex}");
    assert!(link_names(&node.location).contains(&pin));

    ip("link del pod");
    drop(loaded);
    let loaded = Loaded::open(&node.location).expect("adopt");
    assert!(
        !link_names(&node.location).contains(&pin),
        "the dead link was removed"
    );
    loaded
        .detach_pod_veth(ifindex)
        .expect("detaching what has gone is no error");
}
