//! The rules that the API and a standalone balancer's file share.

use std::net::{IpAddr, Ipv4Addr};

use super::{
    BGPAdvertisementSpec, BGPPeerSpec, Community, FLOATING_IPS, NAT_GATEWAYS, POD_RANGES, VIPS,
};
use crate::{field::path_of, network::is_default};

const COMMUNITIES_MAX: usize = 32;
const U32_MAX: i64 = u32::MAX as i64;
/// Stands in for an AS of 4 bytes in old messages (RFC 6793).
const AS_TRANS: i64 = 23_456;

/// A rule that a spec breaks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    /// The path within the spec, such as `bfd.multiplier`.
    pub field: String,
    /// What is wrong. It names no other field, because a file spells them differently.
    pub rule: String,
}

#[derive(Default)]
struct Rules(Vec<Broken>);

impl Rules {
    fn refuse_if(&mut self, is_broken: bool, field: String, rule: &str) {
        if is_broken {
            let rule = rule.to_owned();
            self.0.push(Broken { field, rule });
        }
    }

    fn between(&mut self, field: String, given: Option<impl Into<i64>>, min: i64, max: i64) {
        let is_outside = given.is_some_and(|given| !(min..=max).contains(&given.into()));
        let rule = format!("must be between {min} and {max}");
        self.refuse_if(is_outside, field, &rule);
    }

    fn host(&mut self, field: String, text: &str) -> Option<IpAddr> {
        let is_host =
            |it: &IpAddr| !it.is_unspecified() && !it.is_multicast() && it.to_canonical() == *it;
        let address = text.parse().ok().filter(is_host);
        let is_wrong = !text.is_empty() && address.is_none();
        self.refuse_if(is_wrong, field, "must be the IP address of one host");
        address
    }
}

/// The paths of those of these fields that are set.
macro_rules! set_fields {
    ($spec:ident: $($field:ident),+) => {
        [$((!is_default(&$spec.$field)).then(|| path_of!(Self.$field))),+].into_iter().flatten()
    };
}

impl BGPPeerSpec {
    /// Checks all but the selector and the password's Secret.
    pub fn broken_rules(&self) -> Vec<Broken> {
        let mut rules = Rules::default();
        match self.kernel_table {
            Some(table) => self.check_table(table, &mut rules),
            None => {
                self.check_router(&mut rules);
                self.check_session(&mut rules);
            }
        }
        rules.0
    }

    fn check_table(&self, table: i64, rules: &mut Rules) {
        rules.between(path_of!(Self.kernel_table), Some(table), 1, U32_MAX);
        let rule = "is one of the kernel's own tables (253 to 255): choose another";
        let is_reserved = (253..=255).contains(&table);
        rules.refuse_if(is_reserved, path_of!(Self.kernel_table), rule);
        let session = set_fields!(self: address, interface, default_gateway, port, local_asn, peer_asn,
            source_address, router_id, password, hold_time_seconds, graceful_restart_seconds, multihop,
            ttl_security, bfd);
        for field in session {
            rules.refuse_if(true, field, "a kernel table has no session: leave it out");
        }
    }

    fn check_router(&self, rules: &mut Rules) {
        let address = rules.host(path_of!(Self.address), &self.address);
        let is_link_local = matches!(address, Some(IpAddr::V6(it)) if it.is_unicast_link_local());
        let (interface, gateway) = (self.interface.as_str(), self.default_gateway.as_str());
        match [self.address.as_str(), interface, gateway].map(|it| !it.is_empty()) {
            [false, false, false] => {
                let rule = "name the router by an address, an interface or the default gateway, or name a kernel table";
                rules.refuse_if(true, path_of!(Self.address), rule);
            }
            [true, _, true] | [_, true, true] => {
                let rule = "name the router in only one way";
                rules.refuse_if(true, path_of!(Self.default_gateway), rule);
            }
            [true, has_interface, false] => {
                let rule = "is needed with a link-local address, and allowed with no other";
                let differs = has_interface != is_link_local;
                rules.refuse_if(differs, path_of!(Self.interface), rule);
            }
            [false, true, false] | [false, false, true] => {}
        }
        let is_plain = |byte: u8| byte.is_ascii_graphic() && byte != b'/';
        let is_name = interface.len() < 16 && interface.bytes().all(is_plain);
        let rule = "must be the name of an interface";
        rules.refuse_if(!is_name, path_of!(Self.interface), rule);
        let is_family = matches!(gateway, "" | "IPv4" | "IPv6");
        let rule = "must be IPv4 or IPv6";
        rules.refuse_if(!is_family, path_of!(Self.default_gateway), rule);
        let is_neighbour = !interface.is_empty() || !gateway.is_empty();
        let rule = "needs a router that is named by a routed address";
        rules.refuse_if(self.multihop && is_neighbour, path_of!(Self.multihop), rule);
        let is_ipv4 = address.map_or(gateway == "IPv4", |it| it.is_ipv4());
        let source = rules.host(path_of!(Self.source_address), &self.source_address);
        let differs = source.is_some_and(|it| it.is_ipv4() != is_ipv4);
        let rule = "must be of the router's family";
        rules.refuse_if(differs, path_of!(Self.source_address), rule);
    }

    fn check_session(&self, rules: &mut Rules) {
        let rule = "is required: give the AS of this side";
        rules.refuse_if(self.local_asn.is_none(), path_of!(Self.local_asn), rule);
        for (field, number) in [
            (path_of!(Self.local_asn), self.local_asn),
            (path_of!(Self.peer_asn), self.peer_asn),
        ] {
            rules.between(field.clone(), number, 1, U32_MAX - 1);
            rules.refuse_if(number == Some(AS_TRANS), field, "is reserved (RFC 6793)");
        }
        let id = self.router_id.parse::<Ipv4Addr>();
        let is_id = self.router_id.is_empty() || id.is_ok_and(|it| !it.is_unspecified());
        let rule = "must be written as an IPv4 address, and not be 0.0.0.0";
        rules.refuse_if(!is_id, path_of!(Self.router_id), rule);
        rules.between(path_of!(Self.port), self.port, 1, 65_535);
        let field = path_of!(Self.hold_time_seconds);
        rules.between(field, self.hold_time_seconds, 3, 65_535);
        let restart = self.graceful_restart_seconds;
        rules.between(path_of!(Self.graceful_restart_seconds), restart, 0, 4095);
        let bfd = self.bfd.unwrap_or_default();
        let field = path_of!(Self.bfd.interval_milliseconds);
        rules.between(field, bfd.interval_milliseconds, 10, 60_000);
        rules.between(path_of!(Self.bfd.multiplier), bfd.multiplier, 1, 255);
    }
}

impl BGPAdvertisementSpec {
    /// Checks all but the selectors and the names of other objects.
    pub fn broken_rules(&self) -> Vec<Broken> {
        let mut rules = Rules::default();
        let kinds = [VIPS, POD_RANGES, NAT_GATEWAYS, FLOATING_IPS];
        let is_known = self.announce.iter().all(|it| kinds.contains(&it.as_str()));
        let rule = format!("may list {}", kinds.join(", "));
        rules.refuse_if(!is_known, path_of!(Self.announce), &rule);
        let of_vips = set_fields!(self: service_selector, namespace_selector, pools, pool_selector, aggregation);
        for field in of_vips {
            let rule = "applies only to VIPs, which this advertisement does not announce";
            rules.refuse_if(!self.announces(VIPS), field, rule);
        }
        let aggregation = self.aggregation.unwrap_or_default();
        rules.between(path_of!(Self.aggregation.ipv4), aggregation.ipv4, 8, 32);
        rules.between(path_of!(Self.aggregation.ipv6), aggregation.ipv6, 16, 128);
        let rule = format!("may have at most {COMMUNITIES_MAX} items");
        let is_long = self.communities.len() > COMMUNITIES_MAX;
        rules.refuse_if(is_long, path_of!(Self.communities), &rule);
        for text in self.communities.iter().take(COMMUNITIES_MAX) {
            if let Err(rule) = text.parse::<Community>() {
                let rule = format!("{text:?} {rule}");
                rules.refuse_if(true, path_of!(Self.communities), &rule);
            }
        }
        let field = path_of!(Self.local_preference);
        rules.between(field, self.local_preference, 0, U32_MAX);
        rules.between(path_of!(Self.med), self.med, 0, U32_MAX);
        rules.0
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn fields(broken: &[Broken]) -> String {
        Vec::from_iter(broken.iter().map(|it| it.field.as_str())).join(" ")
    }

    #[test]
    fn peer_names_one_router_and_no_setting_without_effect() {
        #[rustfmt::skip]
        let cases = [
            (json!({"address": "192.0.2.1", "peerASN": 4_200_000_000_u32, "bfd": {}}), ""),
            (json!({"interface": "eth0"}), ""),
            (json!({"interface": "eth0", "address": "fe80::1"}), ""),
            (json!({"defaultGateway": "IPv4", "sourceAddress": "192.0.2.9"}), ""),
            (json!({"kernelTable": 100, "localASN": null}), ""),
            (json!({}), "address"),
            (json!({"address": "224.0.0.5"}), "address"),
            (json!({"address": "fe80::1"}), "interface"),
            (json!({"address": "192.0.2.1", "interface": "eth0"}), "interface"),
            (json!({"address": "192.0.2.1", "defaultGateway": "IPv4"}), "defaultGateway"),
            (json!({"defaultGateway": "yes", "multihop": true}), "defaultGateway multihop"),
            (json!({"address": "192.0.2.1", "sourceAddress": "2001:db8::1"}), "sourceAddress"),
            (json!({"address": "192.0.2.1", "localASN": null, "peerASN": 23_456}), "localASN peerASN"),
            (json!({"address": "192.0.2.1", "routerID": "0.0.0.0", "holdTimeSeconds": 2}), "routerID holdTimeSeconds"),
            (json!({"address": "192.0.2.1", "bfd": {"multiplier": 0}}), "bfd.multiplier"),
            (json!({"kernelTable": 254, "bfd": {}}), "kernelTable localASN bfd"),
        ];
        for (mut spec, expected) in cases {
            let members = spec.as_object_mut().unwrap();
            members.entry("localASN").or_insert(json!(64_512));
            let peer: BGPPeerSpec = from_value(spec.clone()).unwrap();
            assert_eq!(fields(&peer.broken_rules()), expected, "{spec}");
        }
    }

    #[test]
    fn advertisement_has_no_setting_without_effect() {
        #[rustfmt::skip]
        let cases = [
            (json!({}), ""),
            (json!({"announce": ["VIPs", "PodRanges"], "pools": ["a"], "communities": ["1:2"]}), ""),
            (json!({"announce": ["Pods"]}), "announce"),
            (json!({"announce": ["PodRanges"], "pools": ["a"], "aggregation": {}}), "pools aggregation"),
            (json!({"aggregation": {"ipv4": 0}, "communities": ["1"], "med": -1}), "aggregation.ipv4 communities med"),
        ];
        for (spec, expected) in cases {
            let advertisement: BGPAdvertisementSpec = from_value(spec.clone()).unwrap();
            assert_eq!(fields(&advertisement.broken_rules()), expected, "{spec}");
        }
    }
}
