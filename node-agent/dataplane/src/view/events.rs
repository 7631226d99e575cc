//! The view `events`: new flows and drops, with the names of pods and services.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};

use fairlead_dataplane_common::{DropReason, FlowEvent, OBSERVED_FROM_POD, OBSERVED_IN_AUDIT};
use fairlead_plan::desired::{DEFAULT_NETWORK, Desired};
use fairlead_types::VpcId;
use fairlead_views::flows::{Event, Verdict, matches_pod};
use fairlead_views::query;
use ipnetwork::IpNetwork;

use super::names::{is_named, pod_names, protocol_name, vpc_name};
use crate::Error;
use crate::kernel::sys;
use crate::state::State;

/// Adds names to `events` and applies the filters of `query`.
pub(crate) fn events(
    state: &State,
    events: &[FlowEvent],
    query: &query::Events,
) -> Result<Vec<Event>, Error> {
    let [pod, service, vpc] = [&query.pod, &query.service, &query.vpc].map(Option::as_deref);
    let now = sys::coarse_now().map_err(Error::Clock)?;
    let pods = pod_names(state);
    let nodes = node_names(state);
    let rows = events.iter().filter_map(|event| {
        let flow = &event.flow;
        let reason = DropReason::from_number(event.reason);
        let verdict = if event.reason == 0 {
            Verdict::Forwarded
        } else if event.hook == OBSERVED_IN_AUDIT {
            Verdict::Audited
        } else {
            Verdict::Dropped
        };
        let is_from_pod = event.hook == OBSERVED_FROM_POD
            || verdict == Verdict::Audited && reason == Some(DropReason::PolicyEgress);
        let end = |address: IpAddr, port_be: u16| {
            let name = pods.get(&(flow.vpc, address)).map(String::as_str);
            let name = name.or_else(|| nodes.get(&address).copied());
            (name, SocketAddr::new(address, u16::from_be(port_be)))
        };
        let from = end(flow.source.into(), flow.source_port_be);
        let to = end(flow.destination.into(), flow.destination_port_be);
        let network = vpc_name(state, VpcId(flow.vpc));
        let asked = service_at(state, event, to.1);
        let has = |wanted: &str| {
            [&from, &to].into_iter().any(|(name, at)| {
                name.is_some_and(|name| matches_pod(name, wanted)) || at.ip().to_string() == wanted
            })
        };
        let is_wanted = pod.is_none_or(has)
            && service
                .is_none_or(|wanted| asked.as_deref().is_some_and(|name| is_named(name, wanted)))
            && vpc.is_none_or(|wanted| wanted == network || wanted == flow.vpc.to_string())
            && query
                .verdict
                .as_deref()
                .is_none_or(|wanted| wanted == verdict.name());
        is_wanted.then(|| {
            let age = now.as_nanos().saturating_sub(u128::from(event.seen_ns));
            Event {
                age_ms: u64::try_from(age / 1_000_000).unwrap_or(u64::MAX),
                seen: if is_from_pod {
                    "from pod".to_owned()
                } else {
                    "arriving".to_owned()
                },
                vpc: network,
                protocol: protocol_name(flow.protocol),
                from: from.1,
                from_name: from.0.map(str::to_owned),
                to: to.1,
                to_name: to.0.map(str::to_owned),
                service: asked,
                verdict,
                drop_reason: reason.map(|reason| reason.name().to_owned()),
            }
        })
    });
    Ok(rows.collect())
}

fn node_names(state: &State) -> HashMap<IpAddr, &str> {
    let nodes = state
        .desired
        .iter()
        .flat_map(|desired: &Desired| &desired.nodes);
    let addresses = nodes.flat_map(|(name, node)| {
        let addresses = node.addresses();
        addresses.map(move |address| (address, name.as_str()))
    });
    addresses.collect()
}

/// Names the service that has `to` as a frontend, or else as a backend.
fn service_at(state: &State, event: &FlowEvent, to: SocketAddr) -> Option<String> {
    let desired = state.desired.as_ref()?;
    let at = |vpc| {
        (
            vpc,
            IpNetwork::from(to.ip()),
            event.flow.protocol,
            to.port(),
        )
    };
    let asked = desired.frontends.get(&at(VpcId(event.flow.vpc)));
    let asked = asked.or_else(|| desired.frontends.get(&at(DEFAULT_NETWORK)));
    if let Some(owner) = asked {
        return Some(desired.services.get(&owner.service)?.name.clone());
    }
    let mut services = desired.services.values();
    let reached = services.find(|service| {
        let mut backends = service.backends.values();
        service.protocol == event.flow.protocol
            && backends.any(|backend| (backend.address, backend.port) == (to.ip(), to.port()))
    });
    reached.map(|service| service.name.clone())
}
