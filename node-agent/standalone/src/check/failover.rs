//! The rules of the `failover` section and of `node.shared_addresses`.

use std::{
    collections::{HashMap, HashSet},
    net::IpAddr,
};

use fairlead_plan::desired::single;
use serde_saphyr::{Location, Spanned};

use super::{Checker, is_host, is_translated};
use crate::file::{
    Invalid, Service,
    failover::{FlowSync, Route, Vip, VirtualRouter},
};

/// The kernel's limit on the name of an interface, and on a label.
const LABEL_BYTES_MAX: usize = 15;

/// The index of the router that moves each address.
type Owners = HashMap<IpAddr, usize>;

impl Checker<'_> {
    pub(super) fn check_failover(&self) -> Result<(), Invalid> {
        let (node, mut owners) = (&self.file.node, Owners::new());
        let Some(failover) = &self.file.failover else {
            return self.check_shared_addresses(&owners);
        };
        if node.value.hash_seed.is_none() && !self.file.services.is_empty() {
            let problem = "is required with failover: give all balancers the same output of \
                           `openssl rand -hex 16`";
            return Err(self.invalid("node.hash_seed".to_owned(), node.referenced, problem));
        }
        if failover.value.routers.is_empty() {
            let field = "failover.routers".to_owned();
            return Err(self.invalid(field, failover.referenced, "is empty"));
        }
        let mut keys = HashSet::new();
        for (index, router) in failover.value.routers.iter().enumerate() {
            let at = format!("failover.routers[{index}]");
            if let Some((field, location, problem)) = problem_of_router(router) {
                return Err(self.invalid(format!("{at}.{field}"), location, problem));
            }
            let is_v4 = router.is_v4();
            if !keys.insert((router.interface_on(&node.value), router.id.value, is_v4)) {
                let problem = "is that of another router with the same interface and family";
                return Err(self.invalid(format!("{at}.id"), router.id.referenced, problem));
            }
            self.check_peers(&at, &router.peers, |peer| {
                (peer.is_ipv4() != is_v4).then_some("is of another family than `vips`")
            })?;
            for (position, route) in router.routes.iter().enumerate() {
                if let Some(problem) = problem_of_route(&route.value) {
                    return Err(self.invalid(
                        format!("{at}.routes[{position}]"),
                        route.referenced,
                        problem,
                    ));
                }
            }
            for (list, addresses) in [("vips", &router.vips), ("unlisted", &router.unlisted)] {
                for (position, vip) in addresses.iter().enumerate() {
                    let address = vip.value.address.ip();
                    let problem = if owners.insert(address, index).is_some() {
                        Some("is given twice")
                    } else if list == "vips" && address.is_ipv4() != is_v4 {
                        Some("is of another family than the first; move it to `unlisted`")
                    } else {
                        self.problem_of_moved(&vip.value)
                    };
                    if let Some(problem) = problem {
                        let field = format!("{at}.{list}[{position}]");
                        return Err(self.invalid(field, vip.referenced, problem));
                    }
                }
            }
        }
        self.check_tracks(&failover.value)?;
        self.check_groups(&failover.value)?;
        if let Some(sync) = &failover.value.sync {
            self.check_sync(sync)?;
        }
        self.check_shared_addresses(&owners)
    }

    /// Why a router cannot move `vip`.
    fn problem_of_moved(&self, vip: &Vip) -> Option<&'static str> {
        let address = vip.address.ip();
        let fits =
            |label: &String| address.is_ipv4() && (1..=LABEL_BYTES_MAX).contains(&label.len());
        let is_announced =
            |service: &Service| service.announce.as_ref().is_some_and(|one| one.value);
        let is_shared = self.file.node.value.shared_addresses.contains(&address);
        if self.is_own(address) {
            Some("is the node's own, which cannot move")
        } else if self.services_at(address).any(is_announced) {
            Some("is announced by its router; remove `announce` from its services")
        } else if !is_host(address) || vip.address.prefix() == 0 {
            Some("is nobody's address")
        } else if is_shared && !vip.is_bare {
            Some("is in node.shared_addresses, so no interface gets it; write only the address")
        } else if vip.is_bare && !is_shared && self.services_at(address).next().is_none() {
            Some(
                "is neither a service's VIP nor in node.shared_addresses; to put it on an \
                 interface, add its prefix length",
            )
        } else if !vip.label.iter().all(fits) {
            Some("can have a label only if it is IPv4, and the label has 1 to 15 bytes")
        } else {
            None
        }
    }

    fn services_at(&self, address: IpAddr) -> impl Iterator<Item = &Service> {
        self.file.services.iter().filter(move |service| {
            let mut vips = service.vips.value.iter();
            vips.any(|vip| single(vip.value) == Some(address))
        })
    }

    fn check_sync(&self, sync: &Spanned<FlowSync>) -> Result<(), Invalid> {
        let (sync, location) = (&sync.value, sync.referenced);
        if sync.peers.is_empty() {
            return Err(self.invalid("failover.sync.peers".to_owned(), location, "is empty"));
        }
        if let Some(port) = &sync.port {
            self.check_port("failover.sync.port".to_owned(), port)?;
        }
        self.check_peers("failover.sync", &sync.peers, |peer| {
            matches!(peer, IpAddr::V6(peer) if peer.is_unicast_link_local())
                .then_some("is link-local; name a global address")
        })
    }

    fn check_peers(
        &self,
        at: &str,
        peers: &[Spanned<IpAddr>],
        further_problem: impl Fn(IpAddr) -> Option<&'static str>,
    ) -> Result<(), Invalid> {
        let mut seen = HashSet::new();
        for (index, peer) in peers.iter().enumerate() {
            let problem = if !is_host(peer.value) || self.is_own(peer.value) {
                Some("is not another machine's address")
            } else if !seen.insert(peer.value) {
                Some("is given twice")
            } else {
                further_problem(peer.value)
            };
            if let Some(problem) = problem {
                return Err(self.invalid(format!("{at}.peers[{index}]"), peer.referenced, problem));
            }
        }
        Ok(())
    }

    fn check_shared_addresses(&self, owners: &Owners) -> Result<(), Invalid> {
        let node = &self.file.node;
        let mut families = HashSet::new();
        for (index, &shared) in node.value.shared_addresses.iter().enumerate() {
            let wrong = |problem: &str| {
                let field = format!("node.shared_addresses[{index}]");
                Err(self.invalid(field, node.referenced, problem))
            };
            if !is_host(shared) || !self.has_family(shared) {
                return wrong("must be a host's address, of a family that this node has");
            }
            if !families.insert(shared.is_ipv4()) {
                return wrong("is the second of its family");
            }
            let Some(router) = owners.get(&shared) else {
                return wrong("is in no router; add it to `unlisted` in failover.routers");
            };
            for service in &self.file.services {
                let vips = service.vips.value.iter().map(|vip| vip.value);
                for vip in vips.filter(|vip| vip.is_ipv4() == shared.is_ipv4()) {
                    if vip.contains(shared) {
                        return wrong("is a VIP; choose an unused address");
                    }
                    // The servers' replies go to the router's master, so the requests must too.
                    let owner = single(vip).and_then(|vip| owners.get(&vip));
                    let uses_it = is_translated(service) && !service.keeps_client_address();
                    if uses_it && owner != Some(router) {
                        let name = &service.name.value;
                        return wrong(&format!(
                            "must be in the same router as {}, which \"{name}\" serves by nat",
                            vip.ip()
                        ));
                    }
                }
            }
        }
        Ok(())
    }
}

fn problem_of_route(route: &Route) -> Option<&'static str> {
    let fits = |address: IpAddr| is_host(address) && address.is_ipv4() == route.to.is_ipv4();
    if route.to.network() != route.to.ip() {
        Some("has host bits set in `to`")
    } else if !route.via.into_iter().chain(route.source).all(fits) {
        Some("needs hosts' addresses of the family of `to` in `via` and `source`")
    } else {
        None
    }
}

/// The first field of a router that is wrong by itself, with its location and its problem.
fn problem_of_router(router: &VirtualRouter) -> Option<(&'static str, Location, &'static str)> {
    let (start, is_version_2) = (router.id.referenced, router.is_version_2());
    if router.id.value == 0 {
        return Some(("id", start, "must be from 1 to 255"));
    }
    // In a cloud, a script often moves the address.
    let is_only_for_scripts = router.notify.is_some() && router.addresses().next().is_none();
    if !(1..=255).contains(&router.vips.len()) && !is_only_for_scripts {
        return Some((
            "vips",
            start,
            "needs 1 to 255 addresses; more go into `unlisted`",
        ));
    }
    if let Some(priority) = &router.priority
        && priority.value == 0
    {
        return Some(("priority", priority.referenced, "must be from 1 to 255"));
    }
    if let Some(version) = &router.version
        && version.value != 3
        && !(is_version_2 && router.is_v4())
    {
        return Some(("version", version.referenced, "must be 3, or 2 with IPv4"));
    }
    let (step, most, rule) = if is_version_2 {
        (
            1_000,
            255_000,
            "must be whole seconds up to 255s in version 2",
        )
    } else {
        (10, 40_950, "must be a multiple of 10ms up to 40950ms")
    };
    if let Some(interval) = &router.interval
        && (!interval.value.0.is_multiple_of(step) || interval.value.0 > most)
    {
        return Some(("interval", interval.referenced, rule));
    }
    if let Some(delay) = &router.preempt_delay
        && router.preempt == Some(false)
    {
        return Some(("preempt_delay", delay.referenced, "needs `preempt: true`"));
    }
    let password = router.password.as_ref()?;
    let problem = if !is_version_2 {
        "exists only in version 2; remove it, or set `version: 2`"
    } else if password.value.len() > 8 {
        "is longer than 8 bytes; keepalived uses only the first 8"
    } else {
        return None;
    };
    Some(("password", password.referenced, problem))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::{check::check, file::File};

    const FILE: &str = r#"
node: {address: 192.0.2.11, uplinks: [eth0], shared_addresses: [192.0.2.9], hash_seed: aa112233445566778899aabbccddeeff}
failover:
  routers:
  - {id: 51, vips: [192.0.2.1], unlisted: [192.0.2.9]}
  - {id: 52, vips: [192.0.2.2]}
  sync: {peers: [192.0.2.12], key: bb112233445566778899aabbccddeeff}
services:
- {name: a, vips: [192.0.2.1], ports: [80], forwarding: nat, backends: []}
- {name: b, vips: [192.0.2.2, "2001:db8::2"], ports: [80], backends: []}
"#;

    #[test]
    fn each_mistake_is_told_with_its_field() {
        let cases = [
            (
                "id: 52",
                "id: 52, version: 2, password: \"1111\", interval: 2s",
                "",
            ),
            ("id: 52", "id: 52, unlisted: [\"2001:db8::2\"]", ""),
            (
                ", hash_seed: aa112233445566778899aabbccddeeff",
                "",
                "node.hash_seed",
            ),
            ("id: 52", "id: 0", "failover.routers[1].id"),
            ("id: 52", "id: 51", "failover.routers[1].id"),
            (
                "id: 52",
                "id: 52, priority: 0",
                "failover.routers[1].priority",
            ),
            (
                "id: 52",
                "id: 52, version: 4",
                "failover.routers[1].version",
            ),
            (
                "id: 52",
                "id: 52, interval: 15ms",
                "failover.routers[1].interval",
            ),
            (
                "id: 52",
                "id: 52, version: 2, interval: 200ms",
                "failover.routers[1].interval",
            ),
            (
                "id: 52",
                "id: 52, password: secret",
                "failover.routers[1].password",
            ),
            (
                "id: 52",
                "id: 52, preempt: false, preempt_delay: 1s",
                "failover.routers[1].preempt_delay",
            ),
            (
                "id: 52",
                "id: 52, peers: [192.0.2.11]",
                "failover.routers[1].peers[0]",
            ),
            ("[192.0.2.2]}", "[]}", "failover.routers[1].vips"),
            (
                "[192.0.2.2]}",
                "[192.0.2.1]}",
                "failover.routers[1].vips[0]",
            ),
            (
                "[192.0.2.2]}",
                "[192.0.2.3]}",
                "failover.routers[1].vips[0]",
            ),
            (
                "[192.0.2.2]}",
                "[192.0.2.2, \"2001:db8::2\"]}",
                "failover.routers[1].vips[1]",
            ),
            (
                "name: b",
                "name: b, announce: true",
                "failover.routers[1].vips[0]",
            ),
            ("[192.0.2.12]", "[]", "failover.sync.peers"),
            (", unlisted: [192.0.2.9]", "", "node.shared_addresses[0]"),
            (
                "name: b",
                "name: b, forwarding: nat",
                "node.shared_addresses[0]",
            ),
        ];
        for (old, new, field) in cases {
            let path = Path::new("services.yaml");
            let file = File::parse(path, &FILE.replace(old, new)).unwrap();
            let told = check(path, &file).err().map(|wrong| wrong.field);
            assert_eq!(told.unwrap_or_default(), field, "{new}");
        }
    }

    #[test]
    fn mistakes_of_plain_routers_are_told_with_their_fields() {
        let cases = [
            ("vips: [192.0.2.1/24], priority: 255", "", ""),
            (
                "vips: [{address: 192.0.2.1, interface: eth1, label: 'eth1:1'}]",
                "",
                "",
            ),
            ("notify: {master: [move-address]}", "", ""),
            ("track: [eth1]", "", "routers[1].vips"),
            ("vips: [192.0.2.1]", "", "routers[1].vips[0]"),
            ("vips: [192.0.2.1/33]", "", "routers[1].vips[0]"),
            ("vips: [192.0.2.2/32]", "", "routers[1].vips[0]"),
            ("vips: [192.0.2.11/24]", "", "routers[1].vips[0]"),
            ("vips: [127.0.0.2/8]", "", "routers[1].vips[0]"),
            (
                "vips: [{address: '2001:db8::1/64', label: a}]",
                "",
                "routers[1].vips[0]",
            ),
            (
                "VIP, track: [eth1, 7, {process: a, fall: 2, weight: -9}]",
                "",
                "",
            ),
            (
                "VIP, track: [{weight: 1}]",
                "",
                "routers[1].track[0].script",
            ),
            (
                "VIP, track: [{process: a, script: [b]}]",
                "",
                "routers[1].track[0].script",
            ),
            (
                "VIP, track: [{script: [./b]}]",
                "",
                "routers[1].track[0].script",
            ),
            (
                "VIP, track: [{script: [b], fall: 0}]",
                "",
                "routers[1].track[0].fall",
            ),
            (
                "VIP, track: [{script: [b], weight: -255}]",
                "",
                "routers[1].track[0].weight",
            ),
            (
                "VIP, track: [{script: [b], interval: 2}]",
                "",
                "routers[1].track[0].interval",
            ),
            (
                "VIP, track: [{interface: a, rise: 2}]",
                "",
                "routers[1].track[0].rise",
            ),
            ("VIP, notify: {any: ['']}", "", "routers[1].notify.any"),
            ("VIP, routes: [{to: 0.0.0.0/0, via: 192.0.2.9}]", "", ""),
            (
                "VIP, routes: [{to: 10.0.0.1/8}]",
                "",
                "routers[1].routes[0]",
            ),
            (
                "VIP, routes: [{to: '::/0', via: 192.0.2.9}]",
                "",
                "routers[1].routes[0]",
            ),
            ("VIP, name: a", "", "routers[1].name"),
            ("VIP, name: b", "{name: g, routers: [a, b]}", ""),
            ("VIP", "{name: g, routers: [a, b]}", "groups[0].routers[1]"),
            (
                "VIP",
                "{name: g, routers: [a]}, {name: h, routers: [a]}",
                "groups[1].routers[0]",
            ),
        ];
        for (router, groups, field) in cases {
            let text = format!(
                "node: {{address: 192.0.2.11, uplinks: [eth0]}}\nfailover: {{groups: [{groups}], \
                 routers: [{{id: 1, name: a, vips: [192.0.2.2/24]}}, {{id: 2, {}}}]}}",
                router.replace("VIP", "vips: [192.0.2.1/24]")
            );
            let path = Path::new("services.yaml");
            let checked = File::parse(path, &text).and_then(|file| check(path, &file));
            let told = checked.err().map(|wrong| wrong.field).unwrap_or_default();
            assert_eq!(told.trim_start_matches("failover."), field, "{text}");
        }
    }
}
