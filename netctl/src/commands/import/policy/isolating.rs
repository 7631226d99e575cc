//! Writes NetworkPolicies and NodePolicies, which isolate their subjects and list what is allowed.

use std::collections::BTreeMap;

use fairlead_api::{
    network::{GROUP, VERSION},
    traffic_policy::{Direction, EGRESS_NAMES, EXTRA_RULES},
};
use serde_json::{Value, json};

use super::{Peer, Policy, Port, Rule, backends, protocol_name, with_type, words};
use crate::commands::import::selector::Selector;

/// The subjects of one such policy: pods of a namespace, or nodes.
#[derive(Clone, PartialEq)]
pub(super) struct Home {
    pub(super) namespace: Option<String>,
    pub(super) selector: Selector,
}

/// The policies that replace one.
#[derive(Default)]
pub(super) struct Drafts(Vec<(Home, Draft)>);

#[derive(Default)]
struct Draft {
    /// It isolates in the directions that are keys here.
    rules: BTreeMap<Direction, Vec<Value>>,
    egress_names: Vec<String>,
    /// The rules that Kubernetes cannot say.
    extra_rules: BTreeMap<Direction, Vec<Value>>,
}

impl Drafts {
    pub(super) fn isolate(&mut self, home: &Home, direction: Direction) {
        self.draft(home).rules.entry(direction).or_default();
    }

    /// Allows `peers` at the ports of `rule`.
    pub(super) fn allow(&mut self, home: &Home, rule: &Rule, peers: &[Peer]) {
        let draft = self.draft(home);
        let (mut usual, mut extra) = (Vec::new(), Vec::new());
        for peer in peers {
            match peer {
                Peer::Pods(selector) => usual.push(pods(selector, home)),
                Peer::Block(block) if block.except.is_empty() => {
                    usual.push(json!({"ipBlock": {"cidr": block.range}}))
                }
                Peer::Block(block) => {
                    usual.push(json!({"ipBlock": {"cidr": block.range, "except": block.except}}))
                }
                Peer::Name(name) => draft.egress_names.extend(entries(name, &rule.ports)),
                Peer::Nodes(selector) => extra.push(json!({"nodes": selector.written()})),
                Peer::Backends(it) => extra.push(backends(it, rule)),
                Peer::Anyone | Peer::OwnNode | Peer::ClusterDns => {}
            }
        }
        let direction = rule.direction;
        let all = Vec::from_iter(&rule.ports);
        let own = draft.rules.entry(direction).or_default();
        let further = draft.extra_rules.entry(direction).or_default();
        // A rule without peers allows anyone, and one without ports allows all.
        let is_for_anyone = peers.contains(&Peer::Anyone);
        if is_for_anyone {
            usual.clear();
        } else if !extra.is_empty() {
            further.push(written(direction, &extra, &all));
        }
        if is_for_anyone || !usual.is_empty() {
            let is_icmp = |it: &&Port| matches!(it, Port::Icmp(_));
            let (icmp, ports): (Vec<&Port>, Vec<&Port>) = rule.ports.iter().partition(is_icmp);
            if icmp.is_empty() || !ports.is_empty() {
                own.push(written(direction, &usual, &ports));
            }
            if !icmp.is_empty() {
                further.push(written(direction, &usual, &icmp));
            }
        }
    }

    pub(super) fn objects(self, policy: &Policy) -> Vec<Value> {
        let drafts = self.0.into_iter();
        drafts
            .map(|(home, draft)| draft.object(&home, &policy.name))
            .collect()
    }

    fn draft(&mut self, home: &Home) -> &mut Draft {
        let index = self.0.iter().position(|(other, _)| other == home);
        let index = index.unwrap_or_else(|| {
            self.0.push((home.clone(), Draft::default()));
            self.0.len() - 1
        });
        &mut self.0[index].1
    }
}

impl Draft {
    fn object(self, home: &Home, name: &str) -> Value {
        let selector = home.selector.written();
        let mut object = match &home.namespace {
            Some(namespace) => json!({
                "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
                "metadata": {"name": name, "namespace": namespace}, "spec": {"podSelector": selector},
            }),
            None => json!({
                "apiVersion": format!("{GROUP}/{VERSION}"), "kind": "NodePolicy",
                "metadata": {"name": name}, "spec": {"nodeSelector": selector},
            }),
        };
        if !self.egress_names.is_empty() {
            object["metadata"]["annotations"] = json!({EGRESS_NAMES: self.egress_names.join(", ")});
        }
        let extra = self
            .extra_rules
            .into_iter()
            .filter(|(_, it)| !it.is_empty());
        let extra = Value::from_iter(extra.map(|(direction, rules)| (words(direction).0, rules)));
        if extra != json!({}) {
            object["metadata"]["annotations"][EXTRA_RULES] = one_line(&extra).into();
        }
        let types = self.rules.keys().map(|direction| match direction {
            Direction::Ingress => "Ingress",
            Direction::Egress => "Egress",
        });
        object["spec"]["policyTypes"] = types.collect();
        for (direction, rules) in self.rules.into_iter().filter(|(_, it)| !it.is_empty()) {
            object["spec"][words(direction).0] = rules.into();
        }
        object
    }
}

fn written(direction: Direction, peers: &[Value], ports: &[&Port]) -> Value {
    let mut rule = json!({});
    if !peers.is_empty() {
        rule[words(direction).1] = peers.into();
    }
    if !ports.is_empty() {
        rule["ports"] = ports.iter().copied().map(port).collect();
    }
    rule
}

fn pods(selector: &Selector, home: &Home) -> Value {
    let (namespaces, pods) = (selector.namespaces(), selector.own());
    if home
        .namespace
        .as_deref()
        .map(Selector::in_namespace)
        .as_ref()
        == Some(&namespaces)
    {
        json!({"podSelector": pods.written()})
    } else if pods.selects_all() {
        json!({"namespaceSelector": namespaces.written()})
    } else {
        json!({"namespaceSelector": namespaces.written(), "podSelector": pods.written()})
    }
}

fn port(port: &Port) -> Value {
    match port {
        Port::Range(protocol, 1, u16::MAX) => json!({"protocol": protocol_name(*protocol)}),
        Port::Range(protocol, first, last) if first == last => {
            json!({"protocol": protocol_name(*protocol), "port": first})
        }
        Port::Range(protocol, first, last) => {
            json!({"protocol": protocol_name(*protocol), "port": first, "endPort": last})
        }
        Port::Named(protocol, name) => json!({"protocol": protocol_name(*protocol), "port": name}),
        Port::Icmp(icmp) => {
            let protocol = if icmp.is_v6 { "ICMPv6" } else { "ICMP" };
            with_type(json!({"protocol": protocol}), *icmp)
        }
    }
}

/// The entries of the annotation for one name.
fn entries(name: &str, ports: &[Port]) -> Vec<String> {
    let entry = |port: &Port| match port {
        Port::Range(protocol, first, last) if first == last => {
            Some(format!("{name}:{first}/{}", protocol_name(*protocol)))
        }
        Port::Range(protocol, first, last) => Some(format!(
            "{name}:{first}-{last}/{}",
            protocol_name(*protocol)
        )),
        Port::Named(..) | Port::Icmp(_) => None,
    };
    match ports {
        [] => vec![name.to_owned()],
        _ => ports.iter().filter_map(entry).collect(),
    }
}

/// YAML on one line. It has no double quotes, which the manifest around it would have to escape.
fn one_line(value: &Value) -> String {
    const NO_TEXTS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];
    let text = |text: &str| {
        let is_plain = text.starts_with(|it: char| it.is_ascii_alphabetic())
            && text
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || "-./_".contains(it))
            && !NO_TEXTS.contains(&text.to_ascii_lowercase().as_str());
        match is_plain {
            true => text.to_owned(),
            false => format!("'{}'", text.replace('\'', "''")),
        }
    };
    match value {
        Value::String(it) => text(it),
        Value::Array(items) => format!(
            "[{}]",
            Vec::from_iter(items.iter().map(one_line)).join(", ")
        ),
        Value::Object(fields) => {
            let fields = fields
                .iter()
                .map(|(key, it)| format!("{}: {}", text(key), one_line(it)));
            format!("{{{}}}", Vec::from_iter(fields).join(", "))
        }
        other => other.to_string(),
    }
}
