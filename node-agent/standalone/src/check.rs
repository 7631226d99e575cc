//! What a file must not say although its shape allows it. The first thing that is wrong is told,
//! with its line.

mod failover;
mod health;
mod quic;
mod thresholds;
mod track;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::Path,
};

use fairlead_api::VpcId;
use fairlead_api::balancing::Forwarding;
use fairlead_plan::desired::{DEFAULT_NETWORK, DEPTH_MAX, depth, range_text, single};
use ipnetwork::{IpNetwork, Ipv4Network, Ipv6Network};
use serde_saphyr::{Location, Spanned};

use crate::field::{Interval, Ports};
use crate::file::failover::VirtualRouter;
use crate::file::{File, Invalid, Node, Protocol, Service};

/// What no prefix may have addresses of: those that are nobody's, the machine's own ones, those that are
/// good on one segment only, groups, and IPv4 addresses that are written as IPv6 ones.
const RESERVED: [IpNetwork; 7] = [
    v4([0, 0, 0, 0], 8),
    v4([127, 0, 0, 0], 8),
    v4([169, 254, 0, 0], 16),
    v4([224, 0, 0, 0], 3),
    v6(0, 64),
    v6(0xfe80, 10),
    v6(0xff00, 8),
];

/// Checks what the file at `path` says.
///
/// # Errors
/// Something cannot be, or not together with something else.
pub(crate) fn check(path: &Path, file: &File) -> Result<(), Invalid> {
    Checker {
        path,
        file,
        names: HashSet::new(),
        vip_owners: HashMap::new(),
        prefixes: BTreeSet::new(),
    }
    .check()
}

struct Checker<'a> {
    path: &'a Path,
    file: &'a File,
    names: HashSet<&'a str>,
    /// The owners of each VIP's ports, by protocol. Port 0 stands for `all`.
    vip_owners: HashMap<(IpNetwork, Protocol), BTreeMap<Interval, &'a str>>,
    /// Those that are prefixes.
    prefixes: BTreeSet<(VpcId, IpNetwork)>,
}

impl<'a> Checker<'a> {
    fn check(mut self) -> Result<(), Invalid> {
        self.check_node(&self.file.node)?;
        if let Some(metrics) = &self.file.metrics
            && metrics.value.port() == 0
        {
            let problem = "needs a port from 1 to 65535";
            return Err(self.invalid("metrics".to_owned(), metrics.referenced, problem));
        }
        for (index, service) in self.file.services.iter().enumerate() {
            let at = format!("services[{index}]");
            self.check_names(&at, service)?;
            self.check_vips_and_ports(&at, service)?;
            if let Some(keeps) = &service.keep_client_address
                && keeps.value
                && service.forwarding != Forwarding::Nat
            {
                let field = format!("{at}.keep_client_address");
                let problem = "needs `forwarding: nat`; dr and tun always keep the address";
                return Err(self.invalid(field, keeps.referenced, problem));
            }
            self.check_backends(&at, service)?;
            for (index, range) in service.source_ranges.iter().enumerate() {
                let field = format!("{at}.source_ranges[{index}]");
                self.check_range(field, range)?;
            }
            if let Some(health) = &service.health {
                self.check_health(&format!("{at}.health"), service, health)?;
            }
            self.check_affinity(&at, service)?;
            self.check_quorum(&at, service)?;
            self.check_limits(&at, service)?;
            self.check_quic(&at, service)?;
        }
        self.check_failover()
    }

    fn check_node(&self, node: &Spanned<Node>) -> Result<(), Invalid> {
        let location = node.referenced;
        let at = |field: &str| format!("node.{field}");
        let node = &node.value;
        if node.name.is_empty() {
            return Err(self.invalid(at("name"), location, "is empty"));
        }
        if !is_host(node.address) {
            return Err(self.invalid(at("address"), location, "is nobody's address"));
        }
        if let Some(other) = node.other_address
            && (!is_host(other) || other.is_ipv4() == node.address.is_ipv4())
        {
            let problem = "is nobody's address, or of the same family as the first";
            return Err(self.invalid(at("other_address"), location, problem));
        }
        if node.uplinks.is_empty() {
            return Err(self.invalid(at("uplinks"), location, "names no interface"));
        }
        Ok(())
    }

    fn check_names(&mut self, at: &str, service: &'a Service) -> Result<(), Invalid> {
        let name = &service.name;
        let field = format!("{at}.name");
        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        if name.value.is_empty() || !name.value.chars().all(is_plain) {
            let problem = format!(
                "\"{}\" is not made of letters, digits, '-', '_' and '.'",
                name.value
            );
            return Err(self.invalid(field, name.referenced, &problem));
        }
        if !self.names.insert(&name.value) {
            let problem = format!("another service is called \"{}\" too", name.value);
            return Err(self.invalid(field, name.referenced, &problem));
        }
        Ok(())
    }

    fn check_vips_and_ports(&mut self, at: &str, service: &'a Service) -> Result<(), Invalid> {
        for (field, list) in [
            ("vips", service.vips.value.len()),
            ("ports", service.ports.value.len()),
        ] {
            if list == 0 {
                let location = service.name.referenced;
                return Err(self.invalid(format!("{at}.{field}"), location, "is empty"));
            }
        }
        for (index, ports) in service.ports.value.iter().enumerate() {
            let problem = match ports.value {
                Ports::Listed(Interval { first: 0, .. }) => {
                    "0 is no port; for every port, write `all`"
                }
                Ports::All if service.ports.value.len() > 1 => "`all` must be the only entry",
                Ports::Listed(_) | Ports::All => continue,
            };
            return Err(self.invalid(format!("{at}.ports[{index}]"), ports.referenced, problem));
        }
        if let Some(group) = &service.group_ports
            && !group.value
            && service.has_range()
        {
            let problem = "cannot be false with a range or `all`";
            return Err(self.invalid(format!("{at}.group_ports"), group.referenced, problem));
        }
        for (index, vip) in service.vips.value.iter().enumerate() {
            let field = format!("{at}.vips[{index}]");
            let problem = self.problem_of_vip(service, vip.value);
            if let Some(problem) = problem.or_else(|| self.claim(service, vip.value)) {
                return Err(self.invalid(field, vip.referenced, &problem));
            }
        }
        Ok(())
    }

    /// Why a service cannot have this VIP, whatever others have.
    fn problem_of_vip(&self, service: &Service, vip: IpNetwork) -> Option<String> {
        let (name, first) = (range_text(vip), vip.ip());
        let is_announced = service.announce.as_ref().is_some_and(|one| one.value);
        if vip.prefix() == 0 {
            return Some(format!("{name} is every address there is"));
        }
        if vip.network() != first {
            return Some(format!("{name} has host bits set"));
        }
        let Some(address) = single(vip) else {
            let meets = |range: &IpNetwork| range.contains(first) || vip.contains(range.ip());
            return match RESERVED.iter().find(|range| meets(range)) {
                Some(range) => Some(format!(
                    "{name} has addresses of {range}, which are nobody's"
                )),
                None if is_announced => Some(format!(
                    "{name} is a prefix: a router leads it here, nobody announces it"
                )),
                None => None,
            };
        };
        if !is_host(address) {
            return Some(format!("{name} is nobody's address"));
        }
        if service.has_range() && self.is_own(address) {
            return Some(format!(
                "{name} is the node's own, which takes only single ports"
            ));
        }
        (is_announced && self.is_own(address))
            .then(|| format!("{name} is the node's own: its kernel answers for it"))
    }

    /// Enters whose a VIP is; or says why it cannot be. One in another is fine: the smaller one answers
    /// at its ports, and the wider one at those that it leaves.
    fn claim(&mut self, service: &'a Service, vip: IpNetwork) -> Option<String> {
        let name = range_text(vip);
        let owners = self.vip_owners.entry((vip, service.protocol)).or_default();
        for ports in &service.ports.value {
            let wanted = match ports.value {
                Ports::Listed(interval) => interval,
                Ports::All => Interval::of(0),
            };
            // Claims are disjoint, so only the last one that starts early enough can overlap.
            let end = Interval {
                first: wanted.last,
                last: u16::MAX,
            };
            if let Some((held, other)) = owners.range(..=end).next_back()
                && held.last >= wanted.first
            {
                return Some(match held.first.max(wanted.first) {
                    0 => format!("{name} has `all` ports in \"{other}\" already"),
                    port => format!("{name} port {port} is \"{other}\"'s already"),
                });
            }
            owners.insert(wanted, &service.name.value);
        }
        if single(vip).is_none() && self.prefixes.insert((DEFAULT_NETWORK, vip)) {
            let depth = depth(&self.prefixes);
            if depth > DEPTH_MAX {
                return Some(format!(
                    "{name} makes {depth} prefixes, each in the one before; \
                     there can be {DEPTH_MAX}"
                ));
            }
        }
        None
    }

    fn check_backends(&self, at: &str, service: &Service) -> Result<(), Invalid> {
        let mut seen = HashSet::new();
        for (index, (address, port)) in service.servers().enumerate() {
            let at = if index < service.backends.len() {
                format!("{at}.backends[{index}]")
            } else {
                format!("{at}.sorry")
            };
            let (address, location) = (address.value, address.referenced);
            let wrong = |problem: &str| self.invalid(format!("{at}.address"), location, problem);
            if !is_host(address) {
                return Err(wrong(&format!("{address} is nobody's address")));
            }
            if self.is_own(address)
                && let Some(need) = self.need_of_own_server(service, port.is_some())
            {
                return Err(wrong(&format!("is this node itself, which needs {need}")));
            }
            let mut vips = service.vips.value.iter().map(|vip| vip.value);
            // The node's own address may be the VIP at one port, and a server at another.
            let is_free = |port: &Spanned<u16>| {
                service
                    .ports
                    .value
                    .iter()
                    .all(|own| own.value.single() != Some(port.value))
            };
            let is_beside =
                self.is_own(address) && !service.has_range() && port.is_some_and(is_free);
            if let Some(vip) = vips.find(|vip| vip.contains(address) && !is_beside) {
                return Err(wrong(&match single(vip) {
                    Some(_) => "is a VIP of the service itself".to_owned(),
                    None => format!("is in {vip}, a VIP of the service itself"),
                }));
            }
            if !seen.insert((address, port.map(|port| port.value))) {
                return Err(wrong("is given twice"));
            }
            let is_other_family =
                |vip: &Spanned<IpNetwork>| vip.value.is_ipv4() != address.is_ipv4();
            if is_translated(service)
                && let Some(vip) = service.vips.value.iter().find(|vip| is_other_family(vip))
            {
                let vip = range_text(vip.value);
                let problem = format!("nat cannot lead from {vip} to another family");
                return Err(wrong(&problem));
            }
            let needs_source = service.forwarding == Forwarding::Tun || is_translated(service);
            if needs_source && !self.has_family(address) {
                return Err(wrong(
                    "is of a family that this node has no address of, see node.other_address",
                ));
            }
            if let Some(port) = port {
                let field = format!("{at}.port");
                self.check_port(field.clone(), port)?;
                let is_translated =
                    matches!(service.forwarding, Forwarding::Nat | Forwarding::Auto);
                if is_other_port(service, port) && !is_translated {
                    let problem = "is not the service's, and only nat translates ports";
                    return Err(self.invalid(field, port.referenced, problem));
                }
            }
        }
        Ok(())
    }

    /// What the service lacks for this node to be one of its servers.
    fn need_of_own_server(&self, service: &Service, has_port: bool) -> Option<&'static str> {
        if service.forwarding == Forwarding::Nat {
            (service.is_grouped() && !has_port).then_some("a `port` if ports are grouped")
        } else if is_translated(service) {
            Some("`forwarding: nat` if a server has another port")
        } else {
            let need = "`forwarding: nat`, `announce: true`, or a virtual router for each VIP";
            (!self.has_one_holder(service)).then_some(need)
        }
    }

    /// Whether only one balancer at a time holds each of the service's VIPs. Otherwise two that are
    /// servers too could send a packet to each other for ever.
    fn has_one_holder(&self, service: &Service) -> bool {
        let is_moved = |vip: &Spanned<IpNetwork>| {
            let routers = self.file.failover.iter().flat_map(|one| &one.value.routers);
            let mut moved = routers.flat_map(VirtualRouter::addresses);
            moved.any(|one| Some(one.address.ip()) == single(vip.value))
        };
        service.announce.as_ref().is_some_and(|one| one.value)
            || service.vips.value.iter().all(is_moved)
    }

    /// Whether this node has an address of the family of `address`.
    fn has_family(&self, address: IpAddr) -> bool {
        let node = &self.file.node.value;
        node.other_address.is_some() || node.address.is_ipv4() == address.is_ipv4()
    }

    fn is_own(&self, address: IpAddr) -> bool {
        self.file.node.value.has(address)
    }

    fn check_range(&self, field: String, range: &Spanned<IpNetwork>) -> Result<(), Invalid> {
        if range.value.network() == range.value.ip() {
            return Ok(());
        }
        let problem = format!("{} has host bits set", range.value);
        Err(self.invalid(field, range.referenced, &problem))
    }

    fn check_port(&self, field: String, port: &Spanned<u16>) -> Result<(), Invalid> {
        if port.value == 0 {
            return Err(self.invalid(field, port.referenced, "0 is no port"));
        }
        Ok(())
    }

    fn invalid(&self, field: String, location: Location, problem: &str) -> Invalid {
        Invalid {
            path: self.path.to_owned(),
            line: location.line(),
            column: location.column(),
            field,
            problem: problem.to_owned(),
        }
    }
}

/// Whether a service, or one of its ports, leads to its servers by nat: it says so, or leaves it open
/// and has a server at another port than its own.
pub(crate) fn is_translated(service: &Service) -> bool {
    match service.forwarding {
        Forwarding::Nat => true,
        Forwarding::Auto => {
            let mut ports = service.servers().filter_map(|(_, port)| port);
            ports.any(|port| is_other_port(service, port))
        }
        Forwarding::Dr | Forwarding::Tun => false,
    }
}

/// Whether the service has another port than a server's `port`.
fn is_other_port(service: &Service, port: &Spanned<u16>) -> bool {
    let mut own = service.ports.value.iter();
    own.any(|ports| ports.value.single() != Some(port.value))
}

const fn v4(octets: [u8; 4], length: u8) -> IpNetwork {
    let [a, b, c, d] = octets;
    let range = Ipv4Network::new_checked(Ipv4Addr::new(a, b, c, d), length);
    IpNetwork::V4(range.expect("a length of at most 32"))
}

/// The prefix that begins with `first`, and zeroes behind it.
const fn v6(first: u16, length: u8) -> IpNetwork {
    let range = Ipv6Network::new_checked(Ipv6Addr::new(first, 0, 0, 0, 0, 0, 0, 0), length);
    IpNetwork::V6(range.expect("a length of at most 128"))
}

/// Whether an address can be a machine's.
fn is_host(address: IpAddr) -> bool {
    !(address.is_unspecified() || address.is_multicast() || address.is_loopback())
        && address.to_canonical() == address
}

#[cfg(test)]
mod tests;
