//! The views `vpcs`, `subnets` and `nat`, built from the desired state.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_plan::desired::{DEFAULT_NETWORK, Desired, RouteTarget};
use fairlead_types::VpcId;
use fairlead_views::network::{Block, Nat, NatKind, Subnet, Vpc};
use ipnetwork::IpNetwork;

use super::names::{pod_names, vpc_name};
use super::network;
use crate::state::State;

/// The prefix of the origin of a subnet's routes.
const SUBNET: &str = "subnet/";

/// A subnet's ranges and its nodes' blocks.
#[derive(Default)]
struct Ranges {
    cidrs: Vec<IpNetwork>,
    blocks: Vec<Block>,
}

pub(crate) fn vpcs(state: &State) -> Vec<Vpc> {
    let Some(desired) = &state.desired else {
        return Vec::new();
    };
    let subnets = subnets_of(desired);
    let mut routes: BTreeMap<u32, usize> = BTreeMap::new();
    for (prefix, _) in network::entries(state) {
        *routes.entry(prefix.vpc).or_default() += 1;
    }
    let all = desired.networks.keys().chain(desired.vpcs.keys());
    let all: BTreeSet<VpcId> = all.copied().chain([DEFAULT_NETWORK]).collect();
    let rows = all.into_iter().map(|id| {
        let vpc = desired.vpcs.get(&id);
        let own = subnets.iter().filter(|((of, _), _)| *of == id);
        let names = own.clone().map(|((_, name), _)| name.clone()).collect();
        let cidrs = own.flat_map(|(_, subnet)| &subnet.cidrs);
        // The default VPC owns the cluster's ranges, which belong to no subnet.
        let clusters = desired.cluster_ranges.iter();
        let clusters = clusters.filter(|_| id == DEFAULT_NETWORK);
        let cidrs = clusters.chain(cidrs).map(ToString::to_string);
        Vpc {
            name: vpc_name(state, id),
            vni: id.0,
            masquerade: vpc.is_none_or(|vpc| vpc.masquerade),
            unmasqueraded: vpc
                .map(|vpc| vpc.unmasqueraded.iter().map(ToString::to_string).collect()),
            subnets: names,
            cidrs: cidrs.collect(),
            routes: routes.get(&id.0).copied().unwrap_or_default(),
        }
    });
    rows.collect()
}

pub(crate) fn subnets(state: &State) -> Vec<Subnet> {
    let Some(desired) = &state.desired else {
        return Vec::new();
    };
    let rows = subnets_of(desired)
        .into_iter()
        .map(|((vpc, name), subnet)| Subnet {
            name,
            vpc: vpc_name(state, vpc),
            cidrs: subnet.cidrs.iter().map(ToString::to_string).collect(),
            block_count: subnet.blocks.len(),
            blocks: subnet.blocks,
        });
    rows.collect()
}

/// Lists NAT gateways and floating IPs.
pub(crate) fn nat(state: &State) -> Vec<Nat> {
    let Some(desired) = &state.desired else {
        return Vec::new();
    };
    let gateways = desired.nat_gateways.iter().map(|(name, gateway)| Nat {
        kind: NatKind::Gateway,
        name: name.clone(),
        vpc: vpc_name(state, gateway.vpc),
        node: gateway.node.as_ref().map(|node| node.as_str().to_owned()),
        addresses: gateway.addresses.clone(),
        pod: None,
        pod_address: None,
    });
    let names = pod_names(state);
    let floating = desired.floating_ips.iter().map(|(address, floating)| {
        let name = names.get(&(floating.vpc.0, floating.pod));
        Nat {
            kind: NatKind::Floating,
            name: address.to_string(),
            vpc: vpc_name(state, floating.vpc),
            node: Some(floating.node.as_str().to_owned()),
            addresses: vec![*address],
            pod: Some(name.cloned().unwrap_or_else(|| floating.pod.to_string())),
            pod_address: Some(floating.pod),
        }
    });
    gateways.chain(floating).collect()
}

fn subnets_of(desired: &Desired) -> BTreeMap<(VpcId, String), Ranges> {
    let mut subnets: BTreeMap<(VpcId, String), Ranges> = BTreeMap::new();
    for ((vpc, range), route) in &desired.routes {
        let Some(name) = route.origin.strip_prefix(SUBNET) else {
            continue;
        };
        let subnet = subnets.entry((*vpc, name.to_owned())).or_default();
        match &route.target {
            // A blackhole covers the whole subnet, and the blocks' longer prefixes override it.
            RouteTarget::Blackhole => subnet.cidrs.push(*range),
            RouteTarget::Node(node) => {
                let block = Block {
                    cidr: range.to_string(),
                    node: node.as_str().to_owned(),
                };
                subnet.blocks.push(block);
            }
            RouteTarget::Peer(_) | RouteTarget::NextHops(_) | RouteTarget::NatGateway(_) => {}
        }
    }
    subnets
}
