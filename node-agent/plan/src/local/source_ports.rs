//! Chooses the source ports for masqueraded flows.
//!
//! The kernel gives the host's sockets ephemeral ports from `net.ipv4.ip_local_port_range`. If a
//! pod's connection used the same port towards the same destination, one connection would receive
//! the other's replies. Pods therefore use the ports outside that range, except for reserved ports
//! (`net.ipv4.ip_local_reserved_ports`), node ports, tunnel ports and the ports of the proxy.

use std::fmt;
use std::ops::RangeInclusive;

use fairlead_dataplane_common::maps::{
    NAT_PORT_MAX, NAT_PORT_MIN, SNAT_PORT_MAX, SNAT_PORT_MIN, SOURCE_PORT_MIN, USUAL_PORT_MIN,
};
use fairlead_dataplane_common::tenant_ports::BLOCK_PORTS;
use fairlead_dataplane_common::{PortPlan, protocol};
use fairlead_proto_proxy::LISTENER_PORTS;

/// Kubernetes' node port range. The programs treat packets to these ports as requests.
const NODE_PORTS: RangeInclusive<u16> = 30_000..=32_767;

/// The number of concurrent connections to one destination that a node's pods should be able to
/// open. Fewer ports cause a warning.
const ENOUGH: usize = 30_000;

/// The host's port settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalPorts {
    /// The ephemeral range, `ip_local_port_range`.
    own: RangeInclusive<u16>,
    /// The reserved ports, `ip_local_reserved_ports`.
    reserved: Vec<RangeInclusive<u16>>,
}

impl LocalPorts {
    /// Parses the text of both settings, such as `32768 60999` and `8080,9148-9150`.
    pub fn parse(own: &str, reserved: &str) -> Option<Self> {
        let mut own = own.split_whitespace().map(str::parse);
        let (Some(Ok(first)), Some(Ok(last)), None) = (own.next(), own.next(), own.next()) else {
            return None;
        };
        let range = |text: &str| {
            let (first, last) = text.split_once('-').unwrap_or((text, text));
            Some(first.parse().ok()?..=last.parse().ok()?)
        };
        let reserved = reserved.trim().split(',').filter(|text| !text.is_empty());
        Some(Self {
            own: first..=last,
            reserved: reserved.map(range).collect::<Option<_>>()?,
        })
    }

    fn leaves(&self, port: u16) -> bool {
        !self.own.contains(&port) && !self.reserved.iter().any(|range| range.contains(&port))
    }
}

/// The masquerade ports, in the order of `source_ports`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourcePorts {
    /// The host's range. Replies to these ports skip the masquerade lookup.
    host: RangeInclusive<u16>,
    usual: Vec<u16>,
    further: Vec<u16>,
}

impl SourcePorts {
    /// Selects the ports that the host does not use. If too few are left, it uses a fixed range
    /// even though the host may use it too: a rare collision is better than no connections.
    pub fn beside(host: &LocalPorts) -> Self {
        let [even, odd] = protocol::WIREGUARD_PORTS;
        let tunnels = [protocol::VXLAN_PORT, protocol::GUE_PORT, even, odd];
        let is_free = |port: &u16| {
            host.leaves(*port) && !NODE_PORTS.contains(port) && !tunnels.contains(port)
        };
        let usual: Vec<u16> = (USUAL_PORT_MIN..=u16::MAX).filter(is_free).collect();
        let below = || (LISTENER_PORTS.end() + 1..USUAL_PORT_MIN).filter(is_free);
        let is_translated = |port: &u16| (NAT_PORT_MIN..=NAT_PORT_MAX).contains(port);
        let mut further: Vec<u16> = below().filter(|port| !is_translated(port)).collect();
        further.extend(below().filter(is_translated));
        let last_resort = SNAT_PORT_MIN..=SNAT_PORT_MAX;
        if usual.len() + further.len() < last_resort.len() {
            return Self {
                host: SOURCE_PORT_MIN..=SNAT_PORT_MIN - 1,
                usual: last_resort.collect(),
                further: Vec::new(),
            };
        }
        Self {
            host: host.own.clone(),
            usual,
            further,
        }
    }

    /// The elements of `source_ports`.
    pub fn elements(&self) -> Vec<u32> {
        let all = self.usual.iter().chain(&self.further);
        all.copied().map(u32::from).collect()
    }

    /// The first ports of the blocks for tenants. They lie below nat's ports, and have no gaps. There are none if too
    /// few of nat's ports are free, because those take the flows that find no port in their block.
    pub fn blocks(&self) -> Vec<u16> {
        let count = self.further.partition_point(|port| *port < NAT_PORT_MIN);
        if self.further.len() - count < (SNAT_PORT_MIN..=SNAT_PORT_MAX).len() {
            return Vec::new();
        }
        let block = |port: &u16| u32::from(*port) / BLOCK_PORTS;
        let blocks = self.further[..count].chunk_by(|one, next| block(one) == block(next));
        let whole = blocks.filter(|ports| ports.len() == BLOCK_PORTS as usize);
        whole.map(|ports| ports[0]).collect()
    }

    /// Describes the ports to the programs. The host's range is intersected with that of `before`,
    /// so replies to flows that got their port under the previous plan are still translated.
    pub fn plan(&self, jiffies_per_second: u32, before: &PortPlan) -> PortPlan {
        let is_translated = |port: &&u16| (NAT_PORT_MIN..=NAT_PORT_MAX).contains(*port);
        let (mut first, mut last) = (*self.host.start(), *self.host.end());
        if before.usual + before.further != 0 {
            first = first.max(before.host_first);
            last = last.min(before.host_last);
        }
        if last < first {
            (first, last) = (0, 0);
        }
        PortPlan {
            usual: self.usual.len() as u32,
            further: self.further.len() as u32,
            translated: self.further.iter().filter(is_translated).count() as u32,
            jiffies_per_second,
            host_first: first,
            host_last: last,
        }
    }

    /// Logs the ports. If there are too few, it warns and names the settings to change.
    pub fn report(&self) {
        let count = self.usual.len() + self.further.len();
        if count >= ENOUGH {
            tracing::info!(ports = %self, "pods' connections to the outside leave from these ports");
            return;
        }
        tracing::warn!(
            ports = %self,
            "pods of this node can have only {count} connections at once to one address and port outside: \
             net.ipv4.ip_local_port_range and net.ipv4.ip_local_reserved_ports leave no more. With the kernel's \
             own range, 32768 60999, there are over 30000."
        );
    }
}

impl fmt::Display for SourcePorts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut ports = [&self.usual[..], &self.further].concat();
        ports.sort_unstable();
        let mut separator = "";
        for range in ports.chunk_by(|one, next| one + 1 == *next) {
            match range {
                [one] => write!(f, "{separator}{one}")?,
                [first, .., last] => write!(f, "{separator}{first}-{last}")?,
                [] => {}
            }
            separator = ", ";
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ports(own: &str, reserved: &str) -> SourcePorts {
        SourcePorts::beside(&LocalPorts::parse(own, reserved).unwrap())
    }

    #[test]
    fn pods_have_the_ports_that_the_host_leaves() {
        let cases = [
            (
                "the kernel's default",
                ("32768\t60999\n", "\n"),
                "2048-4788, 4790-6079, 6081-6446, 6449-29999, 61000-65535",
            ),
            (
                "some are reserved",
                ("32768 60999", "1024-8000,61000,62000-65535"),
                "8001-29999, 61001-61999",
            ),
            (
                "the host's are as IANA has them",
                ("49152 65535", "1024-29999"),
                "32768-49151",
            ),
            ("the host has nearly all", ("1024 65535", ""), "61000-65535"),
        ];
        for (case, (own, reserved), expected) in cases {
            assert_eq!(ports(own, reserved).to_string(), expected, "{case}");
        }
        assert!(ports("32768 60999", "").elements().len() >= ENOUGH);
    }

    #[test]
    fn blocks_have_only_ports_that_nobody_else_needs() {
        for (own, reserved, count, ends) in [
            ("32768 60999", "", 59, Some((2_048, 9_856))),
            ("32768 60999", "2100,9983", 57, Some((2_176, 9_728))),
            ("15000 60999", "", 59, Some((2_048, 9_856))),
            ("14000 60999", "", 0, None),
            ("4096 60999", "", 0, None),
            ("32768 60999", "1024-9999", 0, None),
            ("10000 65535", "", 0, None),
            ("1024 65535", "", 0, None),
        ] {
            let blocks = ports(own, reserved).blocks();
            let found = blocks.first().copied().zip(blocks.last().copied());
            assert_eq!((blocks.len(), found), (count, ends), "{own}, {reserved}");
        }
    }

    #[test]
    fn ports_of_translated_flows_are_the_last_ones() {
        let ports = ports("32768 60999", "12000");
        let (elements, plan) = (ports.elements(), ports.plan(250, &PortPlan::default()));
        assert_eq!(elements.len() as u32, plan.usual + plan.further);
        assert_eq!(elements[0], 61_000);
        assert_eq!(plan.translated, 19_999);
        let translated = &elements[elements.len() - plan.translated as usize..];
        assert_eq!(
            (translated[0], *translated.last().unwrap()),
            (10_000, 29_999)
        );
        assert_eq!((plan.host_first, plan.host_last), (32_768, 60_999));
    }

    #[test]
    fn replies_to_ports_given_before_a_change_are_still_looked_for() {
        let plan = |own: &str, before| ports(own, "").plan(250, before);
        let none = PortPlan::default();
        let first = plan("32768 60999", &none);
        let range = |plan: PortPlan| (plan.host_first, plan.host_last);
        assert_eq!(range(plan("20000 60999", &first)), (32_768, 60_999));
        let fewer = plan("50000 65000", &first);
        assert_eq!(range(fewer), (50_000, 60_999));
        assert_eq!(range(plan("1024 65535", &first)), (32_768, 60_999));
        assert_eq!(range(plan("10000 20000", &fewer)), (0, 0));
    }

    #[test]
    fn settings_that_are_no_ranges_are_refused() {
        for (own, reserved) in [
            ("", ""),
            ("1 2 3", ""),
            ("a b", ""),
            ("1 2", "x"),
            ("1 2", "1-"),
        ] {
            assert_eq!(
                LocalPorts::parse(own, reserved),
                None,
                "{own:?}, {reserved:?}"
            );
        }
    }
}
