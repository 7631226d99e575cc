//! The VPC and the endpoints of an upstream.

use std::{collections::BTreeMap, net::IpAddr};

use fairlead_api::balancing::Percents;
use fairlead_api::balancing::sleep::{self, Phase};
use fairlead_api::tenancy::TrustLevel;
use fairlead_ingress::{IngressServiceName, ServicePort, Wiring};
use fairlead_objects::Cache;
use fairlead_proto::octets;
use fairlead_proto_proxy::{self as proxy, Upstream};
use ipnetwork::IpNetwork;
use k8s_openapi::api::{core::v1::Service, discovery::v1::Endpoint};

use crate::{addresses::is_usable, networks::DEFAULT_VPC};

pub(super) fn complete(
    bare: &Upstream,
    port: &ServicePort,
    wiring: &Wiring,
    cache: &Cache,
) -> Upstream {
    // The pods of a VPC that does not exist have no network.
    let Some(vpc) = cache.vpc_of(&port.service.namespace) else {
        return bare.clone();
    };
    let service = cache.services.get(&port.service);
    let families = service.and_then(|service| service.spec.as_ref()?.ip_families.as_ref());
    let prefers_ipv6 = families
        .and_then(|all| all.first())
        .is_some_and(|first| first == "IPv6");
    let mut listed = wiring.endpoints(cache, port, "TCP");
    if vpc.0 != DEFAULT_VPC {
        let subnets = cache.ranges_of(cache.vpc_name_of(&port.service.namespace));
        listed.retain(|(address, ..)| is_inside(*address, &subnets));
    }
    let mut sleeper = service.filter(|service| sleep::is_sleeper(service));
    if cache.trust_level_of(&port.service.namespace) == TrustLevel::Tenant {
        // The ClusterIP of such a Service leads to the proxies too.
        let has_proxy = listed.iter().any(|(_, _, endpoint, _)| is_proxy(endpoint));
        sleeper = sleeper
            .filter(|service| !has_proxy && IngressServiceName::of_service(service).is_none());
        listed.retain(|(_, _, endpoint, _)| !is_proxy(endpoint));
    }
    let mut upstream = Upstream {
        vpc: vpc.0,
        endpoints: choose(listed, prefers_ipv6, &wiring.percents(&port.service)),
        ..bare.clone()
    };
    if let Some(service) = sleeper {
        upstream.sleeper = port.service.to_string();
        if Phase::of(service).is_some() {
            upstream.is_asleep = true;
            upstream.endpoints = Vec::from_iter(cluster_ip(service, port));
        }
    }
    upstream
}

/// The ClusterIP of a port, as an endpoint. The node holds a connection to it, and wakes the Service.
fn cluster_ip(service: &Service, port: &ServicePort) -> Option<proxy::Endpoint> {
    let spec = service.spec.as_ref()?;
    let mut ports = spec.ports.iter().flatten();
    let own = ports.find(|own| own.name.as_deref().unwrap_or_default() == port.port_name)?;
    Some(proxy::Endpoint {
        address: octets(spec.cluster_ip.as_ref()?.parse().ok()?),
        port: own.port.try_into().ok()?,
        name: format!("{} (asleep)", port.service.name),
        ..proxy::Endpoint::default()
    })
}

/// Users write EndpointSlices. A tenant's must not lead the proxy to a node, to a peered VPC or to the outside.
fn is_inside(address: IpAddr, subnets: &[IpNetwork]) -> bool {
    subnets
        .iter()
        .any(|range| range.contains(address.to_canonical()))
}

/// The endpoints of a Gateway's own Service are the proxies. A route to it would pass one request around without end.
pub(crate) fn is_proxy(endpoint: &Endpoint) -> bool {
    let target = endpoint.target_ref.as_ref();
    target.is_some_and(|target| target.kind.as_deref() == Some("Node"))
}

/// The ready endpoints, or else the terminating ones that still serve (KEP-1669). They are of one family, because a
/// pod is listed in each. The weight 0 drains an endpoint.
fn choose(
    listed: Vec<(IpAddr, u16, &Endpoint, u32)>,
    prefers_ipv6: bool,
    percents: &Percents,
) -> Vec<proxy::Endpoint> {
    let mut by_rank: BTreeMap<(bool, bool), BTreeMap<_, &Endpoint>> = BTreeMap::new();
    for (address, port, endpoint, weight) in listed {
        let conditions = endpoint.conditions.clone().unwrap_or_default();
        let is_ready = conditions.ready != Some(false);
        let is_leaving = conditions.serving == Some(true) && conditions.terminating == Some(true);
        if (is_ready || is_leaving) && weight > 0 && is_reachable(address) {
            let rank = (is_ready, address.is_ipv6() == prefers_ipv6);
            by_rank
                .entry(rank)
                .or_default()
                .insert((address, port), endpoint);
        }
    }
    let best = by_rank.into_values().next_back().unwrap_or_default();
    let endpoints = best.into_iter().map(|((address, port), endpoint)| {
        let pod = endpoint
            .target_ref
            .as_ref()
            .and_then(|target| target.name.clone());
        proxy::Endpoint {
            address: octets(address),
            port: port.into(),
            name: pod.unwrap_or_else(|| address.to_string()),
            node: endpoint.node_name.clone().unwrap_or_default(),
            slow_start_percent: percents.get(&address).copied().unwrap_or(0),
        }
    });
    endpoints.collect()
}

/// A hand-made slice must not lead the proxy to its own host or link.
fn is_reachable(address: IpAddr) -> bool {
    let address = address.to_canonical();
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    is_usable(&address) && !address.is_loopback() && !is_link_local
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn tenants_endpoint_must_lie_in_its_own_subnets() {
        let subnets: [IpNetwork; 2] =
            ["10.0.0.0/24", "fd00::/64"].map(|range| range.parse().unwrap());
        for (address, expected) in [
            ("10.0.0.5", true),
            ("fd00::5", true),
            ("10.0.1.5", false),
            ("198.18.0.101", false),
            ("::ffff:198.18.0.101", false),
        ] {
            assert_eq!(
                is_inside(address.parse().unwrap(), &subnets),
                expected,
                "{address}"
            );
        }
    }

    #[test]
    fn ready_endpoints_of_one_family_come_before_leaving_ones() {
        let (ready, starting) = (json!({}), json!({"ready": false}));
        let leaving = json!({"ready": false, "serving": true, "terminating": true});
        let check = |listed: &[(&str, &Value, u32)], expected: &[&str]| {
            let endpoints = Vec::<Endpoint>::from_iter(listed.iter().map(|(_, conditions, _)| {
                serde_json::from_value(json!({"addresses": [], "conditions": conditions})).unwrap()
            }));
            let listed = listed.iter().zip(&endpoints);
            let listed = listed
                .map(|((address, _, weight), one)| (address.parse().unwrap(), 80, one, *weight));
            let chosen = choose(listed.collect(), false, &Percents::new());
            assert_eq!(
                Vec::from_iter(chosen.iter().map(|one| one.name.as_str())),
                expected
            );
        };
        check(
            &[("10.0.0.1", &ready, 1), ("10.0.0.2", &leaving, 1)],
            &["10.0.0.1"],
        );
        check(
            &[("10.0.0.1", &starting, 1), ("10.0.0.2", &leaving, 1)],
            &["10.0.0.2"],
        );
        check(
            &[("10.0.0.1", &ready, 0), ("10.0.0.2", &ready, 1)],
            &["10.0.0.2"],
        );
        check(
            &[("10.0.0.1", &ready, 1), ("fd00::1", &ready, 1)],
            &["10.0.0.1"],
        );
        check(
            &[("10.0.0.1", &leaving, 1), ("fd00::1", &ready, 1)],
            &["fd00::1"],
        );
        check(
            &[("::ffff:127.0.0.1", &ready, 1), ("169.254.64.1", &ready, 1)],
            &[],
        );
    }
}
