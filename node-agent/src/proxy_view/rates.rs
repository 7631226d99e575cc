//! Requests a second, from samples of the routes' counters. As for Services, a sample is a quarter of the average.

use std::{collections::HashMap, sync::Arc};

use fairlead_proto_proxy::Traffic;
use fairlead_proxy_handle::Items;
use fairlead_views::usage::RouteRate;
use tokio::time::Instant;

/// Cloning takes constant time.
#[derive(Clone, Default)]
pub(super) struct Rates {
    sampled: Option<Instant>,
    /// Whether there were two samples.
    is_known: bool,
    /// By the route's key.
    routes: Arc<HashMap<String, Rate>>,
}

#[derive(Clone, Copy, Default)]
struct Rate {
    requests: u64,
    /// Thousandths of a request a second.
    millis: u64,
}

impl Rates {
    pub(super) fn sample(&mut self, traffic: &Traffic, now: Instant) {
        let window_s = self.sampled.map(|then| (now - then).as_secs_f64());
        let routes = traffic.routes.iter().map(|route| {
            let before = self.routes.get(&route.key).copied().unwrap_or_default();
            let requests: u64 = route.statuses.iter().sum();
            // A proxy that has started anew counts from 0.
            let new = requests.checked_sub(before.requests).unwrap_or(requests);
            let latest = window_s.map_or(0, |window_s| (new as f64 * 1000.0 / window_s) as u64);
            // An average that began at 0 would make autoscalers shrink after each start of the agent.
            let millis = if self.is_known {
                before.millis.saturating_mul(3).saturating_add(latest) / 4
            } else {
                latest
            };
            (route.key.clone(), Rate { requests, millis })
        });
        *self = Self {
            routes: Arc::new(routes.collect()),
            is_known: window_s.is_some(),
            sampled: Some(now),
        };
    }

    pub(super) fn per_second(&self, key: &str) -> f64 {
        self.routes.get(key).map_or(0, |rate| rate.millis) as f64 / 1000.0
    }

    /// Divides each busy route's rate among its backends, by weight. `None` until there were two samples.
    pub(super) fn by_backend(&self, items: &Items) -> Option<Vec<RouteRate>> {
        if !self.is_known {
            return None;
        }
        let mut rates = Vec::new();
        for (key, rate) in self.routes.iter().filter(|(_, rate)| rate.millis > 0) {
            let Some(route) = super::route(items, key) else {
                continue;
            };
            let origin = route.origin.clone().unwrap_or_default();
            let whole = RouteRate {
                kind: origin.kind,
                object: format!("{}/{}", origin.namespace, origin.name),
                rule: origin.rule,
                backend: String::new(),
                millis_per_second: rate.millis,
            };
            let weighted = route.targets.iter().filter(|target| target.weight > 0);
            let weights: f64 = weighted.clone().map(|one| f64::from(one.weight)).sum();
            rates.extend(weighted.map(|target| {
                let upstream = super::upstream(items, &target.upstream);
                let share = rate.millis as f64 * f64::from(target.weight) / weights;
                RouteRate {
                    backend: upstream.map(|one| one.name.clone()).unwrap_or_default(),
                    millis_per_second: share.round() as u64,
                    ..whole.clone()
                }
            }));
            if weights == 0.0 {
                rates.push(whole);
            }
        }
        Some(rates)
    }
}
