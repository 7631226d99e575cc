//! What `init` or `join` is asked to make of this machine, completed with what it finds there.

use std::net::IpAddr;

use ipnetwork::IpNetwork;

use crate::{
    Init, Join, Machine,
    checks::network::Range,
    commas,
    firewall::Needs,
    installed::Installed,
    network::{Family, Network},
};

const CLUSTER_CIDR: &str = "10.244.0.0/16";
const SERVICE_CIDR: &str = "10.96.0.0/16";

#[derive(Clone, Copy)]
pub(crate) enum Goal<'a> {
    Init(&'a Init),
    Join(&'a Join),
}

/// How the cluster knows this machine.
pub(crate) struct NodeIdentity {
    pub(crate) name: String,
    /// The first is also the member's. Empty if none was found.
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) uplinks: Vec<String>,
}

impl<'a> Goal<'a> {
    pub(crate) fn machine(self) -> &'a Machine {
        match self {
            Self::Init(init) => &init.machine,
            Self::Join(join) => &join.machine,
        }
    }

    /// Whether a member must still be made.
    pub(crate) fn lacks_member(self, installed: &Installed) -> bool {
        installed.member.is_none() && !matches!(self, Self::Join(Join { member: false, .. }))
    }

    pub(crate) fn tls_sans(self) -> &'a [String] {
        match self {
            Self::Init(init) => &init.tls_sans,
            Self::Join(join) => &join.tls_sans,
        }
    }

    /// The arguments of `fairlead-control` for the further names of a member's certificate.
    pub(crate) fn tls_san_arguments(self) -> Vec<String> {
        let external = self.machine().external_address.map(|ip| ip.to_string());
        let external = external.filter(|name| !self.tls_sans().contains(name));
        let names = self.tls_sans().iter().chain(&external);
        names.map(|name| format!("--tls-san={name}")).collect()
    }

    pub(crate) fn server(self) -> Option<IpAddr> {
        match self {
            Self::Init(_) => None,
            Self::Join(join) => Some(join.server.ip()),
        }
    }

    pub(crate) fn ranges(self, installed: &Installed) -> Vec<Range> {
        let of = |flag, networks: Vec<IpNetwork>| {
            Vec::from_iter(networks.into_iter().map(|network| Range { network, flag }))
        };
        match (self, &installed.member) {
            (_, Some(member)) => of(None, member.cluster.ranges()),
            (Self::Join(join), None) => of(None, join.ranges.clone()),
            (Self::Init(init), None) => (init.ranges().into_iter())
                .flat_map(|(flag, networks)| of(Some(flag), networks))
                .collect(),
        }
    }

    /// The families of the cluster's ranges, the primary one first.
    pub(crate) fn families(self, installed: &Installed) -> Vec<Family> {
        let ranges = self.ranges(installed).into_iter();
        distinct(ranges.map(|range| Family::of(range.network.ip())))
    }

    /// What this machine's firewall must admit.
    pub(crate) fn needs(self, installed: &Installed, identity: &NodeIdentity) -> Needs {
        // In each family, the pods' range comes before that of Services.
        let ranges = self.ranges(installed);
        let pod_ranges = self.families(installed).into_iter().filter_map(|family| {
            let mut networks = ranges.iter().map(|range| range.network);
            networks.find(|network| Family::of(network.ip()) == family)
        });
        Needs {
            is_member: installed.member.is_some() || self.lacks_member(installed),
            has_pool: installed.has_pool,
            pod_ranges: pod_ranges.collect(),
            uplinks: identity.uplinks.clone(),
        }
    }

    /// A flag comes first, then an earlier run's choice, then what the machine suggests.
    pub(crate) fn identity(
        self,
        installed: &Installed,
        network: &Network,
        host_name: &str,
    ) -> NodeIdentity {
        let (machine, node) = (self.machine(), installed.node.as_ref());
        let name = machine.name.as_deref().or(installed.name());
        let addresses = match node {
            _ if !machine.addresses.is_empty() => machine.addresses.clone(),
            Some(node) => node.addresses(),
            None => self.find_addresses(installed, network),
        };
        let uplinks = match node {
            _ if !machine.uplinks.is_empty() => machine.uplinks.clone(),
            Some(node) => node.uplinks.clone(),
            None => network.uplinks(&addresses),
        };
        NodeIdentity {
            name: name.map_or_else(|| host_name.to_lowercase(), str::to_owned),
            addresses,
            uplinks,
        }
    }

    /// One for each family. All nodes' first addresses must be of one family, so the server's comes first.
    fn find_addresses(self, installed: &Installed, network: &Network) -> Vec<IpAddr> {
        let of_member = installed.member.as_ref().map(|member| member.own.advertise);
        let first = of_member.or(self.server()).map(Family::of);
        let mut addresses = Vec::new();
        for family in distinct(first.into_iter().chain(self.families(installed))) {
            let link = match addresses.first() {
                Some(first) => network.address(*first).map(|own| own.link.as_str()),
                None => self.machine().uplinks.first().map(String::as_str),
            };
            let known = of_member.filter(|ip| Family::of(*ip) == family);
            match known.or_else(|| network.source(family, self.server(), link)) {
                Some(address) => addresses.push(address),
                None => break,
            }
        }
        addresses
    }
}

impl Init {
    /// The flags of the ranges, with their values or defaults.
    fn ranges(&self) -> [(&'static str, Vec<IpNetwork>); 2] {
        let or = |given: &[IpNetwork], default: &str| match given {
            [] => vec![default.parse().expect("the default is a range")],
            _ => given.to_vec(),
        };
        [
            ("--cluster-cidr", or(&self.cluster_cidr, CLUSTER_CIDR)),
            ("--service-cidr", or(&self.service_cidr, SERVICE_CIDR)),
        ]
    }

    /// The arguments of `fairlead-control` that make the cluster.
    pub(crate) fn arguments(&self, name: &str, address: IpAddr) -> Vec<String> {
        let mut arguments = vec![
            "init".to_owned(),
            format!("--name={name}"),
            format!("--advertise={address}"),
        ];
        let ranges = self.ranges();
        arguments.extend(ranges.map(|(flag, ranges)| format!("{flag}={}", commas(ranges))));
        arguments.extend(
            self.vip_pools
                .iter()
                .map(|pool| format!("--vip-pool={pool}")),
        );
        arguments.extend(Goal::Init(self).tls_san_arguments());
        arguments
    }
}

fn distinct(all: impl Iterator<Item = Family>) -> Vec<Family> {
    let mut families = Vec::new();
    for family in all {
        if !families.contains(&family) {
            families.push(family);
        }
    }
    families
}

#[cfg(test)]
pub(crate) mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::*;
    use crate::{Cli, Command};

    /// Calls `with` with the goal of a command line. `join` gets a token.
    pub(crate) fn of_line<T>(line: &str, with: impl FnOnce(Goal) -> T) -> T {
        let token = format!("--token=abcdef.{}.{}", "a".repeat(24), "0".repeat(64));
        let token = line.starts_with("join").then_some(token.as_str());
        let words = ["fairlead"].into_iter().chain(line.split(' ')).chain(token);
        match Cli::parse_from(words).command {
            Command::Init(init) => with(Goal::Init(&init)),
            Command::Join(join) => with(Goal::Join(&join)),
            Command::Disk(_)
            | Command::JoinCommand(_)
            | Command::Upgrade(_)
            | Command::Reset(_) => {
                panic!("{line} has no goal")
            }
        }
    }

    /// A machine `a` at 10.0.0.5 with the parts that `parts` names: `member`, `joined`, `node`, `store`.
    pub(crate) fn installed(parts: &str) -> Installed {
        let through = parts.contains("joined").then_some("https://10.0.0.4:6445");
        let member = json!({
            "cluster": {"id": "x", "cluster_cidr": "10.7.0.0/16", "service_cidr": "10.8.0.0/16", "vip_pools": []},
            "member": {"name": "a", "id": 1, "advertise": "10.0.0.5", "join_through": through},
        });
        let node = json!({"node_name": "a", "address": "10.0.0.5", "uplinks": ["eth1"], "control_endpoints": []});
        Installed {
            member: (parts.contains("member")).then(|| serde_json::from_value(member).unwrap()),
            node: (parts.contains("node")).then(|| serde_json::from_value(node).unwrap()),
            has_store: parts.contains("store"),
            ..Installed::default()
        }
    }

    #[test]
    fn member_has_its_external_address_in_its_certificate() {
        for line in [
            "init --tls-san api.example --external-address 203.0.113.7",
            "join --server 10.0.0.4 --member --tls-san api.example,203.0.113.7 --external-address 203.0.113.7",
        ] {
            let arguments = of_line(line, |goal| goal.tls_san_arguments());
            assert_eq!(
                arguments,
                ["--tls-san=api.example", "--tls-san=203.0.113.7"]
            );
        }
    }

    #[test]
    fn identity_comes_from_flags_earlier_runs_or_the_machine() {
        let network = Network::parse(
            "eth0 has 192.0.2.11/24; eth0 has 2001:db8::11/64; eth1 has 10.0.0.5/24; \
             eth0 to 0.0.0.0/0 via 192.0.2.1; eth0 to ::/0 via fe80::1",
        );
        for (line, parts, expected) in [
            ("init", "", "web-1 192.0.2.11 eth0"),
            ("init --name b --uplink eth1", "", "b 10.0.0.5 eth1"),
            ("init --address 10.0.0.5", "", "web-1 10.0.0.5 eth1,eth0"),
            ("init", "member", "a 10.0.0.5 eth1,eth0"),
            ("init", "member node", "a 10.0.0.5 eth1"),
            (
                "init --cluster-cidr fd00::/48,10.1.0.0/16",
                "",
                "web-1 2001:db8::11,192.0.2.11 eth0",
            ),
            ("join --server 10.0.0.4", "", "web-1 10.0.0.5 eth1,eth0"),
            (
                "join --server 192.0.2.12 --ranges fd00::/48,10.1.0.0/16",
                "",
                "web-1 192.0.2.11,2001:db8::11 eth0",
            ),
        ] {
            let identity = of_line(line, |goal| {
                goal.identity(&installed(parts), &network, "Web-1")
            });
            let (addresses, uplinks) = (commas(identity.addresses), commas(identity.uplinks));
            assert_eq!(
                format!("{} {addresses} {uplinks}", identity.name),
                expected,
                "{line}"
            );
        }
    }
}
