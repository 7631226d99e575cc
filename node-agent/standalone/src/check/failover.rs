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
    failover::{FlowSync, VirtualRouter},
};

/// The index of the router that moves each address.
type Owners = HashMap<IpAddr, usize>;

impl Checker<'_> {
    pub(super) fn check_failover(&self) -> Result<(), Invalid> {
        let (node, mut owners) = (&self.file.node, Owners::new());
        let Some(failover) = &self.file.failover else {
            return self.check_shared_addresses(&owners);
        };
        if node.value.hash_seed.is_none() {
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
            if let Some((field, place, problem)) = problem_of_router(router) {
                return Err(self.invalid(format!("{at}.{field}"), place, problem));
            }
            let is_v4 = router.vips[0].value.is_ipv4();
            if !keys.insert((router.interface_on(&node.value), router.id.value, is_v4)) {
                let problem = "is that of another router with the same interface and family";
                return Err(self.invalid(format!("{at}.id"), router.id.referenced, problem));
            }
            self.check_peers(&at, &router.peers, |peer| {
                (peer.is_ipv4() != is_v4).then_some("is of another family than `vips`")
            })?;
            for (list, addresses) in [("vips", &router.vips), ("unlisted", &router.unlisted)] {
                for (position, address) in addresses.iter().enumerate() {
                    let problem = if owners.insert(address.value, index).is_some() {
                        Some("is given twice")
                    } else if list == "vips" && address.value.is_ipv4() != is_v4 {
                        Some("is of another family than the first; move it to `unlisted`")
                    } else {
                        self.problem_of_moved(address.value)
                    };
                    if let Some(problem) = problem {
                        let field = format!("{at}.{list}[{position}]");
                        return Err(self.invalid(field, address.referenced, problem));
                    }
                }
            }
        }
        if let Some(sync) = &failover.value.sync {
            self.check_sync(sync)?;
        }
        self.check_shared_addresses(&owners)
    }

    /// Why a router cannot move `address`.
    fn problem_of_moved(&self, address: IpAddr) -> Option<&'static str> {
        let is_announced =
            |service: &Service| service.announce.as_ref().is_some_and(|one| one.value);
        let is_shared = self.file.node.value.shared_addresses.contains(&address);
        if self.is_own(address) {
            Some("is the node's own, which cannot move")
        } else if self.services_at(address).any(is_announced) {
            Some("is announced by its router; remove `announce` from its services")
        } else if !is_shared && self.services_at(address).next().is_none() {
            Some("is neither a service's VIP nor in node.shared_addresses")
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
        let (sync, place) = (&sync.value, sync.referenced);
        if sync.peers.is_empty() {
            return Err(self.invalid("failover.sync.peers".to_owned(), place, "is empty"));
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
                    if is_translated(service) && owner != Some(router) {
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

/// The first field of a router that is wrong by itself, with its place and its problem.
fn problem_of_router(router: &VirtualRouter) -> Option<(&'static str, Location, &'static str)> {
    let (start, is_version_2) = (router.id.referenced, router.is_version_2());
    if router.id.value == 0 {
        return Some(("id", start, "must be from 1 to 255"));
    }
    if !(1..=255).contains(&router.vips.len()) {
        return Some((
            "vips",
            start,
            "needs 1 to 255 addresses; more go into `unlisted`",
        ));
    }
    if let Some(priority) = &router.priority
        && !(1..=254).contains(&priority.value)
    {
        return Some(("priority", priority.referenced, "must be from 1 to 254"));
    }
    if let Some(version) = &router.version
        && version.value != 3
        && !(is_version_2 && router.vips[0].value.is_ipv4())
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
                "id: 52, priority: 255",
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
}
