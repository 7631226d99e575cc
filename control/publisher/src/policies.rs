//! Compiles network policies into identities and rules.
//!
//! Policies see only a pod's labels, its namespace's labels and its named ports. Pods that share these form a
//! [`Group`], and have one identity. The identity is a hash, so nothing has to be allocated or stored.
//!
//! Policies are matched against groups. After a change, only the added and removed groups and the changed policies
//! are examined. A group's rules are rebuilt only if the result of one of its policies changed.

mod group;
mod guard;
mod matched;
mod node_rules;
mod policy;
mod workload;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use fairlead_api::{legs, log_pipeline, network::Vpc};
use fairlead_objects::{Cache, Object, ObjectName, pod_addresses};
use fairlead_proto::{
    node::{self, Endpoint},
    octets,
};
use imbl::OrdMap;
use k8s_openapi::api::core::v1::Pod;

use group::Group;
pub(crate) use guard::{EgressPolicies, Guard};
use matched::Matched;
use policy::{Direction, Policy, Source};
pub(crate) use workload::recorded_name as workload_name;

use crate::{addresses::is_usable, legs::Leg, log_pipelines::PipelineLeg, networks::DEFAULT_VPC};

/// The identity of nodes, and of pods on their network.
const NODE: u64 = 1;

/// What is compiled from.
pub(crate) struct Input<'a> {
    pub(crate) cache: &'a Cache,
    /// Keys identities.
    pub(crate) seed: &'a [u8],
    /// The port at which members serve nodes.
    pub(crate) node_port: u16,
    /// They become endpoints, as pods do.
    pub(crate) legs: &'a [Leg],
    /// These too.
    pub(crate) pipeline_legs: &'a [PipelineLeg],
}

/// The compiled policies. Unchanged parts are shared with the previous result.
#[derive(Default)]
pub(crate) struct Policies {
    /// By namespace and name.
    pub(crate) endpoints: OrdMap<(String, String), Arc<node::Endpoint>>,
    of_nodes: OrdMap<String, OfNode>,
}

/// One node's policies, by identity.
type OfNode = Arc<BTreeMap<u64, Arc<node::SubjectPolicy>>>;

impl Policies {
    /// What concerns the pods of a node, and the node itself.
    pub(crate) fn of_node(&self, node: &str) -> OfNode {
        self.of_nodes.get(node).cloned().unwrap_or_default()
    }
}

/// The results of the last compilation, which the next one updates.
#[derive(Default)]
pub(crate) struct Memory {
    /// The cluster as it was then.
    cache: Cache,
    legs: Vec<Leg>,
    pipeline_legs: Vec<PipelineLeg>,
    endpoints: OrdMap<(String, String), Arc<node::Endpoint>>,
    /// How many pods of each group each node has.
    on_nodes: HashMap<String, BTreeMap<u64, u32>>,
    /// The groups, and how many pods each has.
    groups: BTreeMap<u64, Arc<Group>>,
    members: HashMap<u64, u32>,
    of_nodes: OrdMap<String, OfNode>,
    policies: BTreeMap<(Source, ObjectName), Arc<Matched>>,
    subjects: BTreeMap<u64, Subject>,
    nodes: BTreeMap<String, Arc<node::SubjectPolicy>>,
}

/// A subject, and the combined rules of its policies.
struct Subject {
    policies: Vec<Arc<Matched>>,
    message: Arc<node::SubjectPolicy>,
}

/// Compiles what the cluster's policies say.
pub(crate) fn compile(input: &Input<'_>, memory: &mut Memory) -> Policies {
    let now = input.cache;
    let before = std::mem::replace(&mut memory.cache, now.clone());
    let changed = now.pods.since(&before.pods);
    let mut changed: BTreeSet<ObjectName> = changed.map(|(name, ..)| name.clone()).collect();
    let number = |vpc: Option<&Arc<Vpc>>| vpc.and_then(|vpc| vpc.status.vni);
    let mut vpcs = now.vpcs.since(&before.vpcs);
    // A VPC's other fields, such as its number of pods, are only for users.
    let has_other_vpcs = vpcs.any(|(_, then, now)| number(then) != number(now));
    if has_other_vpcs {
        changed.extend(now.pods.iter().map(|pod| pod.object_name()));
    }
    for (namespace, ..) in now.namespaces.since(&before.namespaces) {
        let pods = now.pods.in_namespace(&namespace.name);
        changed.extend(pods.map(|pod| pod.object_name()));
    }
    let mut churn = Churn::default();
    for name in changed {
        let known = memory.forget(&name, &mut churn);
        if let Some(pod) = now.pods.get(&name) {
            memory.learn(input, pod, (name, known), &mut churn);
        }
    }
    if memory.legs != input.legs
        || memory.pipeline_legs != input.pipeline_legs
        || !now.namespaces.is_same(&before.namespaces)
    {
        memory.replace_legs(input, &mut churn);
    }
    let (came, went) = churn.of_groups(&memory.groups);
    let is_same = match_policies((&before, now), memory, &came, &went);
    if !is_same {
        put_together(memory);
    }
    let nodes: Vec<String> = if is_same {
        churn.nodes.into_iter().collect()
    } else {
        let known = memory.of_nodes.keys().chain(memory.on_nodes.keys());
        known
            .cloned()
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect()
    };
    let before = std::mem::take(&mut memory.nodes);
    memory.nodes = node_rules::of_nodes(input, &before, memory);
    // Few nodes have their own rules, so examine all that have or had some.
    let own = before.into_keys().chain(memory.nodes.keys().cloned());
    for node in nodes.into_iter().chain(own).collect::<BTreeSet<_>>() {
        memory.tell(node);
    }
    Policies {
        endpoints: memory.endpoints.clone(),
        of_nodes: memory.of_nodes.clone(),
    }
}

/// Groups and nodes whose pods came and went.
#[derive(Default)]
struct Churn {
    /// Whether each group had pods before.
    groups: BTreeMap<u64, bool>,
    nodes: BTreeSet<String>,
}

impl Churn {
    /// The groups that are new, and those that are gone.
    fn of_groups(&self, now: &BTreeMap<u64, Arc<Group>>) -> (Vec<u64>, Vec<u64>) {
        let changed = self.groups.iter();
        let changed = changed.filter(|(identity, was)| now.contains_key(identity) != **was);
        let (went, came): (Vec<_>, Vec<_>) = changed.partition(|(_, was)| **was);
        let identities =
            |groups: Vec<(&u64, &bool)>| groups.into_iter().map(|(one, _)| *one).collect();
        (identities(came), identities(went))
    }
}

impl Memory {
    /// Counts a pod out, and returns its endpoint.
    fn forget(&mut self, name: &ObjectName, churn: &mut Churn) -> Option<Arc<Endpoint>> {
        let key = (name.namespace.clone(), name.name.clone());
        let known = self.endpoints.remove(&key)?;
        let Endpoint { node, identity, .. } = &*known;
        churn.groups.entry(*identity).or_insert(true);
        if count_down(&mut self.members, identity) {
            self.groups.remove(identity);
        }
        if let Some(of_node) = self.on_nodes.get_mut(node)
            && let Some(count) = of_node.get_mut(identity)
        {
            *count -= 1;
            if *count == 0 {
                of_node.remove(identity);
                churn.nodes.insert(node.clone());
            }
        }
        Some(known)
    }

    /// Counts a pod, unless it has no addresses of its own. `known` is its previous endpoint.
    fn learn(
        &mut self,
        input: &Input<'_>,
        pod: &Pod,
        (name, known): (ObjectName, Option<Arc<Endpoint>>),
        churn: &mut Churn,
    ) {
        // A namespace whose VPC does not exist yet has no connected pods.
        let vpc = input.cache.vpc_of(&name.namespace);
        let (Some(_), Some(vpc)) = (node_of(pod), vpc) else {
            return;
        };
        let (group, endpoint) = describe(input, pod, &name, vpc.0);
        self.count(group, endpoint, (name, known), churn);
    }

    /// Counts the former legs out, and the current ones in. Those of the proxies have one identity, whatever their VPC.
    fn replace_legs(&mut self, input: &Input<'_>, churn: &mut Churn) {
        let of_proxies = std::mem::replace(&mut self.legs, input.legs.to_vec());
        let of_pipelines = std::mem::replace(&mut self.pipeline_legs, input.pipeline_legs.to_vec());
        let mut known = BTreeMap::new();
        for name in of_proxies
            .iter()
            .map(Leg::name)
            .chain(of_pipelines.iter().map(PipelineLeg::name))
        {
            known.extend(self.forget(&name, churn).map(|endpoint| (name, endpoint)));
        }
        let namespace = |name: &str| {
            input
                .cache
                .namespaces
                .get(&ObjectName::cluster(name))
                .map(|namespace| &**namespace)
        };
        let proxy = Group::of_proxy(namespace(legs::NAMESPACE));
        let identity = proxy.identity(input.seed, DEFAULT_VPC);
        let of_proxies = input.legs.iter().map(|leg| {
            (
                leg.name(),
                proxy.clone(),
                identity,
                leg.vpc,
                &leg.node,
                &leg.addresses,
            )
        });
        let of_pipelines = input.pipeline_legs.iter().map(|leg| {
            let group = Group::of_pipeline(leg, namespace(&leg.pipeline.namespace));
            let identity = group.identity(input.seed, leg.vpc);
            (
                leg.name(),
                group,
                identity,
                leg.vpc,
                &leg.node,
                &leg.addresses,
            )
        });
        for (name, group, identity, vpc, node, addresses) in of_proxies.chain(of_pipelines) {
            let owner = match group.labels.get(log_pipeline::LABEL) {
                Some(pipeline) => format!("logpipeline/{pipeline}"),
                None => format!("proxy/{}", legs::LABEL.1),
            };
            let endpoint = Endpoint {
                key: Some(node::EndpointKey {
                    namespace: name.namespace.clone(),
                    name: name.name.clone(),
                }),
                vpc,
                addresses: addresses.iter().copied().map(octets).collect(),
                node: node.clone(),
                identity,
                workload: workload::describe(&group, &owner),
            };
            let known = known.remove(&name);
            self.count(group, endpoint, (name, known), churn);
        }
    }

    /// Counts an endpoint in. `known` is the previous one of that name.
    fn count(
        &mut self,
        group: Group,
        mut endpoint: Endpoint,
        (name, known): (ObjectName, Option<Arc<Endpoint>>),
        churn: &mut Churn,
    ) {
        let (node, identity) = (endpoint.node.as_str(), endpoint.identity);
        let members = self.members.entry(identity).or_default();
        churn.groups.entry(identity).or_insert(*members > 0);
        *members += 1;
        self.groups
            .entry(identity)
            .or_insert_with(|| Arc::new(group));
        let of_node = self.on_nodes.entry(node.to_owned()).or_default();
        let count = of_node.entry(identity).or_default();
        *count += 1;
        if *count == 1 {
            churn.nodes.insert(node.to_owned());
        }
        let key = (name.namespace, name.name);
        // The names of a workload's pods are adjacent.
        let neighbours = [self.endpoints.get_prev(&key), self.endpoints.get_next(&key)];
        for (_, neighbour) in neighbours.into_iter().flatten() {
            if neighbour.workload == endpoint.workload {
                endpoint.workload = neighbour.workload.clone();
            }
        }
        let same = known.filter(|known| **known == endpoint);
        // A copy has no spare room in its lists and texts.
        let endpoint = same.unwrap_or_else(|| Arc::new(endpoint.clone()));
        self.endpoints.insert(key, endpoint);
    }

    /// Builds one node's policies.
    fn tell(&mut self, node: String) {
        let identities = self.on_nodes.get(&node).into_iter();
        let subjects = identities.flat_map(BTreeMap::keys).filter_map(|identity| {
            let subject = self.subjects.get(identity)?;
            Some((*identity, Arc::clone(&subject.message)))
        });
        let own = self.nodes.get(&node);
        let own = own.map(|message| (NODE, Arc::clone(message)));
        let now: BTreeMap<_, _> = subjects.chain(own).collect();
        let is_same = |before: &OfNode| {
            let messages = before.iter().zip(&now);
            before.len() == now.len() && { messages }
                .all(|((one, before), (other, now))| one == other && Arc::ptr_eq(before, now))
        };
        if now.is_empty() {
            self.of_nodes.remove(&node);
        } else if !self.of_nodes.get(&node).is_some_and(is_same) {
            self.of_nodes.insert(node, Arc::new(now));
        }
    }
}

/// Whether none is left.
fn count_down(counts: &mut HashMap<u64, u32>, key: &u64) -> bool {
    let Some(count) = counts.get_mut(key) else {
        return true;
    };
    *count -= 1;
    let is_last = *count == 0;
    if is_last {
        counts.remove(key);
    }
    is_last
}

/// The node of a pod that has, or is about to get, addresses of its own.
fn node_of(pod: &Pod) -> Option<&str> {
    let spec = pod.spec.as_ref()?;
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_ref());
    let has_ended = phase.is_some_and(|phase| phase == "Succeeded" || phase == "Failed");
    if has_ended || spec.host_network == Some(true) {
        return None;
    }
    spec.node_name.as_deref()
}

fn describe(input: &Input<'_>, pod: &Pod, name: &ObjectName, vpc: u32) -> (Group, Endpoint) {
    let namespaces = &input.cache.namespaces;
    let namespace = namespaces.get(&ObjectName::cluster(&name.namespace));
    let group = Group::of(name, pod, namespace.map(|namespace| &**namespace));
    let addresses = pod_addresses(pod).into_iter().filter(is_usable);
    let endpoint = node::Endpoint {
        key: Some(node::EndpointKey {
            namespace: name.namespace.clone(),
            name: name.name.clone(),
        }),
        vpc,
        addresses: addresses.map(octets).collect(),
        node: node_of(pod).unwrap_or_default().to_owned(),
        identity: group.identity(input.seed, vpc),
        workload: workload::describe(&group, &workload::name_of(&pod.metadata)),
    };
    (group, endpoint)
}

/// Matches the policies against the current groups. Returns whether the result is unchanged.
fn match_policies(
    (before, now): (&Cache, &Cache),
    memory: &mut Memory,
    came: &[u64],
    went: &[u64],
) -> bool {
    let mut is_same = came.is_empty() && went.is_empty();
    if is_same
        && now.network_policies.is_same(&before.network_policies)
        && now.node_policies.is_same(&before.node_policies)
    {
        return true;
    }
    let groups = &memory.groups;
    let came: Vec<(u64, &Group)> = came.iter().map(|one| (*one, &*groups[one])).collect();
    let mut known = std::mem::take(&mut memory.policies);
    for policy in policy::all(now) {
        let key = policy.key();
        let matched = match known.remove(&key) {
            Some(mut matched) if matched.policy.is_of(&policy) => {
                Matched::update(&mut matched, &came, went);
                matched
            }
            _ => {
                is_same = false;
                let all = groups.iter().map(|(identity, group)| (*identity, &**group));
                Arc::new(Matched::new(Policy::read(policy), all))
            }
        };
        memory.policies.insert(key, matched);
    }
    is_same && known.is_empty()
}

/// Combines the rules of each group's policies.
fn put_together(memory: &mut Memory) {
    let mut of_subjects: BTreeMap<u64, Vec<Arc<Matched>>> = BTreeMap::new();
    // A guard isolates a leg even if no policy selects it.
    let guarded = memory
        .groups
        .iter()
        .filter(|(_, group)| group.guard.is_some());
    of_subjects.extend(guarded.map(|(identity, _)| (*identity, Vec::new())));
    for matched in memory.policies.values() {
        for identity in &matched.subjects {
            let policies = of_subjects.entry(*identity).or_default();
            policies.push(Arc::clone(matched));
        }
    }
    let mut before = std::mem::take(&mut memory.subjects);
    let groups = &memory.groups;
    let subjects = of_subjects.into_iter().map(|(identity, policies)| {
        let subject = before
            .remove(&identity)
            .filter(|subject| subject.is_by(&policies))
            .unwrap_or_else(|| {
                let message = subject_policy(identity, groups.get(&identity), &policies, groups);
                Subject {
                    policies,
                    message: Arc::new(message),
                }
            });
        (identity, subject)
    });
    memory.subjects = subjects.collect();
}

impl Subject {
    fn is_by(&self, policies: &[Arc<Matched>]) -> bool {
        self.policies.len() == policies.len()
            && self
                .policies
                .iter()
                .zip(policies)
                .all(|(one, other)| Arc::ptr_eq(one, other))
    }
}

/// The combined rules of `policies` for a group, or for a node, which has no group.
fn subject_policy(
    identity: u64,
    subject: Option<&Arc<Group>>,
    policies: &[Arc<Matched>],
    groups: &BTreeMap<u64, Arc<Group>>,
) -> node::SubjectPolicy {
    let isolates = |direction| {
        let mut policies = policies.iter();
        policies.any(|matched| matched.policy.isolates(direction))
    };
    let rules = |direction| {
        let policies = policies.iter();
        let rules = policies.flat_map(|matched| match direction {
            Direction::Ingress => matched.ingress(subject.map(|group| &**group)),
            Direction::Egress => {
                match subject.and_then(|group| group.is_allowed_by(&matched.policy.name)) {
                    Some(false) => Vec::new(),
                    Some(true) | None => matched.egress(groups),
                }
            }
        });
        Vec::from_iter(rules)
    };
    let guard = subject.and_then(|group| group.guard.as_ref());
    let mut egress = rules(Direction::Egress);
    if let Some(guard) = guard.filter(|_| egress.is_empty()) {
        egress.push(node::PolicyRule {
            policy: guard.cause.clone(),
            ..node::PolicyRule::default()
        });
    }
    node::SubjectPolicy {
        identity,
        isolates_ingress: isolates(Direction::Ingress),
        isolates_egress: guard.is_some() || isolates(Direction::Egress),
        ingress: rules(Direction::Ingress),
        egress,
    }
}

#[cfg(test)]
mod tests;
