//! One form for the policies of Cilium and Calico: rules in their order, of which the first that matches decides.
//!
//! A source fills it with what its policy means. [`convert`] chooses our kinds for each rule, and names what they lack.

mod cluster;
mod isolating;
mod placement;
pub(super) mod service;

use anyhow::{Result, anyhow, bail, ensure};
use fairlead_api::{
    names,
    traffic_policy::{Action, Backends, Direction, Icmp, Protocol, Served},
};
use serde_json::{Value, json};

pub(super) use self::placement::convert;
use super::{
    block::Block,
    fields::Fields,
    imported::Loss,
    objects::{subject_of, text},
    selector::Selector,
};

pub(super) const NO_SERVICE_ACCOUNTS: &str =
    "Fairlead selects no pod by its service account: use its labels";

#[derive(Clone, Default)]
pub(super) struct Policy {
    /// Names its source in messages.
    pub(super) origin: String,
    /// The name of the new objects. Its prefix keeps them from replacing a NetworkPolicy of the source's name.
    pub(super) name: String,
    pub(super) namespace: Option<String>,
    /// Whether its subjects are nodes instead of pods.
    pub(super) is_for_nodes: bool,
    /// It applies to whatever one of these selects.
    pub(super) subjects: Vec<Selector>,
    /// The directions in which the subjects are denied all that no rule of any policy decides.
    pub(super) isolates: Vec<Direction>,
    pub(super) rules: Vec<Rule>,
    /// The least priority of its rules in the admin tier.
    pub(super) priority_min: i32,
}

#[derive(Clone)]
pub(super) struct Rule {
    /// Its path in the source.
    pub(super) field: String,
    pub(super) direction: Direction,
    pub(super) action: Action,
    /// Some or all of its policy's.
    pub(super) subjects: Vec<Selector>,
    /// An empty list matches nobody.
    pub(super) peers: Vec<Peer>,
    /// An empty list matches every port of every protocol.
    pub(super) ports: Vec<Port>,
}

/// The other end of a connection.
#[derive(Clone, PartialEq)]
pub(super) enum Peer {
    Anyone,
    Pods(Selector),
    /// Any address in it, also a pod's or a node's.
    Block(Block),
    /// A domain name, or a wildcard for one or more labels.
    Name(String),
    Nodes(Selector),
    /// The node of the subject.
    OwnNode,
    /// The API server, or a Service.
    Backends(Backends),
    ClusterDns,
}

#[derive(Clone, PartialEq)]
pub(super) enum Port {
    /// The first and the last.
    Range(Protocol, u16, u16),
    Named(Protocol, String),
    Icmp(Icmp),
}

impl Policy {
    /// An empty policy for an object of `source`, which is `cilium` or `calico`.
    pub(super) fn new(source: &str, object: &Value, namespace: Option<String>) -> Self {
        let scope = if namespace.is_some() { "" } else { "global-" };
        let name = format!("{source}-{scope}{}", text(&object["metadata"]["name"]));
        Self {
            origin: subject_of(object),
            name,
            namespace,
            ..Self::default()
        }
    }
}

impl Peer {
    /// Every port of the control plane's members.
    pub(super) const MEMBERS: Self = Self::Backends(Backends {
        of: Served::Api,
        has_all_ports: true,
    });

    pub(super) fn is_api_server(&self) -> bool {
        matches!(self, Self::Backends(it) if it.of == Served::Api)
    }
}

impl Rule {
    pub(super) fn has_icmp(&self) -> bool {
        self.ports.iter().any(|it| matches!(it, Port::Icmp(_)))
    }

    pub(super) fn has_named_port(&self) -> bool {
        self.ports.iter().any(|it| matches!(it, Port::Named(..)))
    }

    /// Whether it matches every connection of its subjects.
    pub(super) fn matches_all(&self) -> bool {
        self.peers.contains(&Peer::Anyone) && self.ports.is_empty()
    }

    /// Whether it matches every connection of those subjects in that direction.
    pub(super) fn decides_all(&self, subjects: &[Selector], direction: Direction) -> bool {
        let is_covered = |subject| self.subjects.iter().any(|it| it.covers(subject));
        self.direction == direction && self.matches_all() && subjects.iter().all(is_covered)
    }

    /// Whether a connection might match both rules. Only their subjects can rule that out.
    pub(super) fn may_meet(&self, other: &Self) -> bool {
        self.direction == other.direction
            && !Selector::both(&self.subjects, &other.subjects).is_empty()
    }
}

impl Port {
    pub(super) fn all(protocol: Protocol) -> Self {
        Self::Range(protocol, 1, u16::MAX)
    }

    /// Port 0 carries no connection, so a range may begin there.
    pub(super) fn range(protocol: Protocol, first: u16, last: u16) -> Result<Self> {
        ensure!(
            first.max(1) <= last,
            "{first} to {last} is no range of ports"
        );
        Ok(Self::Range(protocol, first.max(1), last))
    }

    /// Messages of ICMP, from the fields `type` and `code`. `None` for those that pass without a rule that allows them.
    pub(super) fn icmp(
        fields: &mut Fields,
        action: Action,
        is_v6: bool,
        kind: Option<u8>,
        code: Option<u8>,
    ) -> Result<Option<Self>> {
        let why = kind.and_then(|kind| Icmp::why_no_rule_names(is_v6, kind));
        if let Some(why) = why.filter(|_| action == Action::Accept) {
            fields.warn("type", &format!("is left out: {why}"));
            return Ok(None);
        }
        let icmp = Icmp::new(is_v6, kind.map(i32::from), code.map(i32::from));
        let icmp = icmp.map_err(|why| anyhow!("{}.{why}", fields.path()))?;
        Ok(Some(Self::Icmp(icmp)))
    }

    /// Reads a number or a name.
    pub(super) fn parse(protocol: Protocol, text: &str) -> Result<Self> {
        match text.parse() {
            Ok(number) => Self::range(protocol, number, number),
            Err(_) if names::port_name(text).is_empty() => {
                Ok(Self::Named(protocol, text.to_owned()))
            }
            Err(_) => bail!("{text:?} is no number or name of a port"),
        }
    }
}

/// The loss if a rule with this action cannot be said. Without a `Pass`, later rules of its tier might allow more.
pub(super) fn loss_of(action: Action) -> Loss {
    match action {
        Action::Accept => Loss::Closed,
        Action::Deny | Action::Pass => Loss::Opened,
    }
}

/// The field of a direction's rules, and the word for their peers. All three systems use these.
pub(super) fn words(direction: Direction) -> (&'static str, &'static str) {
    match direction {
        Direction::Ingress => ("ingress", "from"),
        Direction::Egress => ("egress", "to"),
    }
}

/// A port may be written as a number or as text.
pub(super) fn port_text(port: &Value) -> String {
    port.as_str()
        .map_or_else(|| port.to_string(), str::to_owned)
}

/// The peer as all our kinds write it in `rule`.
fn backends(backends: &Backends, rule: &Rule) -> Value {
    let (key, mut fields) = match &backends.of {
        Served::Api => ("apiServer", json!({})),
        Served::Service { namespace, name } => {
            ("service", json!({"namespace": namespace, "name": name}))
        }
    };
    if backends.has_all_ports && rule.direction == Direction::Egress && rule.ports.is_empty() {
        fields["allPorts"] = true.into();
    }
    json!({key: fields})
}

/// Adds the type and the code to `fields`.
fn with_type(mut fields: Value, icmp: Icmp) -> Value {
    for (key, number) in [("type", icmp.kind), ("code", icmp.code)] {
        if let Some(number) = number {
            fields[key] = number.into();
        }
    }
    fields
}

fn protocol_name(protocol: Protocol) -> &'static str {
    match protocol {
        Protocol::Tcp => "TCP",
        Protocol::Udp => "UDP",
        Protocol::Sctp => "SCTP",
    }
}
