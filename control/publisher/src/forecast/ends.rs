//! Finds pods that stand for the recorded workloads, and compiles the policies for those pods alone.
//!
//! A record has neither addresses nor named ports, and its labels may be old. So the workload's present pods stand for
//! it. A workload without pods, such as a CronJob between its runs, gets an imagined one.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use fairlead_api::connectors;
use fairlead_objects::{Cache, Object, ObjectName, Table};
use fairlead_proto::from_octets;
use fairlead_proto_node::Endpoint;
use fairlead_views::history::Peer;
use imbl::OrdMap;
use k8s_openapi::{
    api::core::v1::{Pod, PodIP, PodSpec, PodStatus, PodTemplateSpec},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};

use super::flows::Flow;
use crate::{
    connectors::Connector,
    log_pipelines::{self, PipelineConnector},
    policies::{self, Input, Memory, Policies, Rules},
};

/// A flow is judged for each pair of its ends' pods.
const PODS_MAX: usize = 8;
/// Bounds the compilation if a summary hides peers.
const BYSTANDERS_MAX: usize = 5_000;

/// The cluster's pods and VPC connectors, by namespace and name.
pub(super) type Endpoints = OrdMap<(String, String), Arc<Endpoint>>;

/// A pod or a connector, under one set of policies.
pub(super) struct PolicyState {
    pub(super) identity: u64,
    /// `None` if no policy selects it.
    pub(super) policy: Option<Arc<Rules>>,
}

/// A pod or a connector that stands for a workload.
pub(super) struct Member {
    pub(super) vpc: u32,
    pub(super) addresses: Vec<IpAddr>,
    /// Before and after the change.
    pub(super) policy_states: [PolicyState; 2],
    /// Whether the change alters its rules.
    pub(super) has_other_rules: bool,
}

/// The members of each workload, by its namespace and its name in flow history.
pub(super) struct Ends(BTreeMap<ObjectName, Vec<Member>>);

/// The pods and connectors that the policies are compiled for.
#[derive(Default)]
struct Cast {
    pods: Table<Pod>,
    connectors: Vec<Connector>,
    /// Without their guards, which depend on the policies.
    pipeline_connectors: Vec<PipelineConnector>,
    /// The endpoints' names, by workload.
    names: BTreeMap<ObjectName, Vec<(String, String)>>,
    /// The number of those by workload and VPC. The proxy has connectors in many VPCs.
    counts: BTreeMap<(ObjectName, u32), usize>,
}

impl Ends {
    pub(super) fn compile(
        (before, after): (&Cache, &Cache),
        live: &Endpoints,
        flows: &[Flow],
    ) -> Self {
        let mut peers = BTreeMap::<ObjectName, &Peer>::new();
        let mut latest_last = Vec::from_iter(flows);
        latest_last.sort_by_key(|flow| flow.time);
        for peer in latest_last
            .into_iter()
            .flat_map(|flow| [&*flow.from, &*flow.to])
        {
            peers.extend(workload(peer).map(|name| (name, peer)));
        }
        let mut cast = Cast::of(before, live, &peers);
        let mut names = flows
            .iter()
            .flat_map(|flow| [&flow.from.name, &flow.to.name]);
        if names.any(|name| name == Peer::OTHERS) {
            cast.add_bystanders(before, live);
        }
        let mut memory = Memory::default();
        let compiled = [before, after].map(|cache| cast.compile(cache, &mut memory));
        let member = |name: &(String, String)| {
            let policy_state = |compiled: &Policies| {
                let Endpoint { node, identity, .. } = &**compiled.endpoints.get(name)?;
                Some(PolicyState {
                    identity: *identity,
                    policy: compiled.of_node(node).get(identity).cloned(),
                })
            };
            let policy_states = [policy_state(&compiled[0])?, policy_state(&compiled[1])?];
            let endpoint = compiled[0].endpoints.get(name)?;
            Some(Member {
                vpc: endpoint.vpc,
                has_other_rules: policy_states[0].policy != policy_states[1].policy,
                addresses: addresses(endpoint),
                policy_states,
            })
        };
        let workloads = cast
            .names
            .iter()
            .map(|(workload, names)| (workload.clone(), names.iter().filter_map(member).collect()));
        Self(workloads.collect())
    }

    /// `None` unless `peer` is in a namespace. The list is empty if nothing stands for it.
    pub(super) fn members(&self, peer: &Peer) -> Option<&[Member]> {
        let members = self.0.get(&workload(peer)?);
        Some(members.map(Vec::as_slice).unwrap_or_default())
    }
}

impl Cast {
    fn of(cache: &Cache, live: &Endpoints, peers: &BTreeMap<ObjectName, &Peer>) -> Self {
        let mut cast = Self::default();
        for namespace in BTreeSet::from_iter(peers.keys().map(|name| &name.namespace)) {
            let endpoints = live.range((namespace.clone(), String::new())..);
            for (key, endpoint) in endpoints.take_while(|((of, _), _)| of == namespace) {
                let workload = ObjectName::new(namespace, policies::workload_name(key, endpoint));
                if peers.contains_key(&workload) && cast.wants(&workload, endpoint) {
                    cast.add(cache, workload, key, endpoint);
                }
            }
        }
        for (workload, peer) in peers {
            if !cast.names.contains_key(workload)
                && let Some(pod) = imagine(cache, workload, peer)
            {
                let name = pod.object_name();
                cast.pods.set(name.clone(), Some(Arc::new(pod)));
                cast.names
                    .insert(workload.clone(), vec![(name.namespace, name.name)]);
            }
        }
        cast
    }

    /// Adds a pod of every other workload. A summary may hide any of them, and a rule without peers is not compiled.
    fn add_bystanders(&mut self, cache: &Cache, live: &Endpoints) {
        let mut identities = BTreeSet::new();
        let distinct = live
            .iter()
            .filter(|(_, endpoint)| identities.insert(endpoint.identity));
        for (key, endpoint) in distinct.take(BYSTANDERS_MAX) {
            let workload = ObjectName::new(&key.0, policies::workload_name(key, endpoint));
            if !self.names.contains_key(&workload) {
                self.add(cache, workload, key, endpoint);
            }
        }
    }

    /// A pod without an address has no traffic yet.
    fn wants(&self, workload: &ObjectName, endpoint: &Endpoint) -> bool {
        let count = self.counts.get(&(workload.clone(), endpoint.vpc));
        !endpoint.addresses.is_empty() && count.is_none_or(|count| *count < PODS_MAX)
    }

    fn add(
        &mut self,
        cache: &Cache,
        workload: ObjectName,
        key: &(String, String),
        endpoint: &Endpoint,
    ) {
        let name = ObjectName::new(&key.0, &key.1);
        let (node, vpc) = (endpoint.node.clone(), endpoint.vpc);
        if let Some(pod) = cache.pods.get(&name) {
            self.pods.set(name, Some(Arc::clone(pod)));
        } else if let Some(pipeline) = workload.name.strip_prefix("logpipeline/") {
            self.pipeline_connectors.push(PipelineConnector {
                pipeline: ObjectName::new(&workload.namespace, pipeline),
                node,
                vpc,
                addresses: addresses(endpoint),
                peers: BTreeSet::new(),
                guard: None,
            });
        } else if key.1.starts_with(&connectors::name_prefix(&node)) {
            self.connectors.push(Connector {
                node,
                vpc,
                addresses: addresses(endpoint),
            });
        } else {
            return;
        }
        *self.counts.entry((workload.clone(), vpc)).or_default() += 1;
        self.names.entry(workload).or_default().push(key.clone());
    }

    fn compile(&self, cluster: &Cache, memory: &mut Memory) -> Policies {
        let pipeline_connectors = Vec::from_iter(self.pipeline_connectors.iter().map(
            |connector| PipelineConnector {
                guard: log_pipelines::guard(cluster, &connector.pipeline, &connector.node),
                ..connector.clone()
            },
        ));
        let mut cache = cluster.clone();
        cache.pods = self.pods.clone();
        // The seed only keys identities, and the port only concerns NodePolicies.
        let input = Input {
            cache: &cache,
            seed: &[],
            node_port: 0,
            connectors: &self.connectors,
            pipeline_connectors: &pipeline_connectors,
        };
        policies::compile(&input, memory)
    }
}

fn workload(peer: &Peer) -> Option<ObjectName> {
    Some(ObjectName::new(peer.namespace.as_ref()?, &peer.name))
}

fn addresses(endpoint: &Endpoint) -> Vec<IpAddr> {
    let addresses = endpoint.addresses.iter();
    addresses.filter_map(|octets| from_octets(octets)).collect()
}

/// A pod like the workload's next one, at the first addresses of its VPC.
///
/// `None` if its namespace is gone, for connectors, and for a Service, whose pods have records of their own.
fn imagine(cache: &Cache, workload: &ObjectName, peer: &Peer) -> Option<Pod> {
    let (kind, name) = workload.name.split_once('/')?;
    let namespace = &workload.namespace;
    cache.namespaces.get(&ObjectName::cluster(namespace))?;
    if matches!(kind, "service" | "proxy" | "logpipeline") {
        return None;
    }
    let template = template(cache, kind, &ObjectName::new(namespace, name));
    let labels = template.and_then(|template| template.metadata.as_ref()?.labels.clone());
    let mut labels = labels.unwrap_or_else(|| peer.labels.clone());
    // Neither history nor a CronJob's template has these labels, and policies often select by them.
    if matches!(kind, "job" | "cronjob") {
        let minute = if kind == "job" { "" } else { "-00000000" };
        for key in ["job-name", "batch.kubernetes.io/job-name"] {
            labels.insert(key.to_owned(), format!("{name}{minute}"));
        }
    }
    let spec = template.and_then(|template| template.spec.clone());
    let ranges = cache.ranges_of(cache.vpc_name_of(namespace));
    let addresses = ranges.iter().map(|range| PodIP {
        ip: range.network().to_string(),
    });
    Some(Pod {
        metadata: ObjectMeta {
            namespace: Some(namespace.clone()),
            // No real pod's name has a slash.
            name: Some(workload.name.clone()),
            labels: Some(labels),
            ..ObjectMeta::default()
        },
        spec: Some(PodSpec {
            node_name: Some("imagined".to_owned()),
            ..spec.unwrap_or_default()
        }),
        status: Some(PodStatus {
            pod_ips: Some(addresses.collect()),
            ..PodStatus::default()
        }),
    })
}

fn template<'a>(cache: &'a Cache, kind: &str, name: &ObjectName) -> Option<&'a PodTemplateSpec> {
    Some(match kind {
        "deployment" => &cache.deployments.get(name)?.spec.template,
        "statefulset" => &cache.stateful_sets.get(name)?.spec.template,
        "daemonset" => &cache.daemon_sets.get(name)?.spec.template,
        "job" => &cache.jobs.get(name)?.spec.as_ref()?.template,
        "cronjob" => {
            let job = &cache.cron_jobs.get(name)?.spec.job_template;
            &job.spec.as_ref()?.template
        }
        _ => return None,
    })
}
