//! Policies that deny traffic which is meant to pass: it passed before, it comes from the proxy, a rule nearly admits it,
//! or the client's settings name the server.

use std::collections::BTreeMap;

use fairlead_api::{connectors, doctor::Check, selector::LabelSelector as Matcher};
use fairlead_objects::{ObjectName, pod_state};
use fairlead_views::{
    doctor::Subject,
    vitals::{Denial, End},
};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::{
    api::networking::v1::{NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort},
    apimachinery::pkg::{apis::meta::v1::LabelSelector, util::intstr::IntOrString},
};
use serde_json::{Value, json};

use super::{
    CANDIDATES_MAX, Labels, Survey, create, is_typo, pairs, selects, set,
    settings::Location,
    workloads::{Workload, declared_ports, labels},
};
use crate::{
    checks::address::has_host,
    remedy::word,
    symptom::{Symptom, describe, subject_of},
};

const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";
const GRACE: SignedDuration = SignedDuration::from_secs(20);
/// A denial costs a search of its namespace, and a node chooses what it reports.
const DENIALS_MAX: usize = 200;
/// Of a policy. Each costs a search of a namespace's pods.
const PEERS_MAX: usize = 8;

/// A denial, with the objects that it names.
struct Case<'a, 's> {
    survey: &'s Survey<'a>,
    denial: &'a Denial,
    own: Workload<'a>,
    /// `None` unless it is a workload that the finding may name.
    peer: Option<Workload<'a>>,
}

pub(super) fn check<'a>(survey: &Survey<'a>, found: &mut Vec<Symptom>) {
    let readings = survey.facts.nodes.readings.values();
    let mut denials = Vec::from_iter(readings.flat_map(|it| &it.vitals.failures.denials));
    let flow = |it: &'a Denial| {
        (
            &it.own.namespace,
            &it.own.name,
            &it.peer.name,
            &it.peer.namespace,
            it.port,
            it.is_egress,
        )
    };
    denials.sort_by_key(|&it| (it.allowed_s.is_none(), flow(it), it.since_s));
    denials.dedup_by_key(|it| flow(it));
    fairlead_api::shares::sort_in_turns(&mut denials, |&it| (&it.own.namespace, 1));
    let mut symptoms = BTreeMap::<Subject, Symptom>::new();
    for denial in denials.into_iter().take(DENIALS_MAX) {
        let Some(symptom) = Case::new(survey, denial).and_then(|case| case.symptom()) else {
            continue;
        };
        let all = match symptoms.remove(&symptom.subject) {
            Some(first) => (symptom.affects.into_iter())
                .fold(first.evidence(symptom.message), Symptom::affects),
            None => symptom,
        };
        symptoms.insert(all.subject.clone(), all);
    }
    found.extend(symptoms.into_values());
}

impl<'a, 's> Case<'a, 's> {
    fn new(survey: &'s Survey<'a>, denial: &'a Denial) -> Option<Self> {
        let workload = |end: &End| survey.workload_at(end);
        let (own, peer) = (workload(&denial.own)?, &denial.peer);
        let is_visible = survey.may_name(own.namespace, &peer.namespace);
        let peer = is_visible.then(|| workload(peer)).flatten();
        Some(Self {
            survey,
            denial,
            own,
            peer,
        })
    }

    fn is_proxy(&self) -> bool {
        let End {
            namespace, name, ..
        } = &self.denial.peer;
        namespace == connectors::NAMESPACE
            && name.strip_prefix("proxy/") == Some(connectors::LABEL.1)
    }

    fn symptom(&self) -> Option<Symptom> {
        let (denial, objects, facts) = (self.denial, self.survey.objects, self.survey.facts);
        let names = denial.policies.iter().filter_map(|it| it.split_once('/'));
        let names = names.filter(|(namespace, _)| *namespace == self.own.namespace);
        let policies = names.filter_map(|(namespace, name)| {
            objects
                .network_policies
                .get(&ObjectName::new(namespace, name))
        });
        let written = |policy: &NetworkPolicy| {
            facts.last_write("networking.k8s.io", "networkpolicies", &subject_of(policy))
        };
        let mut policies = Vec::from_iter(policies.map(|it| (&**it, written(it))));
        policies
            .sort_by_key(|(_, write)| std::cmp::Reverse(write.as_ref().map(|it| it.at.clone())));
        let slip = policies
            .iter()
            .find_map(|(policy, _)| Some((*policy, self.slip(policy)?)));
        let mut why = policies
            .iter()
            .find_map(|(policy, _)| self.host_peer(policy));
        if why.is_none() && slip.is_none() && denial.allowed_s.is_none() && !self.is_proxy() {
            why = Some(self.purpose(policies.iter().map(|it| it.0))?);
        }
        let flow = self.describe();
        let (subject, message, remedy) = match (slip, policies.first()) {
            (Some((policy, (slip, command))), _) => {
                why = Some(slip);
                (
                    subject_of(policy),
                    format!("It denies {flow}."),
                    format!("Correct the rule: {command}."),
                )
            }
            (None, Some((policy, _))) => (
                subject_of(*policy),
                self.gap(policy)
                    .into_iter()
                    .fold(format!("It denies {flow}."), |all, it| {
                        format!("{all} {it}")
                    }),
                self.admit(),
            ),
            (None, None) => {
                let mut names = denial.policies.iter().map(ObjectName::cluster);
                let policy = names.find(|it| objects.cluster_network_policies.get(it).is_some())?;
                let policy = Subject::new("ClusterNetworkPolicy", "", &policy.name);
                let remedy = format!("An administrator finds the rule in {}.", describe(&policy));
                (
                    self.own.subject(),
                    format!("{policy} denies {flow}."),
                    remedy,
                )
            }
        };
        let message = [Some(message), why].into_iter().flatten();
        let mut symptom = Symptom {
            grace: GRACE,
            ..Symptom::new(
                Check::PolicyDenying,
                subject,
                &Vec::from_iter(message).join(" "),
                &remedy,
            )
        };
        if let Some(at) = denial
            .allowed_s
            .and_then(|at| Timestamp::from_second(at).ok())
        {
            symptom = symptom.evidence(format!("This traffic passed until {at:.0}."));
        }
        let ends = [Some(self.own), self.peer].into_iter().flatten();
        let ends = ends
            .filter(|it| it.namespace == self.own.namespace)
            .map(|it| it.subject());
        let symptom = ends
            .fold(symptom, Symptom::affects)
            .began(Timestamp::from_second(denial.since_s).ok());
        Some(symptom.changed(policies.into_iter().filter_map(|(_, write)| write)))
    }

    /// Why traffic that has never passed seems to be meant.
    fn purpose(&self, mut policies: impl Iterator<Item = &'a NetworkPolicy>) -> Option<String> {
        let (survey, denial, port) = (self.survey, self.denial, i32::from(self.denial.port));
        let names = |location: Location| {
            Some(format!(
                "The client names that server in {}.",
                location.title()
            ))
        };
        if let Some(address) = denial.peer.address.filter(|_| denial.is_egress) {
            let is_node = denial.peer.name.contains('/');
            let api = survey.service(&ObjectName::new("default", "kubernetes"));
            let mut targets = api
                .iter()
                .flat_map(|it| survey.slices(it))
                .flat_map(|it| it.ports.iter().flatten());
            let mut members = api
                .iter()
                .flat_map(|it| survey.endpoints(it))
                .flat_map(|it| &it.addresses);
            if targets.any(|it| it.port == Some(port))
                && (is_node || members.any(|it| it.parse() == Ok(address)))
            {
                return Some("That is the cluster's API.".to_owned());
            }
            if let Some(location) =
                survey.setting(&self.own, |it| has_host(it, &address.to_string()))
            {
                return names(location);
            }
            // Any URL fits these ports. If a rule admits some servers there, the others are as likely telemetry.
            let mut rules =
                policies.flat_map(|it| it.spec.iter().flat_map(|it| it.egress.iter().flatten()));
            let is_served = rules.any(|rule| {
                let ports = rule.ports.as_deref().unwrap_or_default();
                rule.to.iter().flatten().any(|it| it.ip_block.is_some())
                    && (ports.is_empty() || ports.iter().any(|it| self.has_port(it)))
            });
            if is_served && [80, 443].contains(&port) {
                return None;
            }
            let location = survey.naming_outside(&self.own, port)?.title();
            return Some(format!(
                "The client names an outside server at that port in {location}."
            ));
        }
        let (client, server) = match denial.is_egress {
            true => (self.own, self.peer?),
            false => (self.peer?, self.own),
        };
        let services = survey.services_of(&server);
        let location = services
            .into_iter()
            .find_map(|it| survey.naming(&client, it))?;
        // People test a rule that admits some clients by a script in another pod.
        let mut admits_some = || {
            policies.any(|policy| {
                let mut rules = policy
                    .spec
                    .iter()
                    .flat_map(|it| it.ingress.iter().flatten());
                rules.any(|it| {
                    it.ports.as_deref().unwrap_or_default().is_empty()
                        || it.ports.iter().flatten().any(|it| self.has_port(it))
                })
            })
        };
        let is_test = !denial.is_egress
            && matches!(location, Location::Command | Location::Arguments)
            && admits_some();
        names(location).filter(|_| !is_test)
    }

    /// Such as `the traffic from Deployment web to TCP port 5432 of StatefulSet db`.
    fn describe(&self) -> String {
        let Denial {
            peer,
            protocol,
            port,
            ..
        } = self.denial;
        let other = match (self.peer, peer.address) {
            _ if self.is_proxy() => "the proxy of Ingresses and Gateways".to_owned(),
            (Some(it), _) if it.namespace == self.own.namespace => it.title(),
            (Some(it), _) => format!("{} in namespace {}", it.title(), it.namespace),
            (None, _) if peer.name.is_empty() => "all clients outside the cluster".to_owned(),
            (None, Some(address)) => address.to_string(),
            (None, None) if peer.namespace == self.own.namespace => peer.name.clone(),
            (None, None) => "a pod of another namespace".to_owned(),
        };
        let (own, port) = (self.own.title(), format!("{protocol} port {port}"));
        match self.denial.is_egress {
            true => format!("the traffic from {own} to {port} of {other}"),
            false => format!("the traffic from {other} to {port} of {own}"),
        }
    }

    fn protocol(&self) -> Option<&'static str> {
        ["TCP", "UDP", "SCTP"]
            .into_iter()
            .find(|it| *it == self.denial.protocol)
    }

    /// The keys of a policy's rules for this direction, and of their peers.
    fn keys(&self) -> (&'static str, &'static str) {
        if self.denial.is_egress {
            ("egress", "to")
        } else {
            ("ingress", "from")
        }
    }

    /// A remedy that admits just this flow. A change of the denying policy would open all pods that it selects.
    fn admit(&self) -> String {
        let (denial, own) = (self.denial, &self.own);
        let of = |namespace: &str| json!({"matchLabels": {NAMESPACE_NAME: namespace}});
        let peer = match (self.peer, denial.peer.address) {
            _ if self.is_proxy() => {
                let pods = json!({"matchLabels": {connectors::LABEL.0: connectors::LABEL.1}});
                Some((
                    "proxy",
                    json!({"namespaceSelector": of(connectors::NAMESPACE), "podSelector": pods}),
                ))
            }
            // Another namespace's labels are not this one's to know.
            (Some(it), _) if it.namespace != own.namespace => {
                Some((it.namespace, json!({"namespaceSelector": of(it.namespace)})))
            }
            (Some(it), _) => (!it.selector.is_empty()).then(|| {
                (
                    it.name,
                    json!({"podSelector": {"matchLabels": it.selector}}),
                )
            }),
            (None, _) if denial.peer.name.is_empty() => {
                Some(("outside", json!({"ipBlock": {"cidr": "CIDR"}})))
            }
            (None, Some(address)) => {
                let cidr = format!("{address}/{}", if address.is_ipv4() { 32 } else { 128 });
                Some(("outside", json!({"ipBlock": {"cidr": cidr}})))
            }
            (None, None) => None,
        };
        let (Some((name, peer)), Some(protocol), false) =
            (peer, self.protocol(), own.selector.is_empty())
        else {
            let namespace = word(own.namespace);
            return format!(
                "If it should pass, add a rule for what `netctl flow history -n {namespace} --denied` lists."
            );
        };
        let ((direction, side), port) = (self.keys(), denial.port);
        let policy = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
            "metadata": {"namespace": own.namespace, "name": format!("{}-{side}-{name}-{port}", own.name)},
            "spec": {
                "podSelector": {"matchLabels": own.selector}, "policyTypes": [if denial.is_egress { "Egress" } else { "Ingress" }],
                direction: [{side: [peer], "ports": [{"protocol": protocol, "port": port}]}],
            },
        });
        format!("If it should pass: {}.", create(&policy))
    }

    /// What the rules of a policy admit instead of this flow.
    fn gap(&self, policy: &NetworkPolicy) -> Option<String> {
        let (all, (direction, _)) = (rules(policy, self.denial.is_egress), self.keys());
        if all.is_empty() {
            return Some(format!(
                "It isolates the pods for {direction}, and has no {direction} rule."
            ));
        }
        let has_peer =
            |given: &NetworkPolicyPeer| self.peer.is_some_and(|it| self.has_peer(given, &it));
        let has_port = |ports: &[NetworkPolicyPort]| {
            ports.is_empty() || ports.iter().any(|it| self.has_port(it))
        };
        let for_peer = all.iter().find(|it| it.0.iter().any(has_peer));
        let (lead, items) = match (for_peer, all.iter().find(|it| has_port(it.1))) {
            (None, Some((peers, _))) => (
                "Its rule for that port admits only",
                Vec::from_iter(peers.iter().take(3).map(describe_peer)),
            ),
            (Some((_, ports)), _) => (
                "Its rule for that peer has only",
                describe_ports(ports.iter()),
            ),
            (None, None) => (
                "Its rules have only",
                describe_ports(all.iter().flat_map(|it| it.1)),
            ),
        };
        (!items.is_empty()).then(|| format!("{lead} {}.", items.join(", or ")))
    }

    /// The other end is a node, and a rule for this port selects a pod in that node's network.
    fn host_peer(&self, policy: &NetworkPolicy) -> Option<String> {
        let node = self.denial.peer.name.strip_prefix("node/")?;
        let rules = rules(policy, self.denial.is_egress).into_iter();
        let rules =
            rules.filter(|(_, ports)| ports.is_empty() || ports.iter().any(|it| self.has_port(it)));
        let pod = rules
            .flat_map(|(peers, _)| peers)
            .take(PEERS_MAX)
            .find_map(|given| {
                let wanted = given
                    .pod_selector
                    .as_ref()?
                    .match_labels
                    .as_ref()
                    .filter(|it| !it.is_empty())?;
                let named = given
                    .namespace_selector
                    .as_ref()
                    .and_then(|it| it.match_labels.as_ref()?.get(NAMESPACE_NAME));
                let namespace = named.map_or(self.own.namespace, String::as_str);
                if !self.survey.may_name(self.own.namespace, namespace) {
                    return None;
                }
                let pods = self.survey.objects.pods.in_namespace(namespace);
                pods.take(CANDIDATES_MAX).find(|pod| {
                    pod.spec
                        .as_ref()
                        .is_some_and(|it| it.host_network == Some(true))
                        && pod_state::node(pod) == Some(node)
                        && selects(wanted, labels(pod))
                })
            })?;
        Some(format!(
            "Its rule selects {}, which has hostNetwork, so policies see only the address of its node.",
            self.survey.workload_of(pod).title()
        ))
    }

    /// The mistake in a rule that was meant for this flow, and the command that corrects it.
    fn slip(&self, policy: &NetworkPolicy) -> Option<(String, String)> {
        let (peer, (direction, side)) = (self.peer?, self.keys());
        rules(policy, self.denial.is_egress)
            .into_iter()
            .enumerate()
            .find_map(|(at, (peers, ports))| {
                let (field, (why, value)) =
                    if ports.is_empty() || ports.iter().any(|it| self.has_port(it)) {
                        let mut slips = peers.iter().enumerate();
                        slips.find_map(|(index, it)| {
                            Some((format!("{side}/{index}"), self.slip_in_peer(it, &peer)?))
                        })?
                    } else if peers.is_empty() || peers.iter().any(|it| self.has_peer(it, &peer)) {
                        let mut slips = ports.iter().enumerate();
                        slips.find_map(|(index, it)| {
                            Some((format!("ports/{index}"), self.slip_in_port(it)?))
                        })?
                    } else {
                        return None;
                    };
                Some((
                    why,
                    set(
                        &subject_of(policy),
                        [(format!("/spec/{direction}/{at}/{field}"), value)],
                    ),
                ))
            })
    }

    fn server(&self) -> Option<Workload<'a>> {
        if self.denial.is_egress {
            self.peer
        } else {
            Some(self.own)
        }
    }

    fn has_port(&self, given: &NetworkPolicyPort) -> bool {
        let port = i32::from(self.denial.port);
        given.protocol.as_deref().unwrap_or("TCP") == self.denial.protocol
            && match &given.port {
                None => true,
                Some(IntOrString::Int(first)) => {
                    (*first..=given.end_port.unwrap_or(*first)).contains(&port)
                }
                Some(IntOrString::String(name)) => {
                    let mut declared = declared_ports(self.server().and_then(|it| it.spec));
                    declared.any(|it| it.name.as_ref() == Some(name) && it.container_port == port)
                }
            }
    }

    fn has_namespace(&self, given: &NetworkPolicyPeer, peer: &Workload<'_>) -> bool {
        let Some(selector) = &given.namespace_selector else {
            return given.ip_block.is_none() && peer.namespace == self.own.namespace;
        };
        let namespace = self
            .survey
            .objects
            .namespaces
            .get(&ObjectName::cluster(peer.namespace));
        let labels = namespace.and_then(|it| it.metadata.labels.as_ref());
        labels.is_some_and(|labels| matches(selector, labels))
    }

    fn has_peer(&self, given: &NetworkPolicyPeer, peer: &Workload<'_>) -> bool {
        self.has_namespace(given, peer) && has_pods(given, peer)
    }

    /// Why a rule's port misses the flow, and the port that was meant.
    fn slip_in_port(&self, given: &NetworkPolicyPort) -> Option<(String, Value)> {
        let (server, port, protocol) = (
            self.server()?,
            i32::from(self.denial.port),
            self.protocol()?,
        );
        let mut declared = declared_ports(server.spec);
        let why = match given.port.as_ref()? {
            IntOrString::Int(number) if *number == port => {
                format!(
                    "Its rule is for {}.",
                    given.protocol.as_deref().unwrap_or("TCP")
                )
            }
            IntOrString::Int(number) => {
                let services = self.survey.objects.services.in_namespace(server.namespace);
                let specs = services
                    .take(CANDIDATES_MAX)
                    .filter_map(|it| it.spec.as_ref());
                let own = specs.filter(|it| {
                    it.selector
                        .as_ref()
                        .is_some_and(|it| selects(it, server.labels))
                });
                let name = declared
                    .find(|it| it.container_port == port)
                    .and_then(|it| it.name.clone());
                let targets = [Some(IntOrString::Int(port)), name.map(IntOrString::String)];
                let mut ports = own.flat_map(|it| it.ports.iter().flatten());
                ports.find(|it| it.port == *number && targets.contains(&it.target_port))?;
                format!(
                    "Its rule names the Service's port {number}, but policies see the pod's port."
                )
            }
            IntOrString::String(name) if declared.all(|it| it.name.as_ref() != Some(name)) => {
                format!("Its rule names the port {name}, which the pods do not declare.")
            }
            IntOrString::String(_) => return None,
        };
        Some((why, json!({"protocol": protocol, "port": port})))
    }

    /// Why a rule's peer misses the flow, and the peer that was meant.
    fn slip_in_peer(
        &self,
        given: &NetworkPolicyPeer,
        peer: &Workload<'a>,
    ) -> Option<(String, Value)> {
        let wanted = |selector: &Option<LabelSelector>| selector.as_ref()?.match_labels.clone();
        let selects_none = |labels: &Labels| {
            !(self.survey.workloads(self.own.namespace)).any(|it| selects(labels, it.labels))
        };
        let mut fixed = given.clone();
        let of_namespace = Some(LabelSelector {
            match_labels: Some([(NAMESPACE_NAME.to_owned(), peer.namespace.to_owned())].into()),
            ..LabelSelector::default()
        });
        let why = match (self.has_namespace(given, peer), has_pods(given, peer)) {
            (true, false) if peer.namespace == self.own.namespace => {
                let written = wanted(&given.pod_selector).filter(selects_none)?;
                let near = |(key, value): (&String, &String)| {
                    let mut own = peer.labels.iter();
                    let found = own.find(|(own_key, own)| {
                        (*own_key == key && (*own == value || is_typo(value, own)))
                            || (*own == value && !peer.labels.contains_key(key))
                    });
                    found.map(|(key, value)| (key.clone(), value.clone()))
                };
                let meant: Labels = written
                    .iter()
                    .map(near)
                    .collect::<Option<_>>()
                    .filter(|it| *it != written)?;
                let why = format!(
                    "Its rule admits {}, which no pod has; these pods have {}.",
                    pairs(&written),
                    pairs(&meant)
                );
                fixed.pod_selector.as_mut()?.match_labels = Some(meant);
                why
            }
            _ if given.ip_block.is_some() && self.denial.is_egress => {
                let (address, _) = given.ip_block.as_ref()?.cidr.split_once('/')?;
                let services = self.survey.services_of(peer);
                let mut specs = services.iter().filter_map(|it| it.spec.as_ref());
                let is_named = specs.any(|it| it.cluster_ip.as_deref() == Some(address));
                // Another namespace's labels are not this one's to know.
                if !is_named || peer.namespace != self.own.namespace || peer.selector.is_empty() {
                    return None;
                }
                let why =
                    "Its rule names the Service's address, but policies see the pod behind it.";
                return Some((
                    why.to_owned(),
                    json!({"podSelector": {"matchLabels": peer.selector}}),
                ));
            }
            (false, true) if given.namespace_selector.is_some() => {
                let written = wanted(&given.namespace_selector)?;
                let names_it =
                    |value: &String| value == peer.namespace || is_typo(value, peer.namespace);
                let mut namespaces = self
                    .survey
                    .objects
                    .namespaces
                    .iter()
                    .filter_map(|it| it.metadata.labels.as_ref());
                if !written.values().all(names_it)
                    || namespaces.any(|labels| selects(&written, labels))
                {
                    return None;
                }
                fixed.namespace_selector = of_namespace;
                format!(
                    "Its rule admits namespaces with the label {}, which none has.",
                    pairs(&written)
                )
            }
            (false, true) => {
                let written = wanted(&given.pod_selector).filter(selects_none)?;
                fixed.namespace_selector = of_namespace;
                format!(
                    "Its rule admits {} only in its own namespace, which has no such pod.",
                    pairs(&written)
                )
            }
            _ => return None,
        };
        Some((why, json!(fixed)))
    }
}

/// The peers and the ports of a policy's rules for one direction.
pub(super) fn rules(
    policy: &NetworkPolicy,
    is_egress: bool,
) -> Vec<(&[NetworkPolicyPeer], &[NetworkPolicyPort])> {
    let specs = policy.spec.iter();
    let all: Vec<_> = match is_egress {
        true => specs
            .flat_map(|it| it.egress.iter().flatten())
            .map(|it| (&it.to, &it.ports))
            .collect(),
        false => specs
            .flat_map(|it| it.ingress.iter().flatten())
            .map(|it| (&it.from, &it.ports))
            .collect(),
    };
    let all = all.into_iter().map(|(peers, ports)| {
        (
            peers.as_deref().unwrap_or_default(),
            ports.as_deref().unwrap_or_default(),
        )
    });
    all.collect()
}

fn describe_ports<'p>(ports: impl Iterator<Item = &'p NetworkPolicyPort>) -> Vec<String> {
    let all = ports.take(5).map(|it| {
        let protocol = it.protocol.as_deref().unwrap_or("TCP");
        match &it.port {
            Some(IntOrString::Int(number)) => format!("{protocol} port {number}"),
            Some(IntOrString::String(name)) => format!("{protocol} port {name}"),
            None => protocol.to_owned(),
        }
    });
    all.collect()
}

fn describe_peer(given: &NetworkPolicyPeer) -> String {
    if let Some(block) = &given.ip_block {
        let except = block.except.iter().flatten().take(4);
        return except.fold(block.cidr.clone(), |all, it| format!("{all} without {it}"));
    }
    let chosen = |what: &str, selector: &LabelSelector| match &selector.match_labels {
        _ if selector.match_expressions.is_some() => format!("some {what}"),
        Some(labels) if !labels.is_empty() => format!("{what} with {}", pairs(labels)),
        _ => format!("all {what}"),
    };
    let pods = given
        .pod_selector
        .as_ref()
        .map_or("all pods".to_owned(), |it| chosen("pods", it));
    let location = given
        .namespace_selector
        .as_ref()
        .map_or("its own namespace".to_owned(), |it| {
            chosen("namespaces", it)
        });
    format!("{pods} in {location}")
}

fn has_pods(given: &NetworkPolicyPeer, peer: &Workload<'_>) -> bool {
    (given.pod_selector.as_ref()).is_none_or(|selector| matches(selector, peer.labels))
}

pub(super) fn matches(selector: &LabelSelector, labels: &Labels) -> bool {
    Matcher::from_object(selector).is_ok_and(|selector| selector.matches(labels))
}
