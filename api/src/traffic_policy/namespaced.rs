//! Reads NetworkPolicy, and NodePolicy, which has the same rules.

use k8s_openapi::api::networking::v1::{
    NetworkPolicy, NetworkPolicyEgressRule, NetworkPolicyIngressRule, NetworkPolicyPeer,
    NetworkPolicyPort,
};
use k8s_openapi::apimachinery::pkg::{apis::meta::v1::ObjectMeta, util::intstr::IntOrString};

use super::annotations::annotation;
use super::{
    Block, Direction, EGRESS_NAMES, EXTRA_RULES, ExtraRules, Mode, Namespaces, Pods, Policy, Ports,
    Protocol, Rule, Selector, Subjects, Tier, egress_names,
};
use crate::node_policy::NodePolicy;

impl From<&NetworkPolicy> for Policy {
    fn from(object: &NetworkPolicy) -> Self {
        let spec = object.spec.clone().unwrap_or_default();
        let namespace = object.metadata.namespace.clone().unwrap_or_default();
        let subjects = Subjects::Pods(Pods {
            namespaces: Namespaces::Named(namespace),
            pods: Selector::read(spec.pod_selector.as_ref()),
        });
        let mut policy = read(
            &object.metadata,
            subjects,
            &spec.policy_types.unwrap_or_default(),
            &spec.ingress.unwrap_or_default(),
            &spec.egress.unwrap_or_default(),
        );
        let names = annotation(&object.metadata, EGRESS_NAMES).map(egress_names);
        match (names, &mut policy.rules[Direction::Egress as usize]) {
            (Some(Ok(names)), Some(rules)) => rules.extend(names),
            (Some(Err(why)), Some(_)) => policy.faults.push(format!(
                "metadata.annotations[{EGRESS_NAMES}]: it allows no name ({why})"
            )),
            (None, _) | (_, None) => {}
        }
        policy
    }
}

impl From<&NodePolicy> for Policy {
    fn from(object: &NodePolicy) -> Self {
        let spec = &object.spec;
        read(
            &object.metadata,
            Subjects::Nodes {
                selector: Selector::read(Some(&spec.node_selector)),
                covers_node_ports: spec.covers_node_ports,
            },
            &spec.policy_types,
            &spec.ingress,
            &spec.egress,
        )
    }
}

fn read(
    metadata: &ObjectMeta,
    subjects: Subjects,
    types: &[String],
    ingress: &[NetworkPolicyIngressRule],
    egress: &[NetworkPolicyEgressRule],
) -> Policy {
    let namespace = metadata.namespace.clone().unwrap_or_default();
    let isolates = |direction: &str| types.iter().any(|one| one == direction);
    // The same default as in admission.
    let isolates_ingress = types.is_empty() || isolates("Ingress");
    let isolates_egress = isolates("Egress") || types.is_empty() && !egress.is_empty();
    let ingress = ingress
        .iter()
        .map(|one| rule(&namespace, one.from.as_deref(), one.ports.as_deref()));
    let egress = egress
        .iter()
        .map(|one| rule(&namespace, one.to.as_deref(), one.ports.as_deref()));
    let mut faults = Vec::new();
    let extra = annotation(metadata, EXTRA_RULES).and_then(|text| {
        let read = ExtraRules::read(text, &namespace).inspect_err(|why| {
            faults.push(format!(
                "metadata.annotations[{EXTRA_RULES}]: it allows nothing ({why})"
            ));
        });
        Some(read.ok()?.rules)
    });
    let [extra_ingress, extra_egress] = extra.unwrap_or_default();
    let rules = [
        isolates_ingress.then(|| ingress.chain(extra_ingress).collect()),
        isolates_egress.then(|| egress.chain(extra_egress).collect()),
    ];
    Policy {
        namespace,
        name: metadata.name.clone().unwrap_or_default(),
        tier: Tier::Namespace,
        priority: 0,
        mode: Mode::of(metadata),
        subjects,
        rules,
        faults,
    }
}

fn rule(
    namespace: &str,
    peers: Option<&[NetworkPolicyPeer]>,
    ports: Option<&[NetworkPolicyPort]>,
) -> Rule {
    let (peers, ports) = (peers.unwrap_or_default(), ports.unwrap_or_default());
    let mut rule = Rule {
        is_for_anyone: peers.is_empty(),
        has_all_ports: ports.is_empty(),
        ..Rule::default()
    };
    for peer in peers {
        add_peer(&mut rule, namespace, peer);
    }
    for port in ports {
        add_port(&mut rule, port);
    }
    rule
}

pub(super) fn add_peer(rule: &mut Rule, namespace: &str, peer: &NetworkPolicyPeer) {
    match &peer.ip_block {
        Some(block) => rule.blocks.push(Block {
            cidr: block.cidr.clone(),
            except: block.except.clone().unwrap_or_default(),
        }),
        None => rule.pods.push(Pods {
            namespaces: match &peer.namespace_selector {
                Some(selector) => Namespaces::Selected(Selector::read(Some(selector))),
                None => Namespaces::Named(namespace.to_owned()),
            },
            pods: Selector::read(peer.pod_selector.as_ref()),
        }),
    }
}

pub(super) fn add_port(rule: &mut Rule, port: &NetworkPolicyPort) {
    let Some(protocol) = Protocol::parse(port.protocol.as_deref().unwrap_or("TCP")) else {
        return;
    };
    match &port.port {
        Some(IntOrString::Int(first)) => {
            let last = port.end_port.unwrap_or(*first);
            rule.ports.extend(Ports::between(protocol, *first, last));
        }
        Some(IntOrString::String(name)) => rule.named_ports.push((name.clone(), protocol)),
        None => rule.ports.push(Ports::all(protocol)),
    }
}
