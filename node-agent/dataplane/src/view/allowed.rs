//! Explains which policy decides on a flow.

use std::iter;
use std::net::IpAddr;

use fairlead_dataplane_common::tiers::{NODE_DNS_PORT, OUTSIDER};
use fairlead_dataplane_common::{FlowKey, named, protocol};
use fairlead_plan::desired::{Connection, Decision, Desired, Endpoint, Rule, Subject, Tier};

use crate::kernel::sys;
use crate::state::State;

/// Returns one sentence for each end of the flow whose policies this node holds. A packet that `is_direct` has
/// come to an uplink with this destination.
pub(super) fn describe(state: &State, flow: &FlowKey, is_direct: bool) -> Vec<String> {
    let Some(desired) = &state.desired else {
        return Vec::new();
    };
    let now = sys::coarse_now().unwrap_or_default();
    let server = iter::once((flow.vpc, flow.destination));
    let resolved = state.resolved(server, named::ticks(now.as_nanos() as u64));
    let patterns = Vec::from_iter(resolved.values().flatten().map(String::as_str));
    let (from, to) = (flow.source.into(), flow.destination.into());
    let said = [(from, to, true), (to, from, false)].map(|(own, peer, is_egress)| {
        let (name, own) = pod_at(desired, flow.vpc, own)?;
        let subject = desired.subjects.get(&own.identity)?;
        let identity = pod_at(desired, flow.vpc, peer).map(|(_, peer)| peer.identity);
        let is_outsider = is_direct && !is_egress && !is_in_cluster(desired, peer);
        let connection = Connection {
            is_egress,
            identity: identity.or(is_outsider.then_some(OUTSIDER)),
            address: peer,
            patterns: &patterns,
            protocol: flow.protocol,
            port: port_for_rules(flow.protocol, u16::from_be(flow.destination_port_be)),
        };
        let direction = if is_egress { "egress" } else { "ingress" };
        let (is_allowed, mut text) = explain(desired, subject, &connection);
        if let Some(audited) = subject.audited.as_deref().filter(|_| is_allowed)
            && let (false, audit) = explain(desired, audited, &connection)
        {
            text = format!("{text}; with the policies in audit mode: {audit}");
        }
        Some(format!("{direction} of {name}: {text}"))
    });
    said.into_iter().flatten().collect()
}

/// The port that rules see. Traces and flow history have no types of ICMP, so its flows count as pings.
pub(super) fn port_for_rules(protocol: u8, port: u16) -> u16 {
    match protocol {
        protocol::ICMP => 256 * 8,
        protocol::ICMPV6 => 256 * 128,
        _ => port,
    }
}

/// Decides on a pod's connection as the programs do.
pub(super) fn decide<'a>(
    desired: &Desired,
    subject: &'a Subject,
    connection: &Connection<'_>,
) -> Decision<'a> {
    if !is_own_node(desired, connection.address) {
        return subject.decide(connection);
    }
    let has_dns = matches!(connection.protocol, protocol::TCP | protocol::UDP);
    if has_dns && connection.port == NODE_DNS_PORT {
        return Decision {
            is_allowed: true,
            rule: None,
            passed_by: None,
        };
    }
    subject.decide_for_own_node(connection)
}

fn is_own_node(desired: &Desired, address: IpAddr) -> bool {
    let own = desired.own();
    own.is_some_and(|(_, node)| node.addresses().any(|own| own == address))
}

/// Whether a node, or a pod of any VPC, has `address`.
fn is_in_cluster(desired: &Desired, address: IpAddr) -> bool {
    let (mut nodes, mut pods) = (desired.nodes.values(), desired.endpoints.values());
    nodes.any(|node| node.addresses().any(|own| own == address))
        || pods.any(|pod| pod.addresses.contains(&address))
}

/// Whether the connection is allowed, and why.
fn explain(desired: &Desired, subject: &Subject, connection: &Connection<'_>) -> (bool, String) {
    let decision = decide(desired, subject, connection);
    let name = |rule: &Rule| {
        let pattern = rule
            .names()
            .iter()
            .find(|name| connection.patterns.contains(&name.as_str()));
        let pattern = pattern
            .map(|pattern| format!(" for {pattern}"))
            .unwrap_or_default();
        match rule.tier {
            Tier::Admin => format!("{} (Admin){pattern}", rule.policy),
            Tier::Namespace => format!("{}{pattern}", rule.policy),
            Tier::Baseline => format!("{} (Baseline){pattern}", rule.policy),
        }
    };
    let mut text = match (decision.is_allowed, decision.rule) {
        (true, Some(rule)) => format!("allowed by {}", name(rule)),
        (false, Some(rule)) => format!("denied by {}", name(rule)),
        (true, None) if is_own_node(desired, connection.address) => {
            "allowed: the peer is its own node".to_owned()
        }
        (true, None) => "no policy isolates it".to_owned(),
        (false, None) => "denied: policies isolate it, and none allows this".to_owned(),
    };
    if let Some(rule) = decision.passed_by {
        text = format!("passed by {}, then {text}", name(rule));
    }
    let patterns = Vec::from_iter(subject.names());
    let resolved = Connection {
        patterns: &patterns,
        ..*connection
    };
    let is_outside = connection.identity.is_none() && !is_own_node(desired, connection.address);
    if !decision.is_allowed && is_outside && subject.decide(&resolved).is_allowed {
        text.push_str(
            "; a rule with names would allow it, had the node's DNS given this address for one",
        );
    }
    (decision.is_allowed, text)
}

fn pod_at(desired: &Desired, vpc: u32, address: IpAddr) -> Option<(String, &Endpoint)> {
    let mut endpoints = desired.endpoints.iter();
    let is_it =
        |endpoint: &Endpoint| endpoint.vpc.0 == vpc && endpoint.addresses.contains(&address);
    let ((namespace, name), endpoint) = endpoints.find(|(_, endpoint)| is_it(endpoint))?;
    Some((format!("{namespace}/{name}"), endpoint))
}
