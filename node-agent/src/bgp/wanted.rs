//! The node's peers and advertisements, from the control plane or from a standalone balancer's file.

use std::{net::IpAddr, ops::RangeInclusive};

use bytes::Bytes;
use fairlead_api::bgp::{BGPAdvertisementSpec, BGPPeerSpec, GRACEFUL_RESTART_SECONDS};
use fairlead_proto::{from_octets, octets};
use fairlead_proto_bgp as bgp;
use fairlead_proto_node as node;
use ipnetwork::IpNetwork;

use crate::sent_object::read;

/// The specs have passed their rules, and their selectors are applied.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Wanted {
    pub(crate) peers: Vec<Peer>,
    pub(crate) advertisements: Vec<Advertisement>,
    /// Whether the node is cordoned, or its file says `drain`.
    pub(crate) is_drained: bool,
    /// The node's ranges for the pods of the default VPC.
    pub(crate) pod_ranges: Vec<IpNetwork>,
    /// The addresses of a standalone balancer's virtual routers. Only their master announces them.
    pub(crate) failover_vips: Vec<IpAddr>,
}

#[derive(Clone, PartialEq)]
pub(crate) struct Peer {
    pub(crate) name: String,
    pub(crate) spec: BGPPeerSpec,
    /// Empty without one.
    pub(crate) password: Bytes,
}

#[derive(Clone, PartialEq)]
pub(crate) struct Advertisement {
    pub(crate) spec: BGPAdvertisementSpec,
    pub(crate) vips: Vec<RangeInclusive<IpAddr>>,
    /// Whether no other node could take over its VIPs.
    pub(crate) is_last_resort: bool,
}

impl Wanted {
    pub(crate) fn of(sent: &node::Bgp, pod_cidrs: &[String]) -> Self {
        let peers = sent.peers.iter().filter_map(|peer| {
            Some(Peer {
                name: peer.name.clone(),
                spec: read("BGPPeer", &peer.spec_json)?,
                password: peer.password.clone(),
            })
        });
        let range =
            |it: &node::AddressRange| Some(from_octets(&it.first)?..=from_octets(&it.last)?);
        let advertisements = sent.advertisements.iter().filter_map(|advertisement| {
            Some(Advertisement {
                spec: read("BGPAdvertisement", &advertisement.spec_json)?,
                vips: advertisement.vips.iter().filter_map(range).collect(),
                is_last_resort: advertisement.last_resort,
            })
        });
        Self {
            peers: peers.collect(),
            advertisements: advertisements.collect(),
            is_drained: sent.cordoned,
            pod_ranges: fairlead_api::network::ranges(pod_cidrs).collect(),
            failover_vips: Vec::new(),
        }
    }
}

impl Peer {
    /// The number of its kernel table, if it has one instead of a session.
    pub(super) fn table(&self) -> Option<u32> {
        self.spec.kernel_table.map(|id| number(Some(id)))
    }

    /// The speaker's settings for its session.
    pub(super) fn session(&self, routes: Vec<bgp::Route>) -> bgp::Peer {
        let spec = &self.spec;
        let address = |text: &str| text.parse().map(octets).unwrap_or_default();
        let gateway = match spec.default_gateway.as_str() {
            "IPv4" => bgp::Family::Ipv4,
            "IPv6" => bgp::Family::Ipv6,
            _ => bgp::Family::Unspecified,
        };
        let router_id = spec.router_id.parse::<std::net::Ipv4Addr>();
        bgp::Peer {
            name: self.name.clone(),
            address: address(&spec.address),
            interface: spec.interface.clone(),
            gateway: gateway.into(),
            port: number(spec.port),
            local_as: number(spec.local_asn),
            peer_as: number(spec.peer_asn),
            source: address(&spec.source_address),
            router_id: router_id.map_or(0, u32::from),
            password: self.password.clone(),
            hold_seconds: number(spec.hold_time_seconds),
            restart_seconds: number(
                spec.graceful_restart_seconds
                    .or(Some(GRACEFUL_RESTART_SECONDS)),
            ),
            multihop: spec.multihop,
            ttl_security: spec.ttl_security,
            bfd: spec.bfd.map(|bfd| bgp::Bfd {
                interval_ms: number(bfd.interval_milliseconds),
                multiplier: number(bfd.multiplier),
            }),
            routes,
        }
    }
}

/// The speaker takes 0 for its default.
pub(super) fn number(given: Option<impl TryInto<u32>>) -> u32 {
    given.and_then(|it| it.try_into().ok()).unwrap_or(0)
}
