//! Compiles network policies into identities and rules.
//!
//! Policies see only a pod's labels, its namespace's labels and its named ports. Pods that share these form a
//! [`Group`], and have one identity. The identity is a hash, so nothing has to be allocated or stored.
//!
//! Policies are matched against groups. After a change, only the added and removed groups and the changed policies
//! are examined. A group's rules are rebuilt only if the peers of one of its policies changed, and groups with the same
//! policies share them.

mod backends;
mod group;
mod guard;
pub(crate) mod icmp;
mod labels;
mod matched;
mod node_rules;
mod resolved;
mod rules;
mod workload;
mod written;

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, LazyLock},
};

use fairlead_api::{
    connectors,
    kinds::pod::mirror::MIRROR_ANNOTATION,
    log_pipeline,
    network::Vpc,
    tenancy::{TENANT, is_tenant},
    traffic_policy::Tier,
};
use fairlead_objects::{Cache, Object, ObjectName, pod_addresses};
use fairlead_proto::octets;
use fairlead_proto_node::{self as node, Endpoint};
use imbl::OrdMap;
use k8s_openapi::api::core::v1::Pod;

use backends::Directory;
use group::Group;
pub(crate) use guard::{EgressPolicies, Guard};
use matched::Matched;
use resolved::{Resolved, addresses_of};
use rules::Recipe;
pub(crate) use rules::Rules;
pub(crate) use workload::recorded_name as workload_name;
use written::Written;

use crate::{
    addresses::is_usable,
    connectors::Connector,
    log_pipelines::PipelineConnector,
    networks::DEFAULT_VPC,
    rejected::{Problem, Rejected},
    shares::{POLICIES_BYTES_MAX, beyond},
};

/// The identity of nodes, and of pods on their network.
const NODE: u64 = 1;
/// The identity by which a rule names outsiders. Nodes tell them by the way that their packets have come.
const OUTSIDER: u64 = 2;
/// The identity of a node's node ports, as the subject of the NodePolicies that cover them.
const NODE_PORTS: u64 = u64::MAX;

/// The memory for the rules of all of a tenant's groups. Each group with other policies needs a copy of its own.
const TENANT_BYTES_MAX: usize = 32 << 20;

/// Takes the place of the rules that a node's state, or a tenant's share of the memory, has no capacity for.
static NOTHING_ALLOWED: LazyLock<Arc<Rules>> = LazyLock::new(|| {
    Arc::new(Rules::new(node::SubjectPolicy {
        isolates_ingress: true,
        isolates_egress: true,
        // Isolation alone leaves the pod's own node open.
        admin_egress: vec![node::PolicyRule {
            policy: "rules too large".to_owned(),
            anyone: true,
            action: node::RuleAction::Deny.into(),
            ..node::PolicyRule::default()
        }],
        ..node::SubjectPolicy::default()
    }))
});

/// What is compiled from.
pub(crate) struct Input<'a> {
    pub(crate) cache: &'a Cache,
    /// Keys identities.
    pub(crate) seed: &'a [u8],
    /// The port at which members serve nodes.
    pub(crate) node_port: u16,
    /// They become endpoints, as pods do.
    pub(crate) connectors: &'a [Connector],
    /// These too.
    pub(crate) pipeline_connectors: &'a [PipelineConnector],
}

/// The compiled policies. Unchanged parts are shared with the previous result.
#[derive(Default)]
pub(crate) struct Policies {
    /// By namespace and name.
    pub(crate) endpoints: OrdMap<(String, String), Arc<node::Endpoint>>,
    of_nodes: OrdMap<String, OfNode>,
}

/// One node's policies, by identity.
type OfNode = Arc<BTreeMap<u64, Arc<Rules>>>;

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
    connectors: Vec<Connector>,
    pipeline_connectors: Vec<PipelineConnector>,
    endpoints: OrdMap<(String, String), Arc<node::Endpoint>>,
    /// How many pods of each group each node has.
    on_nodes: HashMap<String, BTreeMap<u64, u32>>,
    /// The groups, and how many pods each has.
    groups: BTreeMap<u64, Arc<Group>>,
    members: HashMap<u64, u32>,
    of_nodes: OrdMap<String, OfNode>,
    policies: BTreeMap<written::Key, Matched>,
    /// The Services that the policies name.
    services: BTreeSet<ObjectName>,
    /// The policies with a rule that cannot match its Service, and why.
    problems: Vec<(Written, String)>,
    subjects: BTreeMap<u64, Arc<Rules>>,
    /// The distinct rules of `subjects`. `None` stands for policies that have no effect.
    recipes: HashMap<Recipe, Option<Arc<Rules>>>,
    nodes: BTreeMap<String, BTreeMap<u64, Arc<Rules>>>,
    /// The identities that get [`NOTHING_ALLOWED`], by node. Only nodes that have some.
    cut_off: BTreeMap<String, BTreeSet<u64>>,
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
    if memory.connectors != input.connectors
        || memory.pipeline_connectors != input.pipeline_connectors
        || !now.namespaces.is_same(&before.namespaces)
    {
        memory.replace_connectors(input, &mut churn);
    }
    let (came, went) = churn.of_groups(&memory.groups);
    let mut is_same = match_policies((&before, now), memory, &came, &went);
    if !is_same {
        let subjects = std::mem::take(&mut memory.subjects);
        put_together(memory);
        // The nodes of the groups that came or went are in `churn`. Most new groups change no other group's rules.
        let rules =
            |of: &BTreeMap<u64, Arc<Rules>>, identity: &u64| of.get(identity).map(Arc::as_ptr);
        let mut stayed = memory
            .groups
            .keys()
            .filter(|one| came.binary_search(one).is_err());
        is_same = stayed.all(|one| rules(&subjects, one) == rules(&memory.subjects, one));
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
    /// The groups that are new, and those that are gone, in ascending order.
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
    /// Records the policies with a rule that cannot match its Service, and forgets all others.
    pub(crate) fn report(&self, rejected: &mut Rejected) {
        Written::forget_problems(rejected);
        for (written, message) in &self.problems {
            let (reason, message) = ("UnusableService", message.clone());
            written.set_problem(rejected, Problem { reason, message });
        }
    }

    /// Records the pods whose rules their nodes do not get.
    pub(crate) fn report_cut_off(&self, problems: &mut Rejected) {
        for (node, identities) in &self.cut_off {
            for pod in self.cache.pods_on(node) {
                let ObjectName { namespace, name } = pod.object_name();
                let endpoint = self.endpoints.get(&(namespace, name));
                if let Some(endpoint) = endpoint.filter(|it| identities.contains(&it.identity)) {
                    let cause = match self.exceeds_tenants_share(endpoint.identity) {
                        true => format!(
                            "the rules for all pods of this tenant exceed {} MiB",
                            TENANT_BYTES_MAX >> 20
                        ),
                        false => format!(
                            "the rules for the pods of {node} exceed {} MiB, and this namespace has the most",
                            POLICIES_BYTES_MAX >> 20
                        ),
                    };
                    let message = format!(
                        "{cause}, so the pod reaches only the DNS: make the namespace's policies smaller"
                    );
                    let reason = "PolicyNotInForce";
                    problems.set(&**pod, Some(Problem { reason, message }));
                }
            }
        }
    }

    fn exceeds_tenants_share(&self, identity: u64) -> bool {
        let rules = self.subjects.get(&identity);
        rules.is_some_and(|rules| Arc::ptr_eq(rules, &NOTHING_ALLOWED))
    }

    /// The identities among a node's `subjects` whose rules find no capacity in its state.
    fn too_large(&self, subjects: &BTreeMap<u64, Arc<Rules>>) -> BTreeSet<u64> {
        if subjects.values().map(|rules| rules.bytes).sum::<usize>() <= POLICIES_BYTES_MAX {
            return BTreeSet::new();
        }
        let mut sizes = Vec::from_iter(subjects.iter().map(|(one, rules)| (rules.bytes, *one)));
        sizes.sort_unstable();
        let left_out = beyond(POLICIES_BYTES_MAX, sizes, |(bytes, identity)| {
            let group = self.groups.get(identity);
            (group.map_or("", |group| group.namespace.as_str()), *bytes)
        });
        left_out.into_iter().map(|(_, identity)| identity).collect()
    }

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
            // A pod can name any node.
            if of_node.is_empty() {
                self.on_nodes.remove(node);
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

    /// Counts the former VPC connectors out, and the current ones in. Those of the proxies have one identity, whatever
    /// their VPC.
    fn replace_connectors(&mut self, input: &Input<'_>, churn: &mut Churn) {
        let of_proxies = std::mem::replace(&mut self.connectors, input.connectors.to_vec());
        let of_pipelines = std::mem::replace(
            &mut self.pipeline_connectors,
            input.pipeline_connectors.to_vec(),
        );
        let mut known = BTreeMap::new();
        for name in of_proxies
            .iter()
            .map(Connector::name)
            .chain(of_pipelines.iter().map(PipelineConnector::name))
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
        let proxy = Group::of_proxy(namespace(connectors::NAMESPACE));
        let identity = proxy.identity(input.seed, DEFAULT_VPC);
        let of_proxies = input.connectors.iter().map(|connector| {
            (
                connector.name(),
                proxy.clone(),
                identity,
                connector.vpc,
                &connector.node,
                &connector.addresses,
            )
        });
        let of_pipelines = input.pipeline_connectors.iter().map(|connector| {
            let group = Group::of_pipeline(connector, namespace(&connector.pipeline.namespace));
            let identity = group.identity(input.seed, connector.vpc);
            (
                connector.name(),
                group,
                identity,
                connector.vpc,
                &connector.node,
                &connector.addresses,
            )
        });
        for (name, group, identity, vpc, node, addresses) in of_proxies.chain(of_pipelines) {
            let owner = match group.labels.get(log_pipeline::LABEL) {
                Some(pipeline) => format!("logpipeline/{pipeline}"),
                None => format!("proxy/{}", connectors::LABEL.1),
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
                uid_hash: 0,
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
        // A copy has no spare capacity in its lists and texts.
        let endpoint = same.unwrap_or_else(|| Arc::new(endpoint.clone()));
        self.endpoints.insert(key, endpoint);
    }

    /// Builds one node's policies.
    fn tell(&mut self, node: String) {
        let identities = self.on_nodes.get(&node).into_iter();
        let subjects = identities.flat_map(BTreeMap::keys).filter_map(|identity| {
            let subject = self.subjects.get(identity)?;
            Some((*identity, Arc::clone(subject)))
        });
        let mut now = BTreeMap::from_iter(subjects);
        let mut cut_off = self.too_large(&now);
        cut_off.extend(now.keys().filter(|one| self.exceeds_tenants_share(**one)));
        now.extend(
            cut_off
                .iter()
                .map(|one| (*one, Arc::clone(&NOTHING_ALLOWED))),
        );
        if cut_off.is_empty() {
            self.cut_off.remove(&node);
        } else {
            self.cut_off.insert(node.clone(), cut_off);
        }
        now.extend(self.nodes.get(&node).cloned().unwrap_or_default());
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
        uid_hash: uid_hash(pod),
    };
    (group, endpoint)
}

/// A static pod has another uid than its mirror, and keeps its policies while its file changes.
fn uid_hash(pod: &Pod) -> u64 {
    let annotations = pod.metadata.annotations.as_ref();
    let is_mirror = annotations.is_some_and(|all| all.contains_key(MIRROR_ANNOTATION));
    let uid = pod.metadata.uid.as_deref().filter(|_| !is_mirror);
    uid.map_or(0, node::uid_hash)
}

/// Matches the policies against the current groups. Returns whether the result is unchanged.
fn match_policies(
    (before, now): (&Cache, &Cache),
    memory: &mut Memory,
    came: &[u64],
    went: &[u64],
) -> bool {
    let has_other_nodes = now.nodes.since(&before.nodes).any(|(_, then, now)| {
        then.zip(now).is_none_or(|(then, now)| {
            then.metadata.labels != now.metadata.labels || !addresses_of(then).eq(addresses_of(now))
        })
    });
    let mut is_same = came.is_empty() && went.is_empty();
    let changed = backends::changed(&memory.services, (before, now));
    if is_same && !has_other_nodes && changed.is_empty() && Written::are_same(before, now) {
        return true;
    }
    let groups = &memory.groups;
    let came: Vec<(u64, &Group)> = came.iter().map(|one| (*one, &*groups[one])).collect();
    let all = LazyCell::new(|| Vec::from_iter(groups.iter().map(|(one, group)| (*one, &**group))));
    let mut known = std::mem::take(&mut memory.policies);
    let directory = Directory::new(now);
    // The nodes' addresses tell which backends of a Service are host-network pods.
    let is_changed = |service: &ObjectName| has_other_nodes || changed.contains(service);
    memory.services.clear();
    memory.problems.clear();
    for written in Written::all(now) {
        let key = written.key();
        let mut matched = known.remove(&key);
        let matched = match matched
            .take_if(|matched| matched.follow(&written, &directory, is_changed))
        {
            Some(mut matched) => {
                matched.update(&came, went);
                if has_other_nodes && Resolved::update_nodes(&mut matched.resolved, &now.nodes) {
                    is_same = false;
                }
                matched
            }
            None => {
                is_same = false;
                Matched::new(written, &all, &directory)
            }
        };
        let references = &matched.references;
        memory.services.extend(references.services.iter().cloned());
        if let Some(problem) = &references.problem {
            memory
                .problems
                .push((matched.written.clone(), problem.clone()));
        }
        memory.policies.insert(key, matched);
    }
    is_same && known.is_empty()
}

/// Combines the rules of each group's policies into `subjects`, which must be empty.
fn put_together(memory: &mut Memory) {
    let groups = &memory.groups;
    // A guard isolates a connector even if no policy selects it.
    let guarded = groups.iter().filter(|(_, group)| group.guard.is_some());
    let mut of_subjects: BTreeMap<u64, Vec<&Arc<Resolved>>> =
        guarded.map(|(one, _)| (*one, Vec::new())).collect();
    let mut ranked = Vec::from_iter(memory.policies.values());
    ranked.sort_by(|one, other| {
        one.resolved
            .policy
            .rank()
            .cmp(&other.resolved.policy.rank())
    });
    for matched in ranked {
        for identity in &matched.subjects {
            let policies = of_subjects.entry(*identity).or_default();
            policies.push(&matched.resolved);
        }
    }
    let mut before = std::mem::take(&mut memory.recipes);
    let mut of_tenants: HashMap<&str, usize> = HashMap::new();
    for (identity, policies) in of_subjects {
        let group = &*groups[&identity];
        let recipe = Recipe::new(group, &policies);
        let label = group.namespace_labels.get(TENANT).map(String::as_str);
        if is_tenant(label) && !memory.recipes.contains_key(&recipe) {
            let own = policies
                .iter()
                .filter(|one| one.policy.tier == Tier::Namespace);
            let bytes: usize = own.map(|one| one.bytes()).sum();
            let spent = of_tenants.entry(&group.namespace).or_default();
            if *spent + bytes > TENANT_BYTES_MAX {
                memory
                    .subjects
                    .insert(identity, Arc::clone(&NOTHING_ALLOWED));
                continue;
            }
            *spent += bytes;
        }
        let entry = memory.recipes.entry(recipe);
        let rules = entry.or_insert_with_key(|recipe| {
            before.remove(recipe).unwrap_or_else(|| {
                let message = rules::combine(Some(group), &policies, groups);
                // A subject pays for tracking its flows, even without rules.
                (message != node::SubjectPolicy::default()).then(|| Arc::new(Rules::new(message)))
            })
        });
        if let Some(rules) = rules {
            memory.subjects.insert(identity, Arc::clone(rules));
        }
    }
}

#[cfg(test)]
mod tests;
