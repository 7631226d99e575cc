//! Sums the traffic of the proxies' routes.

use std::collections::HashMap;

use super::OnNode;
use crate::http::{Backend, Route, Traffic};

/// Lists each route once, by object. The first node that has a route describes it.
pub fn http_routes(replies: Vec<OnNode<Vec<Route>>>) -> Vec<Route> {
    let mut indices = HashMap::new();
    let mut merged: Vec<Route> = Vec::new();
    for route in replies.into_iter().flat_map(|reply| reply.body) {
        let index = *indices.entry(route.key.clone()).or_insert(merged.len());
        let Some(sum) = merged.get_mut(index) else {
            merged.push(route);
            continue;
        };
        sum.nodes.extend(route.nodes);
        add_traffic(&mut sum.traffic, route.traffic);
        for (sum, backend) in sum.backends.iter_mut().zip(route.backends) {
            // A node that lags may still have other backends.
            if sum.name == backend.name {
                add_endpoints(sum, backend);
            }
        }
    }
    merged.sort_by(|a, b| (&a.object, &a.kind).cmp(&(&b.object, &b.kind)));
    merged
}

fn add_traffic(sum: &mut Traffic, other: Traffic) {
    sum.requests += other.requests;
    sum.duration_sum_us += other.duration_sum_us;
    let rate = sum.requests_per_second + other.requests_per_second;
    sum.requests_per_second = (rate * 1000.0).round() / 1000.0;
    for (sum, count) in sum.statuses.iter_mut().zip(other.statuses) {
        *sum += count;
    }
    // Proxies of different releases may have different bounds.
    sum.durations.extend(other.durations);
    (sum.durations).sort_by_key(|bucket| bucket.up_to_us.unwrap_or(u64::MAX));
    sum.durations.dedup_by(|later, kept| {
        let is_same = later.up_to_us == kept.up_to_us;
        if is_same {
            kept.requests += later.requests;
            kept.above_us = kept.above_us.min(later.above_us);
        }
        is_same
    });
}

fn add_endpoints(sum: &mut Backend, other: Backend) {
    let (Some(endpoints), Some(more)) = (&mut sum.endpoints, other.endpoints) else {
        return;
    };
    endpoints.extend(more);
    endpoints.sort_by(|a, b| (&a.name, &a.address).cmp(&(&b.name, &b.address)));
    endpoints.dedup_by(|later, kept| {
        let is_same = later.name == kept.name && later.address == kept.address;
        if is_same {
            kept.requests += later.requests;
            kept.failures += later.failures;
            kept.active += later.active;
            kept.ejected_by.append(&mut later.ejected_by);
        }
        is_same
    });
}
