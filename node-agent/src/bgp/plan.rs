//! Decides which routes each peer gets. It is pure.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_api::bgp::{BGPAdvertisementSpec, Community, FLOATING_IPS, NAT_GATEWAYS, POD_RANGES};
use fairlead_bgp::COMMUNITIES_MAX;
use fairlead_plan::desired::range_text;
use fairlead_proto::octets;
use fairlead_proto_bgp as bgp;
use ipnetwork::IpNetwork;

use super::{
    held::{Backing, Held},
    wanted::{Advertisement, Wanted, number},
};

/// How far the node has come in giving up its VIPs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Serving,
    /// The routes ask the router to prefer other nodes (RFC 8326), so that it has another path before they go.
    Leaving,
    /// The node keeps only the VIPs that would otherwise lose pods or all their routes.
    Drained,
    /// The machine shuts down, and has no VIP left.
    Gone,
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Plan {
    /// Without the node's addresses.
    pub(super) settings: bgp::Settings,
    /// By peer: why selected VIPs are not announced.
    pub(super) withheld: BTreeMap<String, Vec<String>>,
}

/// One peer's share of the plan.
#[derive(Default)]
struct Routes {
    announced: BTreeMap<IpNetwork, bgp::Route>,
    /// VIPs by the reason.
    withheld: BTreeMap<&'static str, BTreeSet<IpNetwork>>,
}

pub(super) fn plan(wanted: &Wanted, held: &Held, stage: Stage) -> Plan {
    let mut plan = Plan::default();
    let mut tables: BTreeMap<u32, BTreeSet<IpNetwork>> = BTreeMap::new();
    for peer in &wanted.peers {
        let mut routes = Routes::default();
        let advertisements = wanted.advertisements.iter();
        for advertisement in advertisements.filter(|it| it.spec.is_for(&peer.name)) {
            routes.add_vips(advertisement, held, stage);
            routes.add_own(&advertisement.spec, wanted, held);
        }
        plan.withheld.insert(peer.name.clone(), routes.reasons());
        match peer.table() {
            Some(id) => tables
                .entry(id)
                .or_default()
                .extend(routes.announced.into_keys()),
            None => {
                let session = peer.session(routes.announced.into_values().collect());
                plan.settings.peers.push(session);
            }
        }
    }
    let tables = tables.into_iter().map(|(id, prefixes)| bgp::Table {
        id,
        prefixes: prefixes.into_iter().map(prefix).collect(),
    });
    plan.settings.tables = tables.collect();
    plan
}

impl Routes {
    fn add_vips(&mut self, advertisement: &Advertisement, held: &Held, stage: Stage) {
        let selected = advertisement
            .vips
            .iter()
            .flat_map(|range| held.vips_in(range));
        for (vip, backing) in selected {
            let outcome = match (backing, stage) {
                (_, Stage::Gone) => Err("the machine shuts down"),
                (Backing::None, _) => Err("no backend is healthy"),
                (Backing::BelowQuorum, _) => Err("the service lacks its quorum"),
                (Backing::Backup, _) => Err("this balancer is not the VRRP master"),
                (Backing::Local(0), _) => Err("the traffic policy is local, and no pod is here"),
                (Backing::Local(pods), _) => Ok((vip, pods)),
                (Backing::Any, Stage::Drained) if !advertisement.is_last_resort => {
                    Err("the node is drained")
                }
                (Backing::Any, _) => Ok((aggregate(vip, &advertisement.spec), 0)),
            };
            match outcome {
                Ok((prefix, weight)) => {
                    let route = self.add(prefix, &advertisement.spec);
                    route.weight = weight;
                    route.graceful_shutdown = stage != Stage::Serving;
                }
                Err(why) => {
                    self.withheld.entry(why).or_default().insert(vip);
                }
            }
        }
    }

    /// Adds the addresses that only this node serves. They stay for as long as it does.
    fn add_own(&mut self, spec: &BGPAdvertisementSpec, wanted: &Wanted, held: &Held) {
        let ranges = wanted.pod_ranges.iter().map(|range| (POD_RANGES, *range));
        let gateways = held
            .gateways
            .iter()
            .map(|it| (NAT_GATEWAYS, IpNetwork::from(*it)));
        let floating = held
            .floating
            .iter()
            .map(|it| (FLOATING_IPS, IpNetwork::from(*it)));
        for (kind, prefix) in ranges.chain(gateways).chain(floating) {
            if spec.announces(kind) {
                self.add(prefix, spec);
            }
        }
    }

    /// A prefix of several advertisements gets all their communities, and the most attractive of their numbers.
    fn add(&mut self, network: IpNetwork, spec: &BGPAdvertisementSpec) -> &mut bgp::Route {
        let route = self.announced.entry(network).or_default();
        route.prefix = Some(prefix(network));
        for community in spec.communities.iter().filter_map(|it| it.parse().ok()) {
            match community {
                Community::Standard(value) => add_once(&mut route.communities, value),
                Community::Large([global, first, second]) => {
                    let large = bgp::LargeCommunity {
                        global,
                        first,
                        second,
                    };
                    add_once(&mut route.large_communities, large);
                }
            }
        }
        let given = |value: Option<i64>| value.map(|_| number(value));
        route.local_preference = route.local_preference.max(given(spec.local_preference));
        route.med = route.med.into_iter().chain(given(spec.med)).min();
        route
    }

    fn reasons(&self) -> Vec<String> {
        let sentences = self.withheld.iter().filter_map(|(why, vips)| {
            // Another advertisement may have kept one.
            let mut vips = vips.iter().filter(|vip| !self.announced.contains_key(*vip));
            let first = range_text(*vips.next()?);
            Some(match vips.count() {
                0 => format!("{first}: {why}"),
                more => format!("{first} and {more} more: {why}"),
            })
        });
        sentences.collect()
    }
}

fn add_once<T: PartialEq>(communities: &mut Vec<T>, community: T) {
    if communities.len() < COMMUNITIES_MAX && !communities.contains(&community) {
        communities.push(community);
    }
}

/// The prefix that stands for a VIP. It is never longer than the VIP's own.
fn aggregate(vip: IpNetwork, spec: &BGPAdvertisementSpec) -> IpNetwork {
    let lengths = spec.aggregation.unwrap_or_default();
    let length = if vip.is_ipv4() {
        lengths.ipv4
    } else {
        lengths.ipv6
    };
    let length = length.and_then(|it| u8::try_from(it).ok());
    let wider = length
        .filter(|length| *length < vip.prefix())
        .and_then(|length| {
            let around = IpNetwork::new(vip.ip(), length).ok()?;
            IpNetwork::new(around.network(), length).ok()
        });
    wider.unwrap_or(vip)
}

fn prefix(network: IpNetwork) -> bgp::Prefix {
    bgp::Prefix {
        address: octets(network.network()),
        length: network.prefix().into(),
    }
}

#[cfg(test)]
mod tests;
