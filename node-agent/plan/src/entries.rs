//! Keys and values of the maps, in the form that plans compare and actions carry.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use fairlead_dataplane_common::{
    Address, EndpointKey, FORMERS_PER_SLOT, FrontendKey, POD_REDIRECTS, POD_SUBJECT, RouteKey,
    ServiceEntry, SourceRangeKey, VipPrefix,
};
use fairlead_types::{ServiceId, VpcId};
use ipnetwork::IpNetwork;

use crate::tables::lut;

/// The planned part of a backend's entry in `loads`: everything except its count of local
/// connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Load {
    /// The backend's weight; 0 if its scheduler does not count connections.
    pub weight: u32,
    /// Its connections on other nodes.
    pub elsewhere: u32,
    /// The slot of the next backend to try in a search for an unknown connection. For a real
    /// server: its limit of connections.
    pub next: u32,
}

/// A prefix of `source_ranges`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourceRange {
    /// The service that the clients may use.
    pub service: ServiceId,
    /// The clients' addresses, host bits clear.
    pub address: Address,
    /// The prefix length over the whole key; see [`SourceRangeKey`].
    pub bits: u32,
}

impl SourceRange {
    /// The prefix that allows the clients in `range` to use `service`.
    pub fn new(service: ServiceId, range: IpNetwork) -> Self {
        let family = if range.is_ipv4() { 96 } else { 0 };
        Self {
            service,
            address: range.network().into(),
            bits: SourceRangeKey::BITS - 128 + family + u32::from(range.prefix()),
        }
    }

    /// The bounds that enclose all of a service's prefixes in an ordered set.
    pub fn all_of(service: ServiceId) -> RangeInclusive<Self> {
        let at = |word: u32| Self {
            service,
            address: Address { words: [word; 4] },
            bits: word,
        };
        at(0)..=at(u32::MAX)
    }
}

/// A prefix of `routes` or `vip_prefixes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Prefix {
    /// The VPC.
    pub vpc: u32,
    /// The destination, host bits clear.
    pub address: Address,
    /// The prefix length over the whole key, as `RouteKey::prefix_bits` computes it.
    pub bits: u32,
}

impl Prefix {
    /// The prefix for `range` in a VPC.
    pub fn new(vpc: u32, range: IpNetwork) -> Self {
        Self {
            vpc,
            address: range.network().into(),
            bits: RouteKey::prefix_bits(range.prefix(), range.is_ipv4()),
        }
    }

    /// The VPC and address range; the inverse of [`Self::new`].
    pub fn range(&self) -> (VpcId, IpNetwork) {
        let key = FrontendKey::of_address(self.vpc, self.address);
        (VpcId(self.vpc), range_of_key(&key.at_prefix(&self.vip())))
    }

    /// The prefix as a value of `vip_prefixes`.
    pub fn vip(&self) -> VipPrefix {
        VipPrefix {
            network: self.address,
            length: self.bits - (RouteKey::BITS - 128),
        }
    }
}

/// The address range of a frontend's key.
pub fn range_of_key(key: &FrontendKey) -> IpNetwork {
    let address = IpAddr::from(key.address);
    let length = match (key.prefix, address) {
        (0, _) => return address.into(),
        (length, IpAddr::V4(_)) => length.saturating_sub(96),
        (length, IpAddr::V6(_)) => length,
    };
    IpNetwork::new(address, length).unwrap_or_else(|_| address.into())
}

/// The range of `lut` that a service owns: its current table, local list, base table and former
/// owners.
pub fn range_of(service: &ServiceEntry) -> lut::Range {
    lut::Range {
        offset: service.lut_offset,
        len: service
            .lut_length
            .saturating_add(service.local_length)
            .saturating_add(service.base_length)
            .saturating_add(service.former_length.saturating_mul(FORMERS_PER_SLOT)),
    }
}

/// The range of `lut` that holds a service's current table, which covers backends on all nodes.
pub fn table_of(service: &ServiceEntry) -> lut::Range {
    lut::Range {
        offset: service.lut_offset,
        len: service.lut_length,
    }
}

/// The data that a pod's map entries are built from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PodEntries {
    /// The pod's addresses; `::` marks an unused element.
    pub addresses: [Address; 2],
    /// The ifindex of the host's end of its veth pair.
    pub interface: u32,
    /// The MAC address of the pod's end.
    pub mac: [u8; 6],
    /// The pod's VPC.
    pub vpc: u32,
    /// The number of the pod's [`alias`](fairlead_dataplane_common::alias); 0 in the default VPC.
    pub alias: u16,
    /// The cookie of its network namespace, if that still exists.
    pub netns_cookie: Option<u64>,
    /// The id of its network namespace, if known.
    pub namespace: Option<u32>,
    /// Whether the programs check its packets against policies.
    pub is_subject: bool,
    /// Whether it redirects its own traffic; see [`POD_REDIRECTS`].
    pub redirects: bool,
    /// Its flags of [`bandwidth`](fairlead_dataplane_common::bandwidth): the directions that go through a queue.
    pub limits: u16,
}

impl PodEntries {
    /// The pod's addresses, each with its VPC.
    pub fn locations(&self) -> impl Iterator<Item = (u32, Address)> + use<> {
        self.keys().map(|key| (key.vpc, key.address))
    }

    /// The `POD_*` flags of its entries.
    pub fn flags(&self) -> u16 {
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        flag(self.is_subject, POD_SUBJECT) | flag(self.redirects, POD_REDIRECTS) | self.limits
    }

    /// Its keys in `endpoints`, one for each address.
    pub fn keys(&self) -> impl Iterator<Item = EndpointKey> + use<> {
        let (held, vpc) = (self.addresses.into_iter(), self.vpc);
        held.filter(|address| !address.is_unspecified())
            .map(move |address| EndpointKey { address, vpc })
    }
}
