//! Knocks at real rules of nftables.

use std::net::{IpAddr, SocketAddr, TcpListener};

use super::*;
use crate::{HostFirewall, Knock};

#[test]
fn only_the_ports_that_the_firewall_closes_are_refused() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    let host = &fixture.host;
    let nft = |rules: &str| {
        let done = host.command("nft").unwrap().arg(rules).status();
        assert!(done.unwrap().success(), "{rules}");
    };
    fixture.open_with_example(async |_dataplane| {
        let uplink = &fixture.config.uplinks[0];
        host.ip(&format!("address add 2001:db8:7::1/64 dev {uplink} nodad"))
            .unwrap();
        let _listener = TcpListener::bind("198.18.0.101:1025").unwrap();
        let mut knocks = Vec::new();
        for ends in [
            ["198.18.0.77", "198.18.0.101"],
            ["2001:db8:7::2", "2001:db8:7::1"],
        ] {
            let [from, to] = ends.map(|address| address.parse::<IpAddr>().unwrap());
            for (port, is_tcp) in [(1025, true), (1026, true), (1025, false)] {
                let to = SocketAddr::new(to, port);
                knocks.push(Knock { from, to, is_tcp });
            }
        }
        let firewall = HostFirewall::open().unwrap();
        assert!(firewall.listening().unwrap().contains(&(true, 1025)));
        let refused = async || {
            let refused = firewall.refused(&knocks).await.unwrap();
            assert!(refused.iter().all(|(_, interface)| interface == uplink));
            Vec::from_iter(refused.iter().map(|(it, _)| (it.to.port(), it.is_tcp)))
        };
        assert!(refused().await.is_empty());
        let half_open = host.command("ss").unwrap().arg("-Htn").output().unwrap();
        assert!(half_open.stdout.is_empty(), "no listener sees a knock");

        nft("add table inet own; \
             add chain inet own input { type filter hook input priority 0; policy drop; }; \
             add rule inet own input ct state invalid drop; \
             add rule inet own input ct state new tcp dport 1025 accept");
        let closed = [(1026, true), (1025, false)].repeat(2);
        assert_eq!(refused().await, closed);
        nft("insert rule inet own input meta pkttype broadcast drop");
        assert_eq!(refused().await, closed);

        host.ip(&format!("link set {uplink} down")).unwrap();
        assert!(refused().await.is_empty(), "that is no firewall's fault");
    });
}
