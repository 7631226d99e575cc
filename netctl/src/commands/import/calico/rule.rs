//! Reads a rule of Calico. A connection must meet all of its fields.

use anyhow::Result;
use fairlead_api::traffic_policy::{Action, Direction, Protocol};
use ipnetwork::IpNetwork;
use serde_json::Value;

use super::{
    endpoints,
    expression::{self, Of},
};
use crate::commands::import::{
    block::{self, ALL_IPV4, ALL_IPV6, Block},
    fields::Fields,
    imported::Loss,
    input::Input,
    policy::{NO_SERVICE_ACCOUNTS, Peer, Port, Rule, loss_of, port_text, service},
    selector::Selector,
};

const PROTOCOLS: &str = "Fairlead's rules name only TCP, UDP, SCTP, ICMP and ICMPv6";

/// Fields that no rule of ours can say, in a rule or in one of its ends.
const LACKING: [(&str, &str); 4] = [
    ("http", "Fairlead's policies do not look into requests"),
    (
        "notICMP",
        "Fairlead's rules cannot exclude types: list the others",
    ),
    (
        "notProtocol",
        "Fairlead's rules cannot exclude a protocol: list the others",
    ),
    ("serviceAccounts", NO_SERVICE_ACCOUNTS),
];

/// The packets that a rule is about.
enum Traffic {
    /// `None` if the messages need no rule.
    Icmp(Option<Port>),
    /// The protocol and the IP version, if it has them.
    Other(Option<Protocol>, Option<IpNetwork>),
}

/// A rule's source or destination. A missing part restricts nothing.
struct End {
    selectors: Option<Vec<Selector>>,
    /// Whatever it matches in another way than by selectors.
    peers: Option<Vec<Peer>>,
    /// An empty list leaves them to a Service.
    ports: Option<Vec<Port>>,
}

/// The rule whose ends are read.
#[derive(Clone, Copy)]
struct Scope<'a> {
    /// The policy's namespace, unless the policy is global.
    namespace: Option<&'a str>,
    protocol: Option<Protocol>,
    /// All addresses of the rule's IP version, if it has one.
    family: Option<IpNetwork>,
    action: Action,
    input: Input<'a>,
}

/// `None` if the rule decides nothing, or cannot be said.
pub(super) fn read(
    fields: &mut Fields,
    direction: Direction,
    subjects: &[Selector],
    namespace: Option<&str>,
    input: Input<'_>,
) -> Option<Rule> {
    let action = match fields.take::<String>("action").unwrap_or_default().as_str() {
        "Allow" => Ok(Action::Accept),
        "Deny" => Ok(Action::Deny),
        "Pass" => Ok(Action::Pass),
        "Log" => Err((
            Loss::Changed,
            "Log is not carried over: see `netctl flow history`",
        )),
        _ => Err((Loss::Opened, "must be Allow, Deny, Log or Pass")),
    };
    let action = match action {
        Ok(action) => action,
        Err((loss, why)) => return fields.attempt(loss, |it| Err(it.fault("action", why))),
    };
    let rule = fields.attempt(loss_of(action), |fields| {
        fields.skip(&["metadata"]);
        refuse_lacking(fields)?;
        let (protocol, family, icmp) = match traffic(fields, action)? {
            Traffic::Other(protocol, family) => (protocol, family, None),
            Traffic::Icmp(Some(port)) => (None, None, Some(port)),
            Traffic::Icmp(None) => {
                fields.skip(&["source", "destination"]);
                return Ok(None);
            }
        };
        let scope = Scope {
            namespace,
            protocol,
            family,
            action,
            input,
        };
        let source = fields.within("source", |it| scope.end(it, false))?;
        let mut destination = fields.within("destination", |it| scope.end(it, true))?;
        let ports = destination.ports.take();
        let ports = ports.unwrap_or(Vec::from_iter(protocol.map(Port::all).or(icmp.clone())));
        let mut peers = destination.peers.iter().flatten();
        if icmp.is_some() && peers.any(|it| matches!(it, Peer::Backends(_))) {
            return Err(fields.fault("destination.services", "has no port of the rule's protocol"));
        }
        let ((own, own_key), (other, other_key)) = match direction {
            Direction::Ingress => ((destination, "destination"), (source, "source")),
            Direction::Egress => ((source, "source"), (destination, "destination")),
        };
        if own.peers.is_some() {
            return Err(fields.fault(
                own_key,
                "Fairlead chooses a rule's own pods only by their labels",
            ));
        }
        let peers = fields.within(other_key, |it| scope.peers(it, other))?;
        Ok(Some(Rule {
            field: fields.path().to_owned(),
            direction,
            action,
            subjects: own
                .selectors
                .map_or(subjects.to_vec(), |it| Selector::both(subjects, &it)),
            peers,
            ports,
        }))
    });
    rule.flatten()
}

impl Scope<'_> {
    fn end(self, fields: &mut Fields, is_destination: bool) -> Result<End> {
        refuse_lacking(fields)?;
        let mut ports = self.ports(fields)?;
        if ports.is_some() && !is_destination {
            return Err(fields.fault("ports", "Fairlead's rules cannot name source ports"));
        }
        let mut ways = Vec::from_iter(self.blocks(fields)?);
        ways.extend(Some(endpoints::names(fields, "domains")?).filter(|it| !it.is_empty()));
        if fields.has("services") {
            let (peer, own_ports) =
                fields.within("services", |it| self.service(it, is_destination))?;
            ways.push(vec![peer]);
            ports = ports.or(own_ports);
        }
        let selectors = self.selectors(fields)?;
        if ways.len() + usize::from(selectors.is_some()) > 1 {
            return Err(fields.whole_fault(
                "a peer of Fairlead has only one of selectors, nets, domains and services",
            ));
        }
        Ok(End {
            selectors,
            peers: ways.pop(),
            ports,
        })
    }

    fn peers(self, fields: &mut Fields, end: End) -> Result<Vec<Peer>> {
        let peers = match (end.selectors, end.peers, self.family) {
            (Some(selectors), ..) => endpoints::peers(fields, &selectors, self.action, self.input)?,
            (None, Some(peers), _) => peers,
            (None, None, Some(family)) => Vec::from_iter(Block::new(family, &[]).map(Peer::Block)),
            (None, None, None) => vec![Peer::Anyone],
        };
        let fits = |family: IpNetwork, peer: &Peer| matches!(peer, Peer::Block(it) if it.range.is_ipv4() == family.is_ipv4());
        match self.family {
            Some(family) if !peers.iter().all(|it| fits(family, it)) => {
                Err(fields
                    .whole_fault("Fairlead can restrict only addresses to the rule's ipVersion"))
            }
            _ => Ok(peers),
        }
    }

    /// In a namespace, any selector stays there unless it selects namespaces too.
    fn selectors(self, fields: &mut Fields) -> Result<Option<Vec<Selector>>> {
        let wanted = expression::read(fields, "selector", Of::Endpoints)?;
        let unwanted = expression::read(fields, "notSelector", Of::Endpoints)?;
        let mut namespaces = expression::read(fields, "namespaceSelector", Of::Namespaces)?;
        if namespaces.is_none() && (wanted.is_some() || unwanted.is_some()) {
            namespaces = self.namespace.map(|it| vec![Selector::in_namespace(it)]);
        }
        if unwanted.is_some() && wanted.is_none() && namespaces.is_none() {
            return Err(fields.fault(
                "notSelector",
                "alone it also matches all that is no pod: add a selector",
            ));
        }
        let given = [wanted, unwanted, namespaces].into_iter().flatten();
        Ok(given.reduce(|one, other| Selector::both(&one, &other)))
    }

    /// A rule with `notNets` holds only for their families.
    fn blocks(self, fields: &mut Fields) -> Result<Option<Vec<Peer>>> {
        let (mut ranges, holes) = (
            block::ranges(fields, "nets")?,
            block::ranges(fields, "notNets")?,
        );
        if ranges.is_empty() && holes.is_empty() {
            return Ok(None);
        } else if ranges.is_empty() {
            ranges = vec![ALL_IPV4, ALL_IPV6];
        }
        ranges.retain(|it| {
            holes.is_empty() || holes.iter().any(|hole| hole.is_ipv4() == it.is_ipv4())
        });
        let blocks = ranges.into_iter().filter_map(|it| Block::new(it, &holes));
        Ok(Some(blocks.map(Peer::Block).collect()))
    }

    /// A Service as the destination also gives the ports.
    fn service(
        self,
        fields: &mut Fields,
        is_destination: bool,
    ) -> Result<(Peer, Option<Vec<Port>>)> {
        let (name, namespace): (String, Option<String>) =
            (fields.take("name")?, fields.take("namespace")?);
        let namespace = namespace.as_deref().or(self.namespace);
        let namespace = namespace.ok_or_else(|| fields.fault("namespace", "is missing"))?;
        let fault = |why: anyhow::Error| fields.whole_fault(&why.to_string());
        let peer = service::peer(namespace, &name, false).map_err(fault)?;
        let protocol = self.protocol.filter(|_| is_destination);
        let ports = protocol.map(|it| service::ports(self.input, &peer, it));
        let ports = ports.transpose().map_err(fault)?;
        Ok((peer, ports))
    }

    /// Never an empty list, which would match all ports.
    fn ports(self, fields: &mut Fields) -> Result<Option<Vec<Port>>> {
        let (mut ports, holes) = (
            self.port_list(fields, "ports")?,
            self.port_list(fields, "notPorts")?,
        );
        if ports.is_empty() && holes.is_empty() {
            return Ok(None);
        } else if ports.is_empty() {
            ports.extend(self.protocol.map(Port::all));
        }
        for hole in &holes {
            let rests = ports
                .iter()
                .map(|it| without(it, hole))
                .collect::<Option<Vec<_>>>();
            ports = rests
                .ok_or_else(|| {
                    fields.fault("notPorts", "Fairlead cannot combine it with named ports")
                })?
                .concat();
        }
        if ports.is_empty() {
            return Err(fields.fault("notPorts", "leaves no port"));
        }
        Ok(Some(ports))
    }

    fn port_list(self, fields: &mut Fields, key: &str) -> Result<Vec<Port>> {
        let given: Vec<Value> = fields.take(key)?;
        let port = |given: &Value| {
            let protocol = self.protocol.ok_or_else(|| {
                fields.fault(key, "needs the rule's protocol, which must have ports")
            })?;
            let text = port_text(given);
            let port = match text
                .split_once(':')
                .map(|(first, last)| (first.parse(), last.parse()))
            {
                Some((Ok(first), Ok(last))) => Port::range(protocol, first, last),
                _ => Port::parse(protocol, &text),
            };
            port.map_err(|why| fields.fault(key, &why.to_string()))
        };
        given.iter().map(port).collect()
    }
}

fn refuse_lacking(fields: &Fields) -> Result<()> {
    match LACKING.iter().find(|(key, _)| fields.has(key)) {
        Some((key, why)) => Err(fields.fault(key, why)),
        None => Ok(()),
    }
}

/// The rule's protocol, unless it is one of ICMP.
fn protocol(fields: &Fields, given: Option<&str>) -> Result<Option<Protocol>> {
    match given {
        None => Ok(None),
        Some("TCP" | "6") => Ok(Some(Protocol::Tcp)),
        Some("UDP" | "17") => Ok(Some(Protocol::Udp)),
        Some("SCTP" | "132") => Ok(Some(Protocol::Sctp)),
        Some(_) => Err(fields.fault("protocol", PROTOCOLS)),
    }
}

fn traffic(fields: &mut Fields, action: Action) -> Result<Traffic> {
    let given = fields.take::<Option<Value>>("protocol")?;
    let given = given.map(|it| port_text(&it).to_ascii_uppercase());
    let family = family(fields)?;
    let is_v6 = match given.as_deref() {
        Some("ICMP" | "1") => false,
        Some("ICMPV6" | "58") => true,
        _ if fields.has("icmp") => {
            return Err(fields.fault("icmp", "needs the protocol ICMP or ICMPv6"));
        }
        other => return Ok(Traffic::Other(protocol(fields, other)?, family)),
    };
    if family.is_some_and(|it| it.is_ipv6() != is_v6) {
        return Err(fields.fault("ipVersion", "contradicts the protocol"));
    }
    let port = fields.within("icmp", |it| {
        let (kind, code) = (it.take("type")?, it.take("code")?);
        Port::icmp(it, action, is_v6, kind, code)
    });
    Ok(Traffic::Icmp(port?))
}

fn family(fields: &mut Fields) -> Result<Option<IpNetwork>> {
    match fields.take::<Option<u8>>("ipVersion")? {
        None => Ok(None),
        Some(4) => Ok(Some(ALL_IPV4)),
        Some(6) => Ok(Some(ALL_IPV6)),
        Some(_) => Err(fields.fault("ipVersion", "must be 4 or 6")),
    }
}

/// The parts of `port` below and above `hole`. `None` if one of them is named.
fn without(port: &Port, hole: &Port) -> Option<Vec<Port>> {
    let (&Port::Range(protocol, first, last), &Port::Range(_, low, high)) = (port, hole) else {
        return None;
    };
    let below = (first < low).then(|| Port::Range(protocol, first, last.min(low - 1)));
    let above = (high < last).then(|| Port::Range(protocol, first.max(high + 1), last));
    Some(below.into_iter().chain(above).collect())
}
