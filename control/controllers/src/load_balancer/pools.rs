//! The sources of addresses: the AddressPools, and the ranges of `--vip-pool`.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter::successors,
    net::IpAddr,
    ops::RangeInclusive,
};

use fairlead_api::{
    address_pool::{AddressPool, overlap, range_of},
    tenancy::{self, TENANT},
};
use fairlead_objects::Object;
use ipnetwork::IpNetwork;
use k8s_openapi::{api::core::v1::Service, apimachinery::pkg::apis::meta::v1::ObjectMeta};

use super::demand::{AddressRequest, Family, Shortfall};

type Range = RangeInclusive<IpAddr>;

/// One source of addresses.
pub(super) struct Pool<'a> {
    /// `None` for a range of `--vip-pool`.
    pub(super) object: Option<&'a AddressPool>,
    /// Its addresses, without those of the pools before it.
    pub(super) ranges: Vec<Range>,
    /// The addresses that a Service gets only if it asks for them.
    spared: Vec<IpAddr>,
}

/// All pools, in the order in which they are used. No address is in two of them.
pub(super) struct Pools<'a> {
    pub(super) all: Vec<Pool<'a>>,
    configured: &'a [IpNetwork],
    namespaces: BTreeMap<&'a str, &'a ObjectMeta>,
    /// The nodes' addresses. A node may join with an address of a pool.
    pub(super) of_nodes: BTreeSet<IpAddr>,
}

impl<'a> Pools<'a> {
    /// An AddressPool takes its addresses from `configured` ranges, and from pools that are being deleted.
    pub(super) fn new(
        mut objects: Vec<&'a AddressPool>,
        configured: &'a [IpNetwork],
        namespaces: impl IntoIterator<Item = &'a ObjectMeta>,
        of_nodes: BTreeSet<IpAddr>,
    ) -> Self {
        objects.sort_by_cached_key(|pool| {
            let priority = pool.spec.priority.map_or(i64::MAX, i64::from);
            let is_open = !pool.spec.is_limited();
            (pool.is_terminating(), priority, is_open, pool.object_name())
        });
        let objects = objects.into_iter().map(|object| Pool {
            object: Some(object),
            ranges: object.spec.ranges().collect(),
            spared: Vec::new(),
        });
        let flags = configured.iter().map(|network| Pool {
            object: None,
            ranges: vec![range_of(*network)],
            spared: ends(*network),
        });
        let mut all: Vec<Pool<'a>> = Vec::new();
        for mut pool in objects.chain(flags) {
            for hole in all.iter().flat_map(|earlier| &earlier.ranges) {
                if pool.ranges.iter().any(|range| overlap(range, hole)) {
                    let parts = pool.ranges.iter().flat_map(|range| without(range, hole));
                    pool.ranges = parts.collect();
                }
            }
            all.push(pool);
        }
        let named = |it: &'a ObjectMeta| Some((it.name.as_deref()?, it));
        Self {
            all,
            configured,
            namespaces: namespaces.into_iter().filter_map(named).collect(),
            of_nodes,
        }
    }

    /// The namespaces of tenants.
    pub(super) fn tenants(&self) -> BTreeSet<&str> {
        let tenants = self.namespaces.iter().filter(|(_, metadata)| {
            let label = metadata.labels.as_ref().and_then(|all| all.get(TENANT));
            tenancy::is_tenant(label.map(String::as_str))
        });
        tenants.map(|(name, _)| *name).collect()
    }

    /// Whether the AddressPool of this name lists an address.
    pub(super) fn is_listed(&self, name: &str, address: IpAddr) -> bool {
        let object = self.named(name).and_then(|pool| pool.object);
        object.is_some_and(|it| it.spec.ranges().any(|range| range.contains(&address)))
    }

    /// Whether a request names an AddressPool that exists, or one of its addresses.
    pub(super) fn governs(&self, request: &AddressRequest<'_>) -> bool {
        let objects = self.all.iter().filter_map(|pool| pool.object);
        let mut ranges = objects.flat_map(|it| it.spec.ranges());
        request.pool.is_some_and(|name| self.named(name).is_some())
            || ranges.any(|range| request.addresses.iter().any(|it| range.contains(it)))
    }

    /// Whether an address is in a range of `--vip-pool`.
    pub(super) fn is_configured(&self, address: IpAddr) -> bool {
        self.configured.iter().any(|it| it.contains(address))
    }

    /// The pools from which a Service gets an address that it does not name.
    pub(super) fn open_to(
        &self,
        service: &Service,
        named: Option<&str>,
    ) -> Result<Vec<&Pool<'a>>, Shortfall> {
        let Some(name) = named else {
            let is_open = |pool: &&Pool<'a>| {
                let is_automatic = |it: &AddressPool| it.spec.auto_assign != Some(false);
                pool.object.is_none_or(is_automatic) && self.admit(pool, service).is_ok()
            };
            return Ok(self.all.iter().filter(is_open).collect());
        };
        let pool = self.named(name).ok_or_else(|| {
            let message = format!("there is no AddressPool {name}: create it, or name another");
            Shortfall::new("PoolMissing", message)
        })?;
        self.admit(pool, service)?;
        Ok(vec![pool])
    }

    /// Checks that the pools let a Service have the address that it asks for.
    pub(super) fn permit(
        &self,
        service: &Service,
        named: Option<&str>,
        address: IpAddr,
    ) -> Result<(), Shortfall> {
        let namespace = service.metadata.namespace.as_deref().unwrap_or_default();
        if self.of_nodes.contains(&address) && self.tenants().contains(namespace) {
            let message = format!("{address} is a node's, which no tenant gets: ask for another");
            return Err(Shortfall::new("AddressInUse", message));
        }
        let (pools, location) = match named {
            Some(name) => (
                self.open_to(service, named)?,
                format!("not in AddressPool {name}"),
            ),
            None => (self.all.iter().collect(), "in no address pool".to_owned()),
        };
        let pool = pools.into_iter().find(|pool| pool.has(address));
        let outside = || Shortfall::new("AddressNotInPool", format!("{address} is {location}"));
        self.admit(pool.ok_or_else(outside)?, service)
    }

    /// Whether a Service may get an address of `pool` without asking for it.
    pub(super) fn offers(&self, pool: &Pool<'_>, address: IpAddr) -> bool {
        pool.has(address) && !pool.spared.contains(&address) && !self.of_nodes.contains(&address)
    }

    fn named(&self, name: &str) -> Option<&Pool<'a>> {
        let has_name = |it: &AddressPool| it.metadata.name.as_deref() == Some(name);
        self.all.iter().find(|it| it.object.is_some_and(has_name))
    }

    fn admit(&self, pool: &Pool<'_>, service: &Service) -> Result<(), Shortfall> {
        let Some(object) = pool.object else {
            return Ok(());
        };
        let namespace = service.metadata.namespace.as_deref().unwrap_or_default();
        let labels = self.namespaces.get(namespace);
        let labels = labels.and_then(|it| it.labels.as_ref());
        let (reason, why) = if object.is_terminating() {
            ("PoolTerminating", "is being deleted: use another")
        } else if !object.spec.admits_namespace(namespace, labels) {
            (
                "PoolNotAllowed",
                "is not for this namespace: see its spec.namespaces and spec.namespaceSelector",
            )
        } else if !object.spec.admits_service(service.metadata.labels.as_ref()) {
            (
                "PoolNotAllowed",
                "is for Services with other labels: see its spec.serviceSelector",
            )
        } else {
            return Ok(());
        };
        let name = object.object_name().name;
        Err(Shortfall::new(reason, format!("AddressPool {name} {why}")))
    }
}

impl Pool<'_> {
    /// Whether any Service could get this address from it.
    pub(super) fn has(&self, address: IpAddr) -> bool {
        let is_buggy = matches!(address, IpAddr::V4(it) if matches!(it.octets()[3], 0 | 255));
        self.ranges.iter().any(|range| range.contains(&address))
            && !(is_buggy && self.avoids_buggy_ips())
    }

    /// The addresses of its ranges of one family, in order.
    pub(super) fn addresses(&self, family: Family) -> impl Iterator<Item = IpAddr> {
        let ranges = self.ranges.iter();
        let ranges = ranges.filter(move |range| family.has(*range.start()));
        ranges.flat_map(|range| {
            let next = move |it: &IpAddr| (it < range.end()).then(|| moved(*it, 1));
            successors(Some(*range.start()), next)
        })
    }

    /// The number of addresses that it [has](Self::has). It saturates.
    pub(super) fn size(&self) -> u128 {
        let sizes = self.ranges.iter().map(|range| {
            let (first, last) = (bits(*range.start()), bits(*range.end()));
            let all = (last - first).saturating_add(1);
            if range.start().is_ipv6() || !self.avoids_buggy_ips() {
                return all;
            }
            let buggy_below = |end: u128| end.div_ceil(256) + end / 256;
            all - (buggy_below(last + 1) - buggy_below(first))
        });
        sizes.fold(0, u128::saturating_add)
    }

    fn avoids_buggy_ips(&self) -> bool {
        self.object.is_some_and(|it| it.spec.avoid_buggy_ips)
    }
}

/// The network address and the broadcast address, which some routers treat specially. A Service may ask for them,
/// because a pool is often only a part of its subnet.
fn ends(network: IpNetwork) -> Vec<IpAddr> {
    match (network, network.prefix()) {
        (IpNetwork::V4(_), 31..) | (IpNetwork::V6(_), 127..) => Vec::new(),
        (IpNetwork::V4(_), _) => vec![network.network(), network.broadcast()],
        (IpNetwork::V6(_), _) => vec![network.network()],
    }
}

fn without(range: &Range, hole: &Range) -> Vec<Range> {
    if !overlap(range, hole) {
        return vec![range.clone()];
    }
    let below = (range.start() < hole.start()).then(|| *range.start()..=moved(*hole.start(), -1));
    let above = (hole.end() < range.end()).then(|| moved(*hole.end(), 1)..=*range.end());
    below.into_iter().chain(above).collect()
}

fn moved(address: IpAddr, by: i8) -> IpAddr {
    match address {
        IpAddr::V4(it) => IpAddr::V4(it.to_bits().wrapping_add_signed(by.into()).into()),
        IpAddr::V6(it) => IpAddr::V6(it.to_bits().wrapping_add_signed(by.into()).into()),
    }
}

fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(it) => it.to_bits().into(),
        IpAddr::V6(it) => it.to_bits(),
    }
}
