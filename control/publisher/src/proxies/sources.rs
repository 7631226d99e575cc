//! Whom a listener admits at the nodes' own ports.
//!
//! The balancer applies a Service's source ranges and lists only at its VIPs. A client can also connect to the listener's
//! port at a node, and the proxy cannot tell the two ways apart. So it applies the same rules again.

use fairlead_api::{balancing, network::DEFAULT_VPC, tenancy::TrustLevel};
use fairlead_objects::{Cache, Object};
use fairlead_proto_proxy::Sources;
use ipnetwork::IpNetwork;
use k8s_openapi::api::core::v1::Service;

/// Each listener has a copy. Longer ranges or lists hold only at the VIPs.
const PREFIXES_MAX: usize = 256;

/// `None` if an ingress Service restricts nobody, or if its namespace is not separated.
pub(super) fn of(service: &Service, cache: &Cache) -> Option<Sources> {
    if cache.trust_level_of(&service.object_name().namespace) == TrustLevel::Trusted {
        return None;
    }
    let ranges = crate::balancing::source_ranges(service);
    let mut sources = Sources {
        ranges: bounded(ranges.iter()).unwrap_or_default(),
        ..Sources::default()
    };
    let (guard, _) = balancing::guard(service.metadata.annotations.as_ref());
    let listed = |names: &[String]| {
        let parts = cache.prefix_lists.iter();
        let parts = parts.filter(|part| names.iter().any(|name| name == part.list()));
        bounded(parts.flat_map(|part| &part.spec.prefixes))
    };
    if !(guard.allow_lists.is_empty() && guard.block_lists.is_empty())
        && let Some(exempt) = listed(&guard.exempt_lists)
    {
        let allowed = listed(&guard.allow_lists).filter(|_| !guard.allow_lists.is_empty());
        sources.has_allow_lists = allowed.is_some();
        sources.allowed = allowed.unwrap_or_default();
        sources.blocked = listed(&guard.block_lists).unwrap_or_default();
        // A guard does not cover the cluster's own sockets.
        let of_pods = cache.ranges_of(DEFAULT_VPC);
        sources.exempt = exempt;
        sources
            .exempt
            .extend(of_pods.iter().map(ToString::to_string));
    }
    let restricts =
        !sources.ranges.is_empty() || sources.has_allow_lists || !sources.blocked.is_empty();
    // A masqueraded pod of the proxy's own node appears at the VIP, after the balancer has checked its node's address.
    let vips = Vec::from_iter(crate::compile::allocated_vips(service).map(|vip| vip.to_string()));
    if !sources.ranges.is_empty() {
        sources.ranges.extend_from_slice(&vips);
    }
    sources.exempt.extend(vips);
    restricts.then_some(sources)
}

/// The addresses of all nodes. With `nat`, they stand for clients that the first node has already checked.
pub(super) fn of_nodes(cache: &Cache) -> Vec<String> {
    let statuses = cache.nodes.iter().filter_map(|node| node.status.as_ref());
    let addresses = statuses.flat_map(|status| status.addresses.iter().flatten());
    let addresses = addresses.filter_map(|one| one.address.parse::<std::net::IpAddr>().ok());
    addresses.map(|address| address.to_string()).collect()
}

/// The valid prefixes, unless there are too many.
fn bounded<'a>(texts: impl Iterator<Item = &'a String>) -> Option<Vec<String>> {
    let valid = texts.filter(|text| text.parse::<IpNetwork>().is_ok());
    let prefixes = Vec::from_iter(valid.take(PREFIXES_MAX + 1).cloned());
    (prefixes.len() <= PREFIXES_MAX).then_some(prefixes)
}
