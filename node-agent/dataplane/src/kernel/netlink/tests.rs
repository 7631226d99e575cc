use futures::future::join_all;
use testbed::{NetNs, skip_without_root};

use super::*;

/// Enough veth pairs that a dump takes several reads.
const STAYING: usize = 40;
const GOING: usize = 20;

#[test]
fn links_are_listed_whole_by_many_while_others_go() {
    if skip_without_root() {
        return;
    }
    let netns = NetNs::unique("netlink").unwrap();
    for (name, count) in [("stays", STAYING), ("goes", GOING)] {
        for number in 0..count {
            let pair = format!("link add {name}{number} type veth peer name {name}-peer{number}");
            netns.ip(&pair).unwrap();
        }
    }
    let listed = netns.run(|| {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            let netlink = Netlink::open().unwrap();
            let lists = (0..8).map(|_| async {
                for _ in 0..20 {
                    let links = netlink.links().await.unwrap();
                    let staying = links.iter().filter(|link| link.name.starts_with("stays"));
                    assert_eq!(staying.count(), 2 * STAYING);
                    netlink.neighbours().await.unwrap();
                }
            });
            let goes = async {
                for number in 0..GOING {
                    let link = netlink.link(&format!("goes{number}")).await.unwrap();
                    netlink.delete_link(link.unwrap().index).await.unwrap();
                }
            };
            tokio::join!(join_all(lists), goes);
        });
    });
    listed.unwrap();
}

#[test]
fn only_the_ports_of_a_node_go_into_the_tunnel_and_never_around_it() {
    if skip_without_root() {
        return;
    }
    let netns = NetNs::unique("tunnel-routes").unwrap();
    for name in ["wire", "first", "second"] {
        let pair = format!("link add {name} up type veth peer name {name}-end");
        netns.ip(&pair).unwrap();
        netns.ip(&format!("link set {name}-end up")).unwrap();
    }
    netns.ip("address add 192.0.2.1/24 dev wire").unwrap();
    netns.ip("address add 203.0.113.1/32 dev second").unwrap();
    let lead = |device: Option<&'static str>| {
        let done = netns.run(|| {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            runtime.enable_all().build().unwrap().block_on(async {
                let (netlink, node) = (Netlink::open().unwrap(), [192, 0, 2, 2].into());
                let mut wanted = std::collections::BTreeSet::new();
                if let Some(name) = device {
                    let link = netlink.link(name).await.unwrap().unwrap();
                    wanted.extend([(node, None), (node, Some(link.index))]);
                }
                let (ports, held) = (28_000..=29_999, netlink.tunnel_routes().await.unwrap());
                let source = Some([192, 0, 2, 1].into());
                let set = netlink.set_tunnel_routes(&ports, source, &held, &wanted);
                set.await.unwrap();
                assert_eq!(netlink.tunnel_routes().await.unwrap(), wanted);
                assert!(!netlink.rules(true).await.others.contains(&1));
            });
        });
        done.unwrap();
    };
    let device = |packet: &str| {
        let route = netns.ip(&format!("route get {packet}")).ok()?;
        route.split_whitespace().nth(2).map(str::to_owned)
    };
    let replication = "192.0.2.2 ipproto tcp dport 28000";
    for name in ["first", "second"] {
        lead(Some(name));
        for (packet, expected) in [
            (replication, name),
            ("192.0.2.2 ipproto tcp sport 29999", name),
            ("192.0.2.2 ipproto tcp dport 6444", "wire"),
            ("192.0.2.2 ipproto udp dport 28000", "wire"),
            ("192.0.2.3 ipproto tcp dport 28000", "wire"),
        ] {
            assert_eq!(device(packet).as_deref(), Some(expected), "{packet}");
        }
    }
    let route = netns.ip(&format!("route get {replication}")).unwrap();
    assert!(route.contains("src 192.0.2.1"), "{route}");
    netns.ip("link delete second").unwrap();
    assert_eq!(device(replication), None);
    lead(None);
    assert_eq!(device(replication).as_deref(), Some("wire"));
    assert!(!netns.ip("rule").unwrap().contains("28000"));
}
