//! The routes that answer with errors, for the doctor. Only counters that have ever seen an error are kept.

use std::{
    cmp::Reverse,
    collections::{BTreeSet, HashMap, VecDeque},
    time::Duration,
};

use fairlead_proto_proxy::{Mishap, RouteTraffic, TELLING_STATUSES, Traffic};
use fairlead_proxy_handle::Items;
use fairlead_views::vitals::{Rebuffed, RouteErrors};
use tokio::time::Instant;

const WINDOW: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_secs(5);
/// The leader adds up the nodes' errors, so this is below its own threshold.
const ERRORS_MIN: u64 = 2;
const PERCENT_MIN: u64 = 5;
const RULE_CHARS_MAX: usize = 100;
const BACKENDS_MAX: usize = 3;

/// The samples of the last [`WINDOW`], the oldest first.
#[derive(Default)]
pub(super) struct Errors(VecDeque<Sample>);

struct Sample {
    at: Instant,
    /// By the route's key.
    routes: HashMap<String, Counts>,
    /// Failed attempts, by the upstream's key.
    upstreams: HashMap<String, u64>,
    strays: Vec<String>,
    rebuffed: Vec<Rebuffed>,
}

/// A route's responses.
#[derive(Clone, Copy)]
struct Counts {
    requests: u64,
    errors: u64,
    /// The errors with each of [`TELLING_STATUSES`].
    telling: [u64; TELLING_STATUSES.len()],
    mishaps: [u64; Mishap::ALL.len()],
}

impl Counts {
    fn of(route: &RouteTraffic) -> Self {
        let count = |list: &[u64], index: usize| list.get(index).copied().unwrap_or(0);
        // Clients earn 400 and 404 all the time. They point to the route only if nothing else has ever come.
        let has_worked = route.statuses.iter().take(3).any(|count| *count > 0);
        let mut errors = count(&route.statuses, 4);
        let telling = std::array::from_fn(|index| match TELLING_STATUSES[index] {
            400 | 404 if has_worked => 0,
            500.. => count(&route.telling, index),
            _ => {
                errors += count(&route.telling, index);
                count(&route.telling, index)
            }
        });
        // A list of source ranges is meant to refuse some.
        let mishaps = Mishap::ALL.map(|mishap| match mishap {
            Mishap::NotAdmitted if has_worked => 0,
            _ => count(&route.mishaps, mishap as usize),
        });
        let lower = Mishap::ALL.into_iter().filter(|it| !it.is_server_error());
        errors += lower.map(|it| mishaps[it as usize]).sum::<u64>();
        Self {
            requests: route.statuses.iter().sum(),
            errors,
            telling,
            mishaps,
        }
    }

    /// `None` if the proxy has started anew.
    fn since(self, first: Self) -> Option<Self> {
        Some(Self {
            requests: self.requests.checked_sub(first.requests)?,
            errors: self.errors.checked_sub(first.errors)?,
            telling: std::array::from_fn(|index| {
                self.telling[index].saturating_sub(first.telling[index])
            }),
            mishaps: std::array::from_fn(|index| {
                self.mishaps[index].saturating_sub(first.mishaps[index])
            }),
        })
    }

    /// Without the statuses that blame the client.
    fn without_clients(mut self) -> Self {
        for (status, count) in TELLING_STATUSES.into_iter().zip(&mut self.telling) {
            if status < 500 {
                self.errors = self.errors.saturating_sub(std::mem::take(count));
            }
        }
        self
    }

    fn is_failing(&self) -> bool {
        self.errors >= ERRORS_MIN && self.errors * 100 >= self.requests * PERCENT_MIN
    }

    /// The mishap of most errors. A pod without gRPC answers 400 or 404, so such a request may count twice.
    fn mishap(self) -> Option<Mishap> {
        let mut all = Mishap::ALL.into_iter().zip(self.mishaps);
        Some(
            all.find(|(_, count)| *count > 0 && count * 2 >= self.errors)?
                .0,
        )
    }

    /// The status of most errors, or 0.
    fn status(self) -> u16 {
        let mut all = TELLING_STATUSES.into_iter().zip(self.telling);
        all.find(|(_, count)| count * 2 > self.errors)
            .map_or(0, |(status, _)| status)
    }
}

impl Errors {
    pub(super) fn sample(&mut self, traffic: &Traffic, now: Instant) {
        if self.0.back().is_some_and(|last| now - last.at < PAUSE) {
            return;
        }
        let routes = traffic.routes.iter().filter_map(|route| {
            let counts = Counts::of(route);
            (counts.errors > 0).then(|| (route.key.clone(), counts))
        });
        let mut upstreams = HashMap::<_, u64>::new();
        for endpoint in traffic.endpoints.iter().filter(|it| it.failures > 0) {
            *upstreams.entry(endpoint.upstream.clone()).or_default() += endpoint.failures;
        }
        self.0.retain(|sample| now - sample.at <= WINDOW);
        self.0.push_back(Sample {
            at: now,
            routes: routes.collect(),
            upstreams,
            strays: traffic.strays.clone(),
            rebuffed: Vec::from_iter(traffic.rebuffed.iter().cloned().map(|it| Rebuffed {
                kind: it.kind,
                route: it.route,
                url: it.url,
                detail: it.detail,
                is_public: it.is_public,
            })),
        });
    }

    pub(super) fn strays(&self) -> Vec<String> {
        self.0.back().map_or(Vec::new(), |last| last.strays.clone())
    }

    pub(super) fn rebuffed(&self) -> Vec<Rebuffed> {
        self.0
            .back()
            .map_or(Vec::new(), |last| last.rebuffed.clone())
    }

    /// The worst rule of each object, those with the most errors first.
    pub(super) fn list(&self, items: &Items) -> Vec<RouteErrors> {
        let failing = self.failing().into_iter();
        let mut all = Vec::from_iter(failing.filter_map(|(key, counts)| {
            let route = super::route(items, key)?;
            let origin = route.origin.as_ref()?;
            let keys = || route.targets.iter().map(|target| &target.upstream);
            let names = keys().filter_map(|key| Some(super::upstream(items, key)?.name.clone()));
            Some(RouteErrors {
                kind: origin.kind.clone(),
                namespace: origin.namespace.clone(),
                name: origin.name.clone(),
                rule: origin.rule.chars().take(RULE_CHARS_MAX).collect(),
                backends: names.take(BACKENDS_MAX).collect(),
                requests: counts.requests,
                errors: counts.errors.min(counts.requests),
                mishap: counts.mishap().map(Mishap::name).unwrap_or_default(),
                status: counts.status(),
                unanswered: keys().map(|key| self.unanswered(key)).sum(),
            })
        }));
        let mut objects = BTreeSet::new();
        all.retain(|it| objects.insert((it.kind.clone(), it.namespace.clone(), it.name.clone())));
        all
    }

    /// Each route's key and counts. It counts from its first sample, and a proxy that starts anew from 0.
    fn failing(&self) -> Vec<(&str, Counts)> {
        let latest = self.0.back().into_iter().flat_map(|last| &last.routes);
        let mut all = Vec::from_iter(latest.filter_map(|(key, counts)| {
            let first = self.0.iter().find_map(|sample| sample.routes.get(key))?;
            let counts = counts.since(*first)?;
            // The doctor ignores clients' errors that no setting explains, so those must hide no others.
            let mut views = [counts.without_clients(), counts].into_iter();
            Some((key.as_str(), views.find(Counts::is_failing)?))
        }));
        all.sort_by_key(|&(key, counts)| {
            let is_clients = (400..500).contains(&counts.status());
            (is_clients, Reverse(counts.errors), key)
        });
        all
    }

    fn unanswered(&self, upstream: &str) -> u64 {
        let count = |sample: Option<&Sample>| sample?.upstreams.get(upstream).copied();
        let [first, last] = [self.0.front(), self.0.back()].map(|it| count(it).unwrap_or(0));
        last.saturating_sub(first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn not_found_is_an_error_only_of_a_route_that_has_never_worked() {
        for (good, telling, expected) in [
            (0, [0, 9, 0, 0, 0], (9, 404)),
            (1, [0, 9, 0, 0, 0], (0, 0)),
            (1, [0, 5, 4, 0, 0], (4, 413)),
        ] {
            let counts = Counts::of(&RouteTraffic {
                statuses: vec![0, good, 0, 9, 0],
                telling: telling.to_vec(),
                ..RouteTraffic::default()
            });
            assert_eq!((counts.errors, counts.status()), expected);
        }
    }

    #[test]
    fn programs_own_rate_limit_hides_no_server_error() {
        let (mut errors, start) = (Errors::default(), Instant::now());
        for round in [1, 2] {
            let route = |key: &str, limited: u64, failed: u64| RouteTraffic {
                key: key.to_owned(),
                statuses: vec![0, round, 0, round * limited, round * failed],
                telling: vec![0, 0, 0, round * limited, 0],
                ..RouteTraffic::default()
            };
            let traffic = Traffic {
                routes: vec![route("limited", 500, 0), route("both", 60, 30)],
                ..Traffic::default()
            };
            errors.sample(&traffic, start + Duration::from_secs(10 * round));
        }
        let all = errors.failing().into_iter();
        let all = Vec::from_iter(all.map(|(key, it)| (key, it.errors, it.status())));
        assert_eq!(all, [("both", 30, 0), ("limited", 500, 429)]);
    }

    #[test]
    fn only_a_share_of_recent_errors_counts() {
        let (mut errors, start) = (Errors::default(), Instant::now());
        for (seconds, good, bad, expected) in [
            (0, 0, 50, None),
            (10, 10, 60, Some((20, 10))),
            (20, 1000, 61, None),
            (50, 1000, 65, Some((4, 4))),
            (60, 0, 1, None),
        ] {
            let route = RouteTraffic {
                statuses: vec![0, good, 0, 0, bad],
                ..RouteTraffic::default()
            };
            let traffic = Traffic {
                routes: vec![route],
                ..Traffic::default()
            };
            errors.sample(&traffic, start + Duration::from_secs(seconds));
            let found = errors
                .failing()
                .first()
                .map(|it| (it.1.requests, it.1.errors));
            assert_eq!(found, expected, "after {seconds} s");
        }
    }
}
