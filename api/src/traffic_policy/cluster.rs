//! Reads ClusterNetworkPolicy. A rule that cannot be read fails closed, as upstream demands: one that accepts matches
//! nothing, and any other denies everything.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use super::{
    Action, Backends, Block, Direction, Icmp, Mode, Namespaces, Pods, Policy, Ports, Protocol,
    Rule, Selector, Subjects, Tier, domain_name,
};
use crate::cluster_network_policy::{self as written, ClusterNetworkPolicy, NamespacedPod};

impl From<&ClusterNetworkPolicy> for Policy {
    fn from(object: &ClusterNetworkPolicy) -> Self {
        let mut faults = Vec::new();
        let (tier, subjects) = scope(object).unwrap_or_else(|field| {
            faults.push(format!(
                "{field}: Fairlead does not understand it, so the policy applies to no pod"
            ));
            let nobody = Pods {
                namespaces: Namespaces::Selected(Selector(None)),
                pods: Selector(None),
            };
            (Tier::Baseline, nobody)
        });
        let rules = Direction::BOTH.map(|direction| Some(rules(object, direction, &mut faults)));
        Self {
            namespace: String::new(),
            name: object.metadata.name.clone().unwrap_or_default(),
            tier,
            priority: object.spec.priority,
            mode: Mode::of(&object.metadata),
            subjects: Subjects::Pods(subjects),
            rules,
            faults,
        }
    }
}

/// The policy's tier and subjects, or the field that hides them.
fn scope(object: &ClusterNetworkPolicy) -> Result<(Tier, Pods), &str> {
    let is_in_rule =
        |field: &str| field.starts_with("spec.ingress[") || field.starts_with("spec.egress[");
    if let Some(field) = object.unknown_fields.iter().find(|one| !is_in_rule(one)) {
        return Err(field);
    }
    let tier = match object.spec.tier.as_str() {
        "Admin" => Tier::Admin,
        "Baseline" => Tier::Baseline,
        _ => return Err("spec.tier"),
    };
    let subject = &object.spec.subject;
    let subjects = pods(subject.namespaces.as_ref(), subject.pods.as_ref());
    Ok((tier, subjects.ok_or("spec.subject")?))
}

fn rules(
    object: &ClusterNetworkPolicy,
    direction: Direction,
    faults: &mut Vec<String>,
) -> Vec<Rule> {
    let (field, given) = match direction {
        Direction::Ingress => ("ingress", &object.spec.ingress),
        Direction::Egress => ("egress", &object.spec.egress),
    };
    let rules = given.iter().enumerate().map(|(index, given)| {
        let at = format!("spec.{field}[{index}]");
        let unknown = object
            .unknown_fields
            .iter()
            .find(|one| one.starts_with(&at));
        let read = match unknown {
            Some(field) => Err(field.clone()),
            None => rule(given, direction).map_err(|field| format!("{at}.{field}")),
        };
        read.unwrap_or_else(|field| {
            let denies = given.action != "Accept";
            let (action, effect) = match denies {
                true => (Action::Deny, "denies everything"),
                false => (Action::Accept, "matches nothing"),
            };
            faults.push(format!(
                "{field}: Fairlead does not understand it, so the rule {effect}"
            ));
            Rule {
                name: given.name.clone(),
                action,
                is_for_anyone: denies,
                has_all_ports: true,
                ..Rule::default()
            }
        })
    });
    rules.collect()
}

/// The rule, or its first field that cannot be read.
fn rule(given: &written::Rule, direction: Direction) -> Result<Rule, String> {
    let action = match given.action.as_str() {
        "Accept" => Action::Accept,
        "Deny" => Action::Deny,
        "Pass" => Action::Pass,
        _ => return Err("action".to_owned()),
    };
    let mut rule = Rule {
        name: given.name.clone(),
        action,
        has_all_ports: given.protocols.is_empty(),
        ..Rule::default()
    };
    let (field, peers) = match direction {
        Direction::Ingress => ("from", &given.from),
        Direction::Egress => ("to", &given.to),
    };
    if peers.is_empty() {
        return Err(field.to_owned());
    }
    for (index, peer) in peers.iter().enumerate() {
        add_peer(&mut rule, peer, direction).ok_or_else(|| format!("{field}[{index}]"))?;
    }
    for (index, protocol) in given.protocols.iter().enumerate() {
        add_ports(&mut rule, protocol).ok_or_else(|| format!("protocols[{index}]"))?;
    }
    Ok(rule)
}

fn add_peer(rule: &mut Rule, peer: &written::Peer, direction: Direction) -> Option<()> {
    if let Some(nodes) = &peer.nodes {
        rule.nodes.push(selector(Some(nodes))?);
    } else if let Some(api) = &peer.api_server {
        rule.backends.push(Backends::of_api(api));
    } else if let Some(service) = &peer.service {
        rule.backends.push(Backends::of_service(service, "").ok()?);
    } else if peer.outsiders.is_some() && direction == Direction::Ingress {
        rule.is_for_outsiders = true;
    } else if !peer.networks.is_empty() {
        for cidr in &peer.networks {
            // Upstream's schema allows bits behind the prefix.
            let range = cidr.parse::<ipnetwork::IpNetwork>().ok()?;
            rule.blocks.push(Block {
                cidr: format!("{}/{}", range.network(), range.prefix()),
                except: Vec::new(),
            });
        }
    } else if !peer.domain_names.is_empty() {
        if (rule.action, direction) != (Action::Accept, Direction::Egress) {
            return None;
        }
        for name in &peer.domain_names {
            rule.names.push(domain_name(name).ok()?);
        }
    } else {
        let pods = pods(peer.namespaces.as_ref(), peer.pods.as_ref())?;
        rule.pods.push(pods);
    }
    Some(())
}

fn add_ports(rule: &mut Rule, given: &written::Protocol) -> Option<()> {
    if let Some(icmp) = given.icmp.as_ref().or(given.icmpv6.as_ref()) {
        let icmp = Icmp::new(given.icmp.is_none(), icmp.kind, icmp.code);
        rule.icmp.push(icmp.ok()?);
        return Some(());
    }
    let transports = [
        (Protocol::Tcp, &given.tcp),
        (Protocol::Udp, &given.udp),
        (Protocol::Sctp, &given.sctp),
    ];
    let name = &given.destination_named_port;
    if !name.is_empty() {
        // The pod's port of that name has the protocol.
        let named = transports.map(|(protocol, _)| (name.clone(), protocol));
        rule.named_ports.extend(named);
        return Some(());
    }
    let (protocol, transport) = transports
        .into_iter()
        .find_map(|(protocol, transport)| Some((protocol, transport.as_ref()?)))?;
    let ports = match &transport.destination_port {
        None => Ports::all(protocol),
        Some(port) => match (port.number, &port.range) {
            (Some(number), _) => Ports::between(protocol, number, number)?,
            (None, Some(range)) => Ports::between(protocol, range.start, range.end)?,
            (None, None) => return None,
        },
    };
    rule.ports.push(ports);
    Some(())
}

fn pods(namespaces: Option<&LabelSelector>, pods: Option<&NamespacedPod>) -> Option<Pods> {
    let (namespaces, pods) = match pods {
        Some(both) => (&both.namespace_selector, Some(&both.pod_selector)),
        None => (namespaces?, None),
    };
    Some(Pods {
        namespaces: Namespaces::Selected(selector(Some(namespaces))?),
        pods: selector(pods)?,
    })
}

fn selector(given: Option<&LabelSelector>) -> Option<Selector> {
    Some(Selector::read(given)).filter(|selector| selector.0.is_some())
}
