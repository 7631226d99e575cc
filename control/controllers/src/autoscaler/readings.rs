//! Reads an autoscaler's metrics: usage and traffic from the nodes, and all others from an adapter's aggregated API.

mod routes;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use fairlead_access::User;
use fairlead_aggregator::Remote;
use fairlead_api::{
    json::list,
    quantity::Quantity,
    selector::{self, LabelSelector},
};
use fairlead_objects::{Cache, Object, ObjectName, pod_state};
use fairlead_outbound::{REMOTE_GROUP, REMOTE_USER, ask_nodes};
use fairlead_views::usage::{ROUTE_RATES, Rates, RouteRate, TRAFFIC, Traffic, USAGE, Usage};
use futures::{StreamExt, stream};
use http::{HeaderMap, HeaderValue};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::{
    autoscaling::v2::{MetricIdentifier, MetricSpec, ObjectMetricSource},
    core::v1::{Node, Pod},
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::{sync::OnceCell, time::Instant};

use super::{
    AutoscalerController,
    proposal::{Reading, Sample, Source},
};
use crate::{
    controller::{Context, Controller},
    scale,
};

const CUSTOM: (&str, &[&str]) = ("custom.metrics.k8s.io", &["v1beta2", "v1beta1"]);
const EXTERNAL: (&str, &[&str]) = ("external.metrics.k8s.io", &["v1beta1"]);
const ADAPTER_WAIT: Duration = Duration::from_secs(10);
const NODES_AT_ONCE: usize = 64;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// One of a Service's rates.
type Pick = fn(&Traffic) -> u64;

/// The metrics of a Service that the nodes' maps count. Prometheus' names have no hyphens, so these names hide none
/// of them.
const OF_SERVICES: [(&str, Pick); 4] = [
    ("requests-per-second", |rates| rates.requests_per_second),
    ("packets-per-second", |rates| rates.packets_per_second),
    ("bytes-per-second", |rates| rates.bytes_per_second),
    ("connections-per-second", |rates| {
        rates.connections_per_second
    }),
];

/// The nodes' latest responses, which all autoscalers share.
#[derive(Default)]
pub(super) struct Readers {
    usage: Responses<Usage>,
    traffic: Responses<Vec<Traffic>>,
    route_rates: Responses<Vec<RouteRate>>,
}

/// By node.
#[derive(Default)]
struct Responses<T>(Mutex<HashMap<String, CachedResponse<T>>>);

/// A node's reply, with the time of the request. `None` if the node did not answer. All metrics that need it wait for
/// the same request.
type CachedResponse<T> = (Instant, Arc<OnceCell<Option<Arc<T>>>>);

impl<T: DeserializeOwned> Responses<T> {
    /// Asks those of `nodes` whose responses are older than a third of the autoscalers' period.
    async fn of(
        &self,
        context: &Context,
        nodes: &BTreeSet<&str>,
        kind: &str,
    ) -> BTreeMap<String, Arc<T>> {
        let Some(connected) = context.outbound.nodes() else {
            return BTreeMap::new();
        };
        let mut asks = Vec::new();
        {
            let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let age_max = context.config.autoscaler_period / 3;
            known.retain(|_, (asked, response)| {
                !response.initialized() || asked.elapsed() < age_max
            });
            for &node in nodes {
                let (node, new) = (node.to_owned(), || (Instant::now(), Arc::default()));
                let response = Arc::clone(&known.entry(node.clone()).or_insert_with(new).1);
                asks.push(async move {
                    let ask = || async {
                        let mut fresh = ask_nodes::<T>(connected, vec![node.clone()], kind).await;
                        fresh.remove(&node).map(Arc::new)
                    };
                    let response = response.get_or_init(ask).await.clone()?;
                    Some((node, response))
                });
            }
        }
        let responses: Vec<_> = stream::iter(asks)
            .buffer_unordered(NODES_AT_ONCE)
            .collect()
            .await;
        responses.into_iter().flatten().collect()
    }
}

impl Readers {
    pub(super) fn metric_reader<'a>(
        &'a self,
        context: &'a Context,
        cache: &'a Cache,
        namespace: &'a str,
        selector: &'a str,
        pods: &'a [&'a Pod],
    ) -> MetricReader<'a> {
        MetricReader {
            readers: self,
            context,
            cache,
            namespace,
            selector,
            pods,
        }
    }
}

/// Reads metrics for one autoscaler, whose target selects `pods` by `selector`.
pub(super) struct MetricReader<'a> {
    readers: &'a Readers,
    context: &'a Context,
    cache: &'a Cache,
    namespace: &'a str,
    selector: &'a str,
    pods: &'a [&'a Pod],
}

impl MetricReader<'_> {
    pub(super) async fn read(&self, metric: &MetricSpec) -> Result<Reading, String> {
        match Source::of(metric)? {
            Source::Resource {
                name, container, ..
            } => self.usage(name, container).await,
            Source::Pods(source) => self.of_pods(&source.metric).await,
            Source::Object(source) => self.of_object(source).await,
            Source::External(source) => {
                let path = format!(
                    "{}?labelSelector={}",
                    escaped(&source.metric.name),
                    selector_of(&source.metric)
                );
                total(&self.ask_adapter(EXTERNAL, &path).await?)
            }
        }
    }

    async fn usage(&self, resource: &str, container: Option<&str>) -> Result<Reading, String> {
        let millis: fn(&Rates) -> u64 = match resource {
            "cpu" => |rates| rates.cpu_nanocores.div_ceil(1_000_000),
            "memory" => |rates| rates.memory_bytes.saturating_mul(1000),
            other => {
                return Err(format!(
                    "nodes report the usage of cpu and memory, but not of {other}"
                ));
            }
        };
        let nodes = self
            .pods
            .iter()
            .filter_map(|pod| pod_state::node(pod))
            .collect();
        let usages = self.readers.usage.of(self.context, &nodes, USAGE).await;
        let samples = self.pods.iter().filter_map(|pod| {
            let (name, usage) = (pod.object_name().name, usages.get(pod_state::node(pod)?)?);
            let own = usage
                .pods
                .iter()
                .find(|own| own.namespace == self.namespace && own.name == name)?;
            let counted = own
                .containers
                .iter()
                .filter(|(name, _)| container.is_none_or(|only| only == name));
            let sum = counted
                .map(|(_, rates)| millis(rates))
                .reduce(u64::saturating_add)?;
            let window = SignedDuration::from_millis(usage.window_ms.try_into().ok()?);
            let since = usage
                .time
                .parse::<Timestamp>()
                .ok()?
                .checked_sub(window)
                .ok()?;
            Some((
                name,
                Sample {
                    millis: sum.try_into().ok()?,
                    since,
                },
            ))
        });
        Ok(Reading::Pods(samples.collect()))
    }

    async fn of_pods(&self, metric: &MetricIdentifier) -> Result<Reading, String> {
        let path = format!(
            "pods/*/{}?labelSelector={}&metricLabelSelector={}",
            escaped(&metric.name),
            escaped(self.selector),
            selector_of(metric)
        );
        let response = self.ask_adapter(CUSTOM, &path).await?;
        let samples = list(&response, "/items").iter().map(|item| {
            let name = item["describedObject"]["name"].as_str().unwrap_or_default();
            Ok((
                name.to_owned(),
                Sample {
                    millis: value_of(item)?,
                    since: Timestamp::MAX,
                },
            ))
        });
        samples.collect::<Result<_, String>>().map(Reading::Pods)
    }

    async fn of_object(&self, source: &ObjectMetricSource) -> Result<Reading, String> {
        let (object, metric) = (&source.described_object, &source.metric);
        let (group, version) = scale::split(object.api_version.as_deref().unwrap_or("v1"));
        let built_in = OF_SERVICES.iter().find(|(name, _)| *name == metric.name);
        let name = ObjectName::new(self.namespace, object.name.as_str());
        let object_path = match (group, object.kind.as_str(), built_in) {
            ("", "Service", Some((_, pick))) => {
                return self.traffic(&object.name, metric, *pick).await;
            }
            (_, kind, _)
                if metric.name == routes::METRIC
                    && routes::is_served(self.cache, group, kind, &name) =>
            {
                let selector = chosen_by(metric)?;
                let millis =
                    |rates: &Vec<RouteRate>| routes::millis(rates.iter(), kind, &name, &selector);
                return self
                    .sum_over_nodes(&self.readers.route_rates, ROUTE_RATES, millis)
                    .await;
            }
            ("", "Namespace", _) => "metrics".to_owned(),
            (_, kind, _) => {
                let catalog = self.context.registry.catalog();
                let resource = catalog.by_kind(group, version, kind);
                let resource = resource
                    .ok_or_else(|| format!("no matches for kind {kind:?} in group {group:?}"))?;
                format!("{}/{}", resource.qualified_plural(), escaped(&object.name))
            }
        };
        let path = format!(
            "{object_path}/{}?metricLabelSelector={}",
            escaped(&metric.name),
            selector_of(metric)
        );
        total(&self.ask_adapter(CUSTOM, &path).await?)
    }

    /// The metric's selector chooses among the Service's ports, by the label `port`.
    async fn traffic(
        &self,
        service: &str,
        metric: &MetricIdentifier,
        pick: Pick,
    ) -> Result<Reading, String> {
        let name = ObjectName::new(self.namespace, service);
        if self.cache.services.get(&name).is_none() {
            return Err(format!("services {service:?} not found"));
        }
        let (ports, name) = (chosen_by(metric)?, name.to_string());
        let is_wanted = |traffic: &Traffic| {
            let (service, port) = traffic
                .service
                .split_once(':')
                .unwrap_or((&traffic.service, ""));
            service == name && ports.matches(&[("port".to_owned(), port.to_owned())].into())
        };
        let millis = |all: &Vec<Traffic>| {
            let rates = all.iter().filter(|traffic| is_wanted(traffic)).map(pick);
            rates.fold(0, u64::saturating_add).saturating_mul(1000)
        };
        self.sum_over_nodes(&self.readers.traffic, TRAFFIC, millis)
            .await
    }

    /// Asks all ready nodes for `kind`, and sums the thousandths that `millis` finds in each response.
    async fn sum_over_nodes<T: DeserializeOwned>(
        &self,
        known: &Responses<T>,
        kind: &str,
        millis: impl Fn(&T) -> u64,
    ) -> Result<Reading, String> {
        let ready = self.cache.nodes.iter().filter(|node| is_ready(node));
        let nodes: BTreeSet<&str> = ready
            .filter_map(|node| node.metadata.name.as_deref())
            .collect();
        let responses = known.of(self.context, &nodes, kind).await;
        if responses.is_empty() {
            return Err("no node has reported its traffic".to_owned());
        }
        let all = responses.values().map(|response| millis(response));
        Ok(Reading::Traffic {
            millis: i64::try_from(all.fold(0, u64::saturating_add)).unwrap_or(i64::MAX),
            is_complete: responses.len() == nodes.len(),
        })
    }

    /// Gets `path` below the autoscaler's namespace, from the first of `versions` that has a server.
    async fn ask_adapter(
        &self,
        (group, versions): (&str, &[&str]),
        path: &str,
    ) -> Result<Value, String> {
        let snapshot = self.context.writer.store().snapshot();
        let found = versions
            .iter()
            .find_map(|version| Some((version, Remote::find(&snapshot, group, version)?)));
        let Some((version, remote)) = found else {
            let built_in = OF_SERVICES.map(|(name, _)| name).join(", ");
            return Err(format!(
                "no APIService serves {group}: install an adapter, or use a Service's {built_in}, or the {} of an Ingress or a route that Fairlead serves",
                routes::METRIC
            ));
        };
        let user = User::service_account("kube-system", &AutoscalerController::account());
        let value =
            |text: &str| HeaderValue::from_str(text).expect("an account's names are plain text");
        let mut headers =
            HeaderMap::from_iter(user.groups.iter().map(|group| (REMOTE_GROUP, value(group))));
        headers.insert(REMOTE_USER, value(&user.name));
        let target = remote.target(&format!(
            "/apis/{group}/{version}/namespaces/{}/{path}",
            self.namespace
        ));
        let response = self
            .context
            .outbound
            .fetch(&target, &headers, ADAPTER_WAIT)
            .await;
        let response = response.map_err(|error| error.to_string())?;
        serde_json::from_slice(&response)
            .map_err(|error| format!("the response of {group} is not JSON: {error}"))
    }
}

fn is_ready(node: &Node) -> bool {
    let mut conditions = node
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

fn escaped(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// A metric without a selector chooses everything.
fn chosen_by(metric: &MetricIdentifier) -> Result<LabelSelector, String> {
    let selector = metric.selector.as_ref().map(LabelSelector::from_object);
    let selector = selector.transpose().map_err(|error| error.to_string())?;
    Ok(selector.unwrap_or_default())
}

fn selector_of(metric: &MetricIdentifier) -> String {
    escaped(&selector::written(&json!(metric.selector)))
}

fn value_of(item: &Value) -> Result<i64, String> {
    let value = Quantity::from_json(&item["value"]);
    value
        .map(Quantity::millis)
        .map_err(|_| format!("the adapter's value {} is not a quantity", item["value"]))
}

fn total(response: &Value) -> Result<Reading, String> {
    let values: Vec<i64> = list(response, "/items")
        .iter()
        .map(value_of)
        .collect::<Result<_, _>>()?;
    let sum = values.into_iter().reduce(i64::saturating_add);
    sum.map(Reading::Total)
        .ok_or_else(|| "the adapter returned no metrics".to_owned())
}
