//! The view `trace`: adds names, policies and the route to the explanation of a trace.

use std::net::IpAddr;

use fairlead_dataplane_common::FlowKey;
use fairlead_types::VpcId;
use fairlead_views::network::{RouteKind, RouteLookup};
use fairlead_views::trace::{self as view, Line};

use super::names::{pod_names, vpc_name};
use super::{allowed, route};
use crate::Error;
use crate::maps::Tables;
use crate::state::State;
use crate::trace::explain;
use crate::trace::{Hook, Trace};

/// Explains a trace with the names from the current desired state.
pub(crate) fn trace(
    state: &State,
    node_name: &str,
    live: &Tables,
    trace: &Trace,
    attached: &[Option<[u8; 8]>],
) -> Result<view::Trace, Error> {
    let mut run = explain::explain(live, state, trace, attached)?;
    let (flow, outside) = match trace.hook {
        Hook::Uplink | Hook::UplinkWithoutXdp => translate(state, &trace.facts.key),
        Hook::Pod => (trace.facts.key, None),
    };
    let is_direct = trace.hook != Hook::Pod && outside.is_none();
    let policies = allowed::describe(state, &flow, is_direct);
    let route = (trace.hook == Hook::Pod)
        .then(|| route::describe(state, VpcId(flow.vpc), flow.destination.into()));
    let lines = route
        .iter()
        .map(route_line)
        .chain(outside.map(|text| Line::new("address", text)))
        .chain(policies.iter().map(|text| Line::new("policy", text)));
    run.explanation.splice(0..0, lines);
    Ok(view::Trace {
        run,
        policies,
        route,
        node: node_name.to_owned(),
        generation: state.observed.generation.0,
    })
}

/// If the destination is a floating IP, translates the flow to the pod's address. Also returns a
/// sentence if the destination is a floating IP or a NAT gateway's address.
fn translate(state: &State, key: &FlowKey) -> (FlowKey, Option<String>) {
    let at = IpAddr::from(key.destination);
    let Some(desired) = state.desired.as_ref().filter(|_| key.vpc == 0) else {
        return (*key, None);
    };
    if let Some(floating) = desired.floating_ips.get(&at) {
        let flow = FlowKey {
            vpc: floating.vpc.0,
            destination: floating.pod.into(),
            ..*key
        };
        let names = pod_names(state);
        let name = names.get(&(floating.vpc.0, floating.pod));
        let name = name.map_or_else(String::new, |name| format!("{name}, "));
        let (pod, vpc) = (floating.pod, vpc_name(state, floating.vpc));
        let text = format!(
            "{at} stands for {name}{pod} in VPC {vpc}, on {}",
            floating.node
        );
        return (flow, Some(text));
    }
    let mut gateways = desired.nat_gateways.iter();
    let gateway = gateways.find(|(_, gateway)| gateway.addresses.contains(&at));
    let text = gateway.map(|(name, gateway)| match &gateway.node {
        Some(node) => format!("{at} is NAT gateway {name}'s, on {node}"),
        None => format!("{at} is NAT gateway {name}'s, which no node has"),
    });
    (*key, text)
}

/// Summarizes a route lookup in one sentence.
fn route_line(route: &RouteLookup) -> Line {
    let to = match (&route.prefix, &route.node, route.kind) {
        (None, ..) => "no route".to_owned(),
        (Some(prefix), None, kind) => format!("{prefix}, {kind}"),
        (Some(prefix), Some(node), RouteKind::Node) => format!("{prefix}, {node} itself"),
        (Some(prefix), Some(node), kind) => format!("{prefix}, {kind} of {node}"),
    };
    Line::new(
        "route",
        format!("{to}: {}, as {}", route.path, route.reason),
    )
}
