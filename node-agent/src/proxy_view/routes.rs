//! The view `http`: routes with their traffic.

use std::{
    collections::{BTreeSet, HashMap},
    net::SocketAddr,
};

use fairlead_proto::from_octets;
use fairlead_proto_proxy::{
    self as proto, EndpointTraffic, RouteTraffic, Traffic, item::Value, r#match::Path,
};
use fairlead_proxy_handle::Items;
use fairlead_views::http;

use super::{Rates, value};

/// By the upstream's key and the endpoint's name.
type EndpointCounts<'a> = HashMap<(&'a str, &'a str), &'a EndpointTraffic>;

/// All routes, or those of the objects called `object` with their endpoints. Each object's routes are in its own order.
pub(super) fn list(
    items: &Items,
    traffic: &Traffic,
    rates: &Rates,
    node: &str,
    object: Option<&str>,
) -> Vec<http::Route> {
    let counts = traffic.routes.iter().map(|one| (one.key.as_str(), one));
    let counts: HashMap<&str, &RouteTraffic> = counts.collect();
    let of_endpoints: EndpointCounts<'_> = (traffic.endpoints.iter())
        .map(|one| ((one.upstream.as_str(), one.name.as_str()), one))
        .collect();
    let mut routes = Vec::new();
    for (key, item) in items {
        let Some(Value::Route(route)) = &item.value else {
            continue;
        };
        let origin = route.origin.clone().unwrap_or_default();
        let name = format!("{}/{}", origin.namespace, origin.name);
        if object.is_some_and(|wanted| wanted != name) {
            continue;
        }
        let backends = route.targets.iter().map(|target| {
            let upstream = super::upstream(items, &target.upstream);
            let listed = |one| endpoints(&target.upstream, one, &of_endpoints, node);
            http::Backend {
                name: upstream.map(|one| one.name.clone()),
                weight: target.weight,
                endpoints: object.map(|_| upstream.map(listed).unwrap_or_default()),
            }
        });
        let counted = counts.get(key.as_str());
        let counted = counted.map(|one| summary(one, &traffic.duration_bounds));
        let redirect = route.filters.as_ref().and_then(|all| all.redirect.as_ref());
        let (hosts, ports) = hosts_and_ports(items, route);
        let listed = http::Route {
            key: key.clone(),
            kind: origin.kind,
            object: name,
            rule: origin.rule,
            hosts,
            ports,
            matches: route.matches.iter().map(written).collect(),
            status: match (route.status, redirect.map(|redirect| redirect.status)) {
                (0, Some(0)) => Some(302),
                (0, of_redirect) => of_redirect,
                (fixed, _) => Some(fixed),
            },
            backends: backends.collect(),
            traffic: http::Traffic {
                requests_per_second: rates.per_second(key),
                ..counted.unwrap_or_default()
            },
            nodes: vec![node.to_owned()],
        };
        routes.push((route.position, listed));
    }
    routes.sort_by_key(|(position, _)| *position);
    routes.into_iter().map(|(_, route)| route).collect()
}

/// A route's hosts and ports.
fn hosts_and_ports(items: &Items, route: &proto::Route) -> (Vec<String>, Vec<u32>) {
    let (mut hosts, mut ports) = (BTreeSet::new(), BTreeSet::new());
    for attachment in &route.attachments {
        let Some(Value::Site(site)) = value(items, &attachment.site) else {
            continue;
        };
        if let Some(Value::Listener(listener)) = value(items, &site.listener) {
            ports.insert(listener.public_port);
        }
        let names = match attachment.hostnames.as_slice() {
            [] => std::slice::from_ref(&site.hostname),
            names => names,
        };
        let names = names.iter().map(String::as_str);
        hosts.extend(names.map(|name| if name.is_empty() { "*" } else { name }));
    }
    let hosts = hosts.into_iter().map(str::to_owned);
    (hosts.collect(), ports.into_iter().collect())
}

/// Names the headers, cookies and parameters that a match needs, but not their values.
fn written(matched: &proto::Match) -> String {
    let mut text = match &matched.path {
        None => "/".to_owned(),
        Some(Path::Exact(path)) => format!("={path}"),
        Some(Path::Prefix(path)) => path.clone(),
        Some(Path::TextPrefix(path)) => format!("{path}*"),
        Some(Path::Pattern(path)) => format!("~{path}"),
    };
    if !matched.method.is_empty() {
        text = format!("{} {text}", matched.method);
    }
    let fields = [&matched.headers, &matched.cookies, &matched.query];
    for field in fields.into_iter().flatten() {
        text.extend([" +", field.name.as_str()]);
    }
    text
}

fn summary(counts: &RouteTraffic, bounds_us: &[u64]) -> http::Traffic {
    let buckets = counts.durations.iter().enumerate();
    let buckets = buckets.map(|(index, &requests)| http::Bucket {
        above_us: bounds_us.iter().take(index).next_back().map_or(0, |us| *us),
        up_to_us: bounds_us.get(index).copied(),
        requests,
    });
    http::Traffic {
        requests: counts.statuses.iter().sum(),
        requests_per_second: 0.0,
        statuses: std::array::from_fn(|class| counts.statuses.get(class).map_or(0, |n| *n)),
        durations: buckets.filter(|bucket| bucket.requests > 0).collect(),
        duration_sum_us: counts.duration_sum_us,
    }
}

fn endpoints(
    key: &str,
    upstream: &proto::Upstream,
    counts: &EndpointCounts<'_>,
    own_node: &str,
) -> Vec<http::Endpoint> {
    let unused = EndpointTraffic::default();
    let pods = upstream.endpoints.iter();
    let pods = pods.filter_map(|pod| {
        Some((
            &pod.name,
            address(pod)?,
            pod.node.as_str(),
            pod.slow_start_percent,
        ))
    });
    let external = Some(&upstream.external).filter(|host| !host.is_empty());
    let all = pods.chain(external.map(|host| (host, host.clone(), "", 0)));
    all.map(|(name, address, node, percent)| {
        let counts = counts
            .get(&(key, name.as_str()))
            .copied()
            .unwrap_or(&unused);
        http::Endpoint {
            name: name.clone(),
            address,
            node: (!node.is_empty()).then(|| node.to_owned()),
            requests: counts.requests,
            failures: counts.failures,
            active: counts.active.into(),
            ejected_by: Vec::from_iter(counts.ejected.then(|| own_node.to_owned())),
            slow_start_percent: (percent > 0).then_some(percent),
        }
    })
    .collect()
}

fn address(endpoint: &proto::Endpoint) -> Option<String> {
    let ip = from_octets(&endpoint.address)?;
    Some(SocketAddr::new(ip, endpoint.port.try_into().ok()?).to_string())
}
