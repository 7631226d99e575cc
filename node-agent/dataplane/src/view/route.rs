//! The view `route`: the path of a pod's packets to one address, with the reason.

use std::net::IpAddr;

use fairlead_dataplane_common::{
    Address, NODE_LOCAL, NodeEntry, ROUTE_GATEWAY, ROUTE_LOCAL, ROUTE_NEXT_HOPS, ROUTE_NODE_HOST,
    ROUTE_OUTSIDE, ROUTE_PODS, ROUTE_SERVICES, RouteEntry, mac, protocol,
};
use fairlead_plan::desired::RouteTarget;
use fairlead_plan::entries::Prefix;
use fairlead_types::VpcId;
use fairlead_views::network::{RouteKind, RouteLookup};
use fairlead_views::{LOCAL_NODE, query};

use super::names::{find_vpc, node_name, pod_names, vpc_name};
use super::network::{entries, kind_of, node_of, origin, prefix_text};
use crate::Error;
use crate::state::State;

/// The means by which packets reach a destination.
#[derive(Default)]
struct Path {
    /// One word, such as `local`, `direct` or `vxlan`.
    mode: &'static str,
    /// A sentence that explains `mode`.
    reason: String,
    /// The largest IP packet that fits, in bytes.
    mtu: Option<u32>,
}

/// Looks up the address and VPC that `query` names.
pub(crate) fn route(state: &State, query: &query::Route) -> Result<RouteLookup, Error> {
    let text = query.address.as_deref().unwrap_or_default();
    let address: IpAddr = text.parse().map_err(|_| Error::BadParameter {
        name: "address",
        problem: format!("\"{text}\" is no address: give one such as 10.244.1.5"),
    })?;
    let vpc = find_vpc(state, query.vpc.as_deref())?;
    Ok(describe(state, vpc, address))
}

/// Looks up `address` for a pod in `vpc`.
pub(super) fn describe(state: &State, vpc: VpcId, address: IpAddr) -> RouteLookup {
    let found = longest(state, vpc, address.into());
    let path = match &found {
        Some(found) => path(state, vpc, address, found),
        None => leave(state, vpc),
    };
    let prefix = found.as_ref().map(|(prefix, _)| prefix);
    let entry = found.as_ref().map(|(_, entry)| entry);
    // The kind `local` already says which node it is.
    let elsewhere = entry.filter(|entry| entry.kind != ROUTE_LOCAL);
    let hops = entry
        .into_iter()
        .flat_map(|entry| state.observed.hops_of(entry));
    RouteLookup {
        address,
        vpc: vpc_name(state, vpc),
        prefix: prefix.map(prefix_text),
        kind: entry.map_or(RouteKind::Outside, kind_of),
        node: elsewhere.and_then(|entry| node_of(state, entry)),
        hops: hops.map(|hop| IpAddr::from(hop.address)).collect(),
        origin: prefix.and_then(|prefix| origin(state, prefix)),
        path: path.mode.to_owned(),
        reason: path.reason,
        mtu: path.mtu,
    }
}

/// Finds the longest matching prefix, as the programs do.
fn longest(state: &State, vpc: VpcId, address: Address) -> Option<(Prefix, RouteEntry)> {
    let around = entries(state).filter(|(prefix, _)| {
        // The first 32 bits of the key are the VNI.
        let mask = Address::mask(prefix.bits - 32);
        prefix.vpc == vpc.0 && address.masked(&mask) == prefix.address
    });
    around.max_by_key(|(prefix, _)| prefix.bits)
}

fn path(
    state: &State,
    vpc: VpcId,
    address: IpAddr,
    (prefix, entry): &(Prefix, RouteEntry),
) -> Path {
    let said = |mode, reason: &str| Path {
        mode,
        reason: reason.to_owned(),
        mtu: None,
    };
    match entry.kind {
        ROUTE_NODE_HOST if entry.node == NODE_LOCAL => said("local", "the node itself has it"),
        ROUTE_PODS | ROUTE_NODE_HOST => match state.observed.nodes.get(entry.node) {
            Some(node) => to_node(state, entry.vpc, node),
            None => said("none", "the node's address is not known"),
        },
        ROUTE_LOCAL => {
            let tables = &state.loaded.tables;
            match tables.has_endpoint(entry.vpc, address) {
                Ok(true) => said("local", "a pod of this node has the address"),
                Ok(false) => said(
                    "none",
                    "the range is this node's, and no pod has the address",
                ),
                Err(error) => said("local", &format!("the range is this node's; {error}")),
            }
        }
        ROUTE_SERVICES => {
            let names = services_at(state, vpc, address);
            match names.is_empty() {
                true => said("none", "no service has this ClusterIP"),
                false => said(
                    "balanced",
                    &format!("it is the ClusterIP of {}", names.join(", ")),
                ),
            }
        }
        ROUTE_NEXT_HOPS | ROUTE_GATEWAY if entry.count == 0 => {
            said("none", &nowhere(state, prefix))
        }
        ROUTE_NEXT_HOPS => {
            let names = pod_names(state);
            let hops = state.observed.hops_of(entry).map(|hop| {
                let address = IpAddr::from(hop.address);
                let name = names.get(&(vpc.0, address));
                let name = name.map_or_else(String::new, |name| format!("{name} "));
                let location = match node_name(state, hop.node).as_deref() {
                    Some(LOCAL_NODE) => " here".to_owned(),
                    Some(node) => format!(" on {node}"),
                    None => String::new(),
                };
                format!("{name}{address}{location}")
            });
            let hops = hops.collect::<Vec<_>>().join(", ");
            said("next hop", &format!("each flow goes by one of: {hops}"))
        }
        ROUTE_GATEWAY => {
            let name = match desired_target(state, prefix) {
                Some(RouteTarget::NatGateway(name)) => format!(" {name}"),
                _ => String::new(),
            };
            let hops = state.observed.hops_of(entry);
            let addresses = hops.map(|hop| IpAddr::from(hop.address).to_string());
            let addresses = addresses.collect::<Vec<_>>().join(" or ");
            let reason = format!("packets leave by NAT gateway{name} in the name of {addresses}");
            said("nat gateway", &reason)
        }
        ROUTE_OUTSIDE => said("outside", "packets leave the cluster in the pod's own name"),
        _ => said("none", &nowhere(state, prefix)),
    }
}

/// Returns the route's target in the desired state.
fn desired_target<'a>(state: &'a State, prefix: &Prefix) -> Option<&'a RouteTarget> {
    let routes = &state.desired.as_ref()?.routes;
    Some(&routes.get(&prefix.range())?.target)
}

/// Explains why a route has no usable target.
fn nowhere(state: &State, prefix: &Prefix) -> String {
    /// The prefix of the origin of a user's VpcRoute.
    const WRITTEN: &str = "vpcroute/";
    let origin = origin(state, prefix).unwrap_or_default();
    match desired_target(state, prefix) {
        Some(RouteTarget::NatGateway(name)) => {
            let desired = state.desired.as_ref();
            let gateway = desired.and_then(|desired| desired.nat_gateways.get(name));
            match gateway {
                Some(gateway) if gateway.node.is_none() => {
                    format!(
                        "no node has NAT gateway {name}: none that its selector matches is ready"
                    )
                }
                Some(_) => format!("NAT gateway {name} has no address of this family"),
                None => format!("there is no NAT gateway {name}"),
            }
        }
        Some(RouteTarget::NextHops(hops)) => {
            let hops: Vec<String> = hops.iter().map(ToString::to_string).collect();
            format!("no node has the next hop {}", hops.join(", "))
        }
        // The control plane sends a blackhole in both cases.
        Some(RouteTarget::Blackhole) if origin.starts_with(WRITTEN) => {
            "no next hop is ready, or it is a blackhole".to_owned()
        }
        _ => "the range is the cluster's, and no node has this part of it".to_owned(),
    }
}

fn to_node(state: &State, vpc: u32, node: &NodeEntry) -> Path {
    let reach = state.reach(node).to_string();
    if !node.takes_frames() {
        return encapsulated(node, reach);
    }
    if mac::of_pods(state.observed.config.node_id, vpc).is_none() {
        let reason = "the numbers of this node and of the VPC do not fit a frame's source";
        return encapsulated(node, reason.to_owned());
    }
    Path {
        mode: "direct",
        reason: reach,
        mtu: Some(node.mtu),
    }
}

fn encapsulated(node: &NodeEntry, reason: String) -> Path {
    let overhead = if node.is_v4() {
        protocol::VXLAN_OVERHEAD_V4
    } else {
        protocol::VXLAN_OVERHEAD_V6
    };
    let mtu = match node.tunnel() {
        Some(_) => protocol::wireguard_mtu(node.mtu, node.is_v4()),
        None => node.mtu,
    };
    Path {
        mode: "vxlan",
        reason,
        mtu: Some(mtu.saturating_sub(overhead)),
    }
}

/// Explains the path of packets that match no route.
fn leave(state: &State, vpc: VpcId) -> Path {
    let known = state
        .desired
        .as_ref()
        .and_then(|desired| desired.vpcs.get(&vpc));
    let masquerades = known.is_none_or(|known| known.masquerade);
    let (mode, reason) = if masquerades {
        ("outside", "packets leave the cluster in the node's name")
    } else if vpc.0 == 0 {
        ("outside", "packets leave the cluster in the pod's own name")
    } else {
        (
            "none",
            "the VPC does not masquerade, and has no route to it",
        )
    };
    Path {
        mode,
        reason: reason.to_owned(),
        mtu: None,
    }
}

/// Names the service ports that have a frontend at `address`.
fn services_at(state: &State, vpc: VpcId, address: IpAddr) -> Vec<String> {
    let Some(desired) = &state.desired else {
        return Vec::new();
    };
    let first = (vpc, address.into(), 0, 0);
    let at = desired.frontends.range(first..);
    let at = at.take_while(|((of, range, ..), _)| (*of, *range) == (vpc, address.into()));
    at.filter_map(|(_, owner)| Some(desired.services.get(&owner.service)?.name.clone()))
        .collect()
}
