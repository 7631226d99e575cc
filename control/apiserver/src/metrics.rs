//! Counts requests, for `/metrics`.

pub(crate) mod state;

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Instant,
};

use fairlead_api::{catalog::Catalog, resource::Subresource};
use fairlead_metrics::{
    Histogram, Label, Page,
    Type::{self, Counter, Gauge},
};
use http::{Method, StatusCode};

use crate::{paths, query::Query, request::Target};

/// Upstream's bounds, which its dashboards and alerts name, and two smaller ones.
const DURATION_BOUNDS_S: [f64; 25] = [
    0.0002, 0.001, 0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0,
    6.0, 8.0, 10.0, 15.0, 20.0, 30.0, 45.0, 60.0,
];

/// The objectives of kube-prometheus' alerts are 1, 5 and 30 s.
const OBJECTIVE_BOUNDS_S: [f64; 8] = [0.005, 0.025, 0.1, 0.4, 1.0, 5.0, 30.0, 60.0];

/// The labels of a request. [`describe`] joins their values by commas, which no served name contains.
#[rustfmt::skip]
const LABELS: [&str; 8] = ["component", "dry_run", "group", "resource", "scope", "subresource", "verb", "version"];

/// The numbers of this member's requests.
#[derive(Default)]
pub(crate) struct Metrics {
    /// By labels.
    series: Mutex<HashMap<String, Series>>,
    /// Reading and mutating requests that have no response yet.
    inflight: [AtomicU64; 2],
}

struct Series {
    /// With [`DURATION_BOUNDS_S`], and with [`OBJECTIVE_BOUNDS_S`].
    durations: Arc<[Histogram; 2]>,
    codes: BTreeMap<StatusCode, u64>,
}

/// A request until its response begins.
pub(crate) struct Inflight<'a> {
    metrics: &'a Metrics,
    is_mutating: bool,
    begun: Instant,
}

impl Metrics {
    pub(crate) fn begin(&self, method: &Method) -> Inflight<'_> {
        let is_mutating = !method.is_safe();
        self.inflight[usize::from(is_mutating)].fetch_add(1, Relaxed);
        Inflight {
            metrics: self,
            is_mutating,
            begun: Instant::now(),
        }
    }

    fn series(&self) -> MutexGuard<'_, HashMap<String, Series>> {
        self.series.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn write(&self, page: &mut Page) {
        let copy = |(labels, series): (&String, &Series)| {
            (
                labels.clone(),
                (Arc::clone(&series.durations), series.codes.clone()),
            )
        };
        let all: BTreeMap<_, _> = self.series().iter().map(copy).collect();
        let mut family = page.family(
            "apiserver_request_total",
            Counter,
            "Requests that got a response.",
        );
        for (labels, (_, codes)) in &all {
            let labels = named(labels);
            for (code, count) in codes {
                family.sample_with(&[("code", code.as_str())], &labels, count);
            }
        }
        let help = "Requests that were turned away for the load, or ran out of time.";
        let mut family = page.family("apiserver_request_terminations_total", Counter, help);
        for (labels, (_, codes)) in &all {
            let labels = named(labels);
            for (code, count) in codes
                .iter()
                .filter(|(code, _)| is_termination(&labels, **code))
            {
                family.sample_with(&[("code", code.as_str())], &labels, count);
            }
        }
        let help = "The time until a response begins.";
        let mut family = page.family("apiserver_request_duration_seconds", Type::Histogram, help);
        for (labels, (durations, _)) in &all {
            family.histogram(&named(labels), &durations[0]);
        }
        let name = "apiserver_request_sli_duration_seconds";
        let mut family = page.family(name, Type::Histogram, help);
        // The objectives hold only for resources. A scrape or a search of logs may take longer.
        for (labels, (durations, _)) in all.iter().filter(|it| it.0.starts_with("apiserver,")) {
            family.histogram(&named(labels), &durations[1]);
        }
        let (name, help) = (
            "apiserver_current_inflight_requests",
            "Requests without a response yet.",
        );
        let mut family = page.family(name, Gauge, help);
        for (kind, count) in ["readOnly", "mutating"].into_iter().zip(&self.inflight) {
            family.sample(&[("request_kind", kind)], count.load(Relaxed));
        }
    }
}

impl Inflight<'_> {
    /// Counts the request under `labels`, which come from [`describe`].
    pub(crate) fn end(self, labels: String, code: StatusCode) {
        let duration = self.begun.elapsed();
        let mut all = self.metrics.series();
        let series = all.entry(labels).or_insert_with(|| Series {
            durations: Arc::new([
                Histogram::new(&DURATION_BOUNDS_S),
                Histogram::new(&OBJECTIVE_BOUNDS_S),
            ]),
            codes: BTreeMap::new(),
        });
        series
            .durations
            .iter()
            .for_each(|one| one.observe(duration));
        *series.codes.entry(code).or_default() += 1;
    }
}

impl Drop for Inflight<'_> {
    fn drop(&mut self) {
        self.metrics.inflight[usize::from(self.is_mutating)].fetch_sub(1, Relaxed);
    }
}

/// The values of a request's [`LABELS`]. They name only what this server serves, so a client cannot invent series.
pub(crate) fn describe<B>(catalog: &Catalog, request: &http::Request<B>) -> String {
    let query = request
        .uri()
        .query()
        .filter(|text| text.contains("watch") || text.contains("dryRun"));
    let query = Query::parse(query);
    let mut verb = match request.method().as_str() {
        "GET" | "HEAD" => "GET",
        known @ ("POST" | "PUT" | "PATCH" | "DELETE") => known,
        _ => "other",
    };
    let [
        mut group,
        mut version,
        mut plural,
        mut subresource,
        mut scope,
    ] = [""; 5];
    match Target::parse(request.uri().path()) {
        Target::Path(path) => {
            subresource = paths::UNGROUPED
                .into_iter()
                .chain([paths::STATE_METRICS_PATH, paths::TARGETS_PATH])
                .find(|own| *own == path)
                .unwrap_or_default()
        }
        Target::Object(path) => {
            if let Some(resource) = path.resource(catalog) {
                (group, version, plural) = (path.group, path.version, path.plural);
                let below = path.subresource.and_then(|name| resource.subresource(name));
                subresource = below.map_or("", Subresource::name);
                scope = match (path.name, path.namespace) {
                    (Some(_), _) => "resource",
                    (None, _) if verb == "POST" => "resource",
                    (None, Some(_)) => "namespace",
                    (None, None) => "cluster",
                };
                let media = request.headers().get(http::header::CONTENT_TYPE);
                let is_apply =
                    media.is_some_and(|it| it.as_bytes().starts_with(b"application/apply-patch"));
                let connects =
                    |it: &Subresource| it.needs_node() || matches!(it, Subresource::Proxy(_));
                verb = match verb {
                    _ if below.is_some_and(connects) => "CONNECT",
                    "GET" if path.is_watch(&query) == Ok(true) => "WATCH",
                    "GET" if path.name.is_none() => "LIST",
                    "PATCH" if is_apply => "APPLY",
                    other => other,
                };
            }
        }
    }
    let component = if plural.is_empty() { "" } else { "apiserver" };
    let dry_run = query.get("dryRun").filter(|given| *given == "All");
    let dry_run = dry_run.unwrap_or_default();
    format!("{component},{dry_run},{group},{plural},{scope},{subresource},{verb},{version}")
}

/// An eviction gets 429 from a disruption budget, and a proxied response is another server's.
fn is_termination(labels: &[Label<'_>], code: StatusCode) -> bool {
    let is_other =
        |label: &Label<'_>| matches!(label, ("subresource", "eviction") | ("verb", "CONNECT"));
    matches!(code.as_u16(), 429 | 504) && !labels.iter().any(is_other)
}

fn named(values: &str) -> Vec<Label<'_>> {
    LABELS.into_iter().zip(values.split(',')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_servers_own_refusals_are_terminations() {
        let metrics = Metrics::default();
        for (labels, code) in [
            (",,,pods,cluster,,LIST,v1", StatusCode::TOO_MANY_REQUESTS),
            (",,,pods,cluster,,LIST,v1", StatusCode::FORBIDDEN),
            (
                ",,,pods,resource,eviction,POST,v1",
                StatusCode::TOO_MANY_REQUESTS,
            ),
        ] {
            metrics.begin(&Method::GET).end(labels.to_owned(), code);
        }
        let mut page = Page::default();
        metrics.write(&mut page);
        let text = page.finish();
        assert_eq!(text.matches("_terminations_total{").count(), 1, "{text}");
    }

    #[test]
    fn labels_name_only_what_is_served() {
        let catalog = fairlead_rules::kinds::catalog();
        for (method, uri, expected) in [
            (
                "GET",
                "/api/v1/pods?watch=1",
                "apiserver,,,pods,cluster,,WATCH,v1",
            ),
            (
                "GET",
                "/apis/apps/v1/namespaces/n/deployments",
                "apiserver,,apps,deployments,namespace,,LIST,v1",
            ),
            (
                "PUT",
                "/api/v1/nodes/n/status?dryRun=All",
                "apiserver,All,,nodes,resource,status,PUT,v1",
            ),
            (
                "GET",
                "/api/v1/namespaces/n/pods/p/proxy/a",
                "apiserver,,,pods,resource,proxy,CONNECT,v1",
            ),
            (
                "GET",
                "/api/v1/nodes/n/invented",
                "apiserver,,,nodes,resource,,GET,v1",
            ),
            ("GET", "/readyz", ",,,,,/readyz,GET,"),
            ("INVENTED", "/apis/a/b/c?dryRun=d", ",,,,,,other,"),
        ] {
            let request = http::Request::builder().method(method).uri(uri).body(());
            assert_eq!(describe(&catalog, &request.unwrap()), expected);
        }
    }
}
