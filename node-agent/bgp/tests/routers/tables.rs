//! Routes in the kernel's tables.

use std::path::Path;

use fairlead_proto::bgp::{Settings, Table};
use testbed::skip_without_root;

use crate::network::{Node, PROGRAM, VIP, VIP_V6, prefix};

fn table(id: u32, prefixes: &[&str]) -> Settings {
    let prefixes = prefixes.iter().copied().map(prefix).collect();
    Settings {
        tables: vec![Table { id, prefixes }],
        ..Settings::default()
    }
}

/// The destinations of all blackholes, each with its table.
fn blackholes(node: &Node) -> Vec<String> {
    let listed = node
        .netns
        .ip("route show table all type blackhole")
        .unwrap();
    let mut routes = Vec::from_iter(listed.lines().map(|line| {
        let mut words = line.split_whitespace();
        let destination = words.nth(1).unwrap();
        let table = words.skip_while(|word| *word != "table").nth(1);
        format!("{destination} in {}", table.unwrap_or("main"))
    }));
    routes.sort();
    routes
}

#[test]
fn table_follows_the_settings_and_keeps_foreign_routes() {
    if skip_without_root() {
        return;
    }
    let mut node = Node::alone(2);
    node.netns
        .ip("route add blackhole 192.0.2.1 table 1000")
        .unwrap();
    let foreign = "192.0.2.1 in 1000";
    node.set(table(1_000, &[VIP, VIP_V6]));
    assert_eq!(
        blackholes(&node),
        [foreign, "2001:db8:1::1 in 1000", "203.0.113.1 in 1000"]
    );
    assert_eq!(node.status().unwrap().tables[0].prefixes.len(), 2);
    assert_eq!(node.process(), None);

    node.restart_agent(Path::new(PROGRAM));
    node.set(table(100, &[VIP]));
    assert_eq!(blackholes(&node), [foreign, "203.0.113.1 in 100"]);

    node.set(table(254, &[VIP]));
    assert_eq!(blackholes(&node), [foreign]);
    assert!(node.status().unwrap().tables[0].error.starts_with("id: "));

    node.set(table(100, &[VIP_V6]));
    node.clean_up();
    assert_eq!(blackholes(&node), [foreign]);
}
