use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use fairlead_api::RevisionedBytes;
use fairlead_objects::{Object, ObjectName};
use ipnetwork::IpNetwork;
use k8s_openapi::api::core::v1::Service;
use serde::{Deserialize, Serialize};

use super::{
    demand::{
        Family, Shortfall, external_ips, families, ingress, is_balanced, is_lacking,
        is_load_balancer, is_told, prefers, requested,
    },
    sharing::Terms,
};

/// A Service that holds an address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Holder {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) uid: String,
    /// The terms on which it shares the address, if it does. If Services can no longer share, the one whose terms
    /// changed loses the address.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) terms: String,
}

/// Who holds an address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Allocation {
    #[serde(flatten)]
    pub(super) first: Holder,
    /// Who shares it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) others: Vec<Holder>,
}

impl Holder {
    fn of(service: &Service) -> Self {
        let ObjectName { namespace, name } = service.object_name();
        Self {
            namespace,
            name,
            uid: service.uid().to_owned(),
            terms: String::new(),
        }
    }

    fn service(&self) -> ObjectName {
        ObjectName::new(&self.namespace, &self.name)
    }
}

impl Allocation {
    /// An allocation to these Services. There must be at least one.
    fn of(services: &[&Service]) -> Self {
        let mut holders = services.iter().map(|service| {
            let terms = match services.len() {
                1 => String::new(),
                _ => Terms::of(service).text(),
            };
            Holder {
                terms,
                ..Holder::of(service)
            }
        });
        Self {
            first: holders.next().unwrap_or_default(),
            others: holders.collect(),
        }
    }

    fn holders(&self) -> impl Iterator<Item = &Holder> {
        [&self.first].into_iter().chain(&self.others)
    }

    pub(super) fn encode(&self) -> RevisionedBytes {
        let json = serde_json::to_string(self).expect("strings always serialise");
        RevisionedBytes {
            head: b"{\"resourceVersion\":\"".to_vec().into(),
            tail: format!("\",{}", &json[1..]).into_bytes().into(),
        }
    }
}

/// One step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Allocates the addresses in `taken`, and writes all the Service's addresses and its shortfall to its status.
    Assign {
        service: ObjectName,
        addresses: Vec<IpAddr>,
        taken: Vec<(IpAddr, Allocation)>,
        shortfall: Option<Shortfall>,
    },
    /// Tells the Service that it gets none, and why.
    Refuse {
        service: ObjectName,
        shortfall: Shortfall,
    },
    /// Takes the addresses off a Service that no longer wants any.
    Clear { service: ObjectName },
    /// Frees an address.
    Release { address: IpAddr },
    /// Updates the Services that share an address, or their terms.
    Hold {
        address: IpAddr,
        allocation: Allocation,
    },
}

/// The addresses that somebody has.
struct Taken<'a> {
    /// Addresses of other owners, which cannot be shared.
    reserved: &'a BTreeSet<IpAddr>,
    holders: BTreeMap<IpAddr, Vec<&'a Service>>,
    /// The Services that name an address in `externalIPs`.
    external: BTreeMap<IpAddr, Vec<&'a Service>>,
}

impl<'a> Taken<'a> {
    /// Why a Service cannot have an address; `None` if it can.
    fn obstacle(&self, address: IpAddr, service: &Service) -> Option<String> {
        if self.reserved.contains(&address) {
            return Some(format!("{address} is held by somebody else"));
        }
        let terms = Terms::of(service);
        let mut holders = self.holders.get(&address).into_iter().flatten();
        holders.find_map(|holder| {
            let why = terms.obstacle(&Terms::of(holder))?;
            let name = holder.object_name();
            Some(format!("{address} is held by service {name}: {why}"))
        })
    }

    /// A Service of another namespace that named the address in `externalIPs` while no Service held it.
    fn earlier_owner(&self, address: IpAddr, service: &Service) -> Option<ObjectName> {
        let mut owners = self.external.get(&address)?.iter();
        let owner = owners.find(|owner| owner.metadata.namespace != service.metadata.namespace)?;
        (!self.holders.contains_key(&address)).then(|| owner.object_name())
    }

    fn is_free(&self, address: IpAddr) -> bool {
        !self.reserved.contains(&address)
            && !self.holders.contains_key(&address)
            && !self.external.contains_key(&address)
    }

    /// An allocated address that the Service may share.
    fn shared(&self, service: &Service, is_wanted: impl Fn(IpAddr) -> bool) -> Option<IpAddr> {
        if !Terms::of(service).may_share() {
            return None;
        }
        let mut held = self.holders.keys().copied();
        held.find(|address| is_wanted(*address) && self.obstacle(*address, service).is_none())
    }

    /// Gives an address to one more Service, and returns the new allocation.
    fn give(&mut self, address: IpAddr, service: &'a Service) -> Allocation {
        let holders = self.holders.entry(address).or_default();
        holders.push(service);
        Allocation::of(holders)
    }
}

/// What to assign, refuse and release, looking at all Services at once. Nobody gets an address that is
/// `reserved`.
pub(super) fn plan(
    services: &[&Service],
    held: &BTreeMap<IpAddr, Allocation>,
    pools: &[IpNetwork],
    reserved: &BTreeSet<IpAddr>,
) -> Vec<Action> {
    let mut actions = Vec::new();
    let wanting: BTreeMap<ObjectName, &Service> = services
        .iter()
        .filter(|service| is_load_balancer(service) && !service.is_terminating())
        .map(|service| (service.object_name(), *service))
        .collect();
    let mut taken = Taken {
        reserved,
        holders: BTreeMap::new(),
        external: BTreeMap::new(),
    };
    for &service in services {
        for address in external_ips(service) {
            taken.external.entry(address).or_default().push(service);
        }
    }
    let mut has: BTreeMap<ObjectName, Vec<IpAddr>> = BTreeMap::new();
    for (&address, allocation) in held {
        let mut holders: Vec<(&Holder, &Service)> = allocation
            .holders()
            .filter_map(|holder| {
                let service = *wanting.get(&holder.service())?;
                let kept = has.get(&holder.service());
                let kept = kept.map(Vec::as_slice).unwrap_or_default();
                let may = service.uid() == holder.uid && may_hold(service, address, kept);
                may.then_some((holder, service))
            })
            .collect();
        // If Services can no longer share, those that changed lose the address.
        holders.sort_by_key(|(holder, service)| {
            !holder.terms.is_empty() && holder.terms != Terms::of(service).text()
        });
        let mut now = None;
        for (holder, service) in holders {
            if now.is_none() || taken.obstacle(address, service).is_none() {
                now = Some(taken.give(address, service));
                has.entry(holder.service()).or_default().push(address);
            }
        }
        match now {
            None => actions.push(Action::Release { address }),
            Some(now) if now != *allocation => actions.push(Action::Hold {
                address,
                allocation: now,
            }),
            Some(_) => {}
        }
    }
    for service in services {
        if !is_balanced(service) && !service.is_terminating() && !ingress(service).is_empty() {
            actions.push(Action::Clear {
                service: service.object_name(),
            });
        }
    }
    // Services that request a specific address go first. Otherwise an earlier Service might get it.
    let mut turns: Vec<&Service> = wanting.values().copied().collect();
    turns.sort_by_key(|service| {
        let created = service
            .metadata
            .creation_timestamp
            .as_ref()
            .map(|time| time.0);
        (requested(service).is_none(), created, service.object_name())
    });
    for service in turns {
        let kept = has.remove(&service.object_name()).unwrap_or_default();
        actions.extend(settle(service, &kept, &mut taken, pools));
    }
    actions
}

/// Whether a Service may keep `address` in addition to `kept`.
fn may_hold(service: &Service, address: IpAddr, kept: &[IpAddr]) -> bool {
    let is_wanted = families(service)
        .iter()
        .any(|family| family.has(address) && !kept.iter().any(|kept| family.has(*kept)));
    let asked = requested(service).and_then(|asked| asked.parse::<IpAddr>().ok());
    is_wanted && asked.is_none_or(|asked| asked == address || !is_same_family(asked, address))
}

fn is_same_family(one: IpAddr, other: IpAddr) -> bool {
    one.is_ipv4() == other.is_ipv4()
}

/// Gives a Service an address of each family that it wants and lacks in `kept`. A failure in one family does not
/// affect the others.
fn settle<'a>(
    service: &'a Service,
    kept: &[IpAddr],
    taken: &mut Taken<'a>,
    pools: &[IpNetwork],
) -> Option<Action> {
    let mut addresses = Vec::new();
    let mut new = Vec::new();
    let mut shortfall = None;
    for family in families(service) {
        let address = match kept.iter().find(|kept| family.has(**kept)) {
            Some(kept) => Ok(*kept),
            None => choose(service, family, taken, pools),
        };
        match address {
            Ok(address) => {
                if !kept.contains(&address) {
                    new.push((address, taken.give(address, service)));
                }
                addresses.push(address);
            }
            Err(why) => shortfall = shortfall.or(Some(why)),
        }
    }
    if prefers(service) && !addresses.is_empty() {
        shortfall = None;
    }
    let name = service.object_name();
    match shortfall {
        None if new.is_empty() && ingress(service) == addresses && !is_lacking(service) => None,
        Some(ref shortfall) if ingress(service) == addresses && is_told(service, shortfall) => None,
        Some(shortfall) if addresses.is_empty() => Some(Action::Refuse {
            service: name,
            shortfall,
        }),
        shortfall => Some(Action::Assign {
            service: name,
            addresses,
            taken: new,
            shortfall,
        }),
    }
}

fn choose(
    service: &Service,
    family: Family,
    taken: &Taken<'_>,
    pools: &[IpNetwork],
) -> Result<IpAddr, Shortfall> {
    let shortfall = |reason, message| Shortfall { reason, message };
    let wanted = families(service);
    if let Some(asked) = requested(service) {
        let Ok(address) = asked.parse::<IpAddr>() else {
            return Err(shortfall(
                "InvalidAddress",
                format!("{asked:?} is not an address"),
            ));
        };
        if !wanted.iter().any(|family| family.has(address)) {
            let message = format!("{address} is of none of the service's families");
            return Err(shortfall("InvalidAddress", message));
        }
        if family.has(address) {
            if !pools.iter().any(|pool| pool.contains(address)) {
                let message = format!("{address} is in no address pool");
                return Err(shortfall("AddressNotInPool", message));
            }
            if let Some(message) = taken.obstacle(address, service) {
                return Err(shortfall("AddressInUse", message));
            }
            if let Some(owner) = taken.earlier_owner(address, service) {
                let message = format!("{address} is an external IP of service {owner}");
                return Err(shortfall("AddressInUse", message));
            }
            return Ok(address);
        }
    }
    let of_family = || pools.iter().filter(|pool| family.has(pool.network()));
    let is_in_pool = |address| of_family().any(|pool| is_usable(pool, address));
    let free = || {
        of_family()
            .flat_map(|pool| pool.iter().filter(|address| is_usable(pool, *address)))
            .find(|address| taken.is_free(*address))
    };
    taken
        .shared(service, is_in_pool)
        .or_else(free)
        .ok_or_else(|| {
            let kind = match family {
                Family::V4 => "IPv4 ",
                Family::V6 => "IPv6 ",
                Family::Any => "",
            };
            let message = if of_family().next().is_none() {
                format!("no {kind}address pool is configured")
            } else {
                format!("no {kind}address is free in the pools")
            };
            shortfall("PoolExhausted", message)
        })
}

/// Excludes the network address and the broadcast address, which some routers treat specially. A Service may ask for
/// them, because a pool is often only a part of its subnet.
fn is_usable(pool: &IpNetwork, address: IpAddr) -> bool {
    let is_single = matches!(
        (pool, pool.prefix()),
        (IpNetwork::V4(_), 31..) | (IpNetwork::V6(_), 127..)
    );
    pool.contains(address)
        && (is_single
            || (address != pool.network() && (pool.is_ipv6() || address != pool.broadcast())))
}

#[cfg(test)]
mod tests;
