//! The pods' identities and the rules of network policies.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::Arc;

use fairlead_proto::node as proto;
use fairlead_types::VpcId;
use ipnetwork::IpNetwork;

use super::field::{Invalid, address, invalid, port, vpc};

/// The identity of nodes.
pub const NODE_IDENTITY: u64 = 1;

/// A pod of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The pod's VPC.
    pub vpc: VpcId,
    /// The pod's addresses; empty until they are assigned.
    pub addresses: Vec<IpAddr>,
    /// The pod's policy identity.
    pub identity: u64,
    /// Its description for flow history.
    pub workload: Arc<Workload>,
}

/// The description of a workload's pods. A control plane that knows no flow history leaves it empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Workload {
    /// "deployment/web"; empty for a pod without a controller.
    pub name: String,
    /// The pods' labels: "app=web,tier=front".
    pub labels: String,
    /// The namespace's labels, in the same form.
    pub namespace_labels: String,
}

/// The combined policies of the pods with one identity, or of this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subject {
    /// Whether incoming connections need a rule that allows them.
    pub isolates_ingress: bool,
    /// Whether outgoing connections need a rule that allows them.
    pub isolates_egress: bool,
    /// The allow rules of both directions.
    pub rules: Vec<Rule>,
}

/// A rule that allows connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The key of the rule's counter. It stays the same while the rule keeps its position in its
    /// policy. The upper 32 bits are never all zero.
    pub id: u64,
    /// The policy's name, as shown to users: "shop/allow-web".
    pub policy: String,
    /// Whether the rule covers connections that the subject opens.
    pub is_egress: bool,
    /// The allowed peers.
    pub peers: Peers,
    /// The allowed destination ports. An empty list allows all ports of all protocols.
    pub ports: Vec<PortRange>,
}

/// The peers that a rule allows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Peers {
    /// Every peer.
    Anyone,
    /// Peers that match any of these identities or blocks.
    Some {
        /// Pod identities.
        identities: Vec<u64>,
        /// Address blocks. They match pods' addresses too.
        blocks: Vec<Block>,
    },
}

/// An `ipBlock`: an address range with exceptions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Block {
    /// The whole range.
    pub range: IpNetwork,
    /// The excluded subranges.
    pub except: Vec<IpNetwork>,
}

/// A range of ports of one protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PortRange {
    /// IP protocol.
    pub protocol: u8,
    /// The first and last port, inclusive; `None` for all ports.
    pub ports: Option<(u16, u16)>,
}

impl Endpoint {
    /// The pod's addresses, each with its VPC.
    pub fn places(&self) -> impl Iterator<Item = (VpcId, IpAddr)> + '_ {
        self.addresses.iter().map(|address| (self.vpc, *address))
    }

    /// Shares the workload of `neighbour` if it is equal, to save memory.
    pub(super) fn check(
        at: &str,
        sent: &proto::Endpoint,
        neighbour: Option<&Self>,
    ) -> Result<Self, Invalid> {
        let addresses = sent.addresses.iter();
        let addresses: Result<_, _> = addresses.map(|bytes| address(at, bytes)).collect();
        if sent.identity <= NODE_IDENTITY {
            let field = format!("{at}.identity");
            return Err(invalid(&field, format!("{} is no pod's", sent.identity)));
        }
        let text = String::from_utf8_lossy(&sent.workload);
        let mut parts = text.splitn(3, ' ').map(str::to_owned);
        let workload = Workload {
            labels: parts.next().unwrap_or_default(),
            namespace_labels: parts.next().unwrap_or_default(),
            name: parts.next().unwrap_or_default(),
        };
        let workload = match neighbour {
            Some(neighbour) if *neighbour.workload == workload => Arc::clone(&neighbour.workload),
            Some(_) | None => Arc::new(workload),
        };
        Ok(Self {
            vpc: vpc(at, sent.vpc)?,
            addresses: addresses?,
            identity: sent.identity,
            workload,
        })
    }
}

impl Subject {
    pub(super) fn check(at: &str, sent: &proto::SubjectPolicy) -> Result<Self, Invalid> {
        let mut rules = Vec::new();
        for (name, is_egress, sent_rules) in [
            ("ingress", false, &sent.ingress),
            ("egress", true, &sent.egress),
        ] {
            let (mut before, mut number) = ("", 0);
            for (index, rule) in sent_rules.iter().enumerate() {
                number = if rule.policy == before { number + 1 } else { 0 };
                before = &rule.policy;
                let mut hasher = DefaultHasher::new();
                (&rule.policy, is_egress, number).hash(&mut hasher);
                // An upper half of zero means "no rule", so set a bit there.
                let id = hasher.finish() | 1 << 32;
                let at = format!("{at}.{name}[{index}]");
                rules.push(Rule::check(&at, rule, id, is_egress)?);
            }
        }
        Ok(Self {
            isolates_ingress: sent.isolates_ingress,
            isolates_egress: sent.isolates_egress,
            rules,
        })
    }

    /// The policies of one direction that have a rule for which `applies` holds, sorted.
    pub fn policies(&self, is_egress: bool, applies: impl Fn(&Rule) -> bool) -> Vec<String> {
        let rules = self.rules.iter();
        let rules = rules.filter(|rule| rule.is_egress == is_egress && applies(rule));
        let names = BTreeSet::from_iter(rules.map(|rule| &rule.policy));
        names.into_iter().cloned().collect()
    }

    /// The address blocks of all its rules.
    pub fn blocks(&self) -> impl Iterator<Item = &Block> {
        self.rules.iter().flat_map(|rule| match &rule.peers {
            Peers::Anyone => &[][..],
            Peers::Some { blocks, .. } => blocks,
        })
    }
}

impl Rule {
    /// Whether the rule allows a flow with the peer at `address`. `identity` is the peer's if it is
    /// a pod, and `port` is the flow's destination port.
    pub fn allows(&self, identity: Option<u64>, address: IpAddr, protocol: u8, port: u16) -> bool {
        let is_peer = match &self.peers {
            Peers::Anyone => true,
            Peers::Some { identities, blocks } => {
                identity.is_some_and(|identity| identities.contains(&identity))
                    || blocks.iter().any(|block| block.contains(address))
            }
        };
        let has_port = |range: &PortRange| {
            let ports = range.ports;
            range.protocol == protocol
                && ports.is_none_or(|(first, last)| (first..=last).contains(&port))
        };
        is_peer && (self.ports.is_empty() || self.ports.iter().any(has_port))
    }

    fn check(
        at: &str,
        sent: &proto::PolicyRule,
        id: u64,
        is_egress: bool,
    ) -> Result<Self, Invalid> {
        let ports = sent.ports.iter().enumerate();
        let ports: Result<_, _> = ports
            .map(|(index, sent)| PortRange::check(&format!("{at}.ports[{index}]"), sent))
            .collect();
        let blocks = sent.blocks.iter().enumerate();
        let blocks: Result<_, _> = blocks
            .map(|(index, sent)| Block::check(&format!("{at}.blocks[{index}]"), sent))
            .collect();
        Ok(Self {
            id,
            policy: sent.policy.clone(),
            is_egress,
            peers: if sent.anyone {
                Peers::Anyone
            } else {
                Peers::Some {
                    identities: sent.identities.clone(),
                    blocks: blocks?,
                }
            },
            ports: ports?,
        })
    }
}

impl Block {
    /// Whether an address is inside the range and outside all exceptions.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.range.contains(address) && !self.except.iter().any(|part| part.contains(address))
    }

    fn check(at: &str, sent: &proto::IpBlock) -> Result<Self, Invalid> {
        let except = sent.except.iter().enumerate();
        let except: Result<_, _> = except
            .map(|(index, text)| range(&format!("{at}.except[{index}]"), text))
            .collect();
        Ok(Self {
            range: range(&format!("{at}.cidr"), &sent.cidr)?,
            except: except?,
        })
    }
}

/// Parses a range written by a user, and clears any host bits.
fn range(field: &str, text: &str) -> Result<IpNetwork, Invalid> {
    let parsed = text.parse::<IpNetwork>().ok();
    parsed
        .and_then(|range| IpNetwork::new(range.network(), range.prefix()).ok())
        .ok_or_else(|| invalid(field, format!("\"{text}\" is no address range")))
}

impl PortRange {
    fn check(at: &str, sent: &proto::PortRange) -> Result<Self, Invalid> {
        let protocol = u8::try_from(sent.protocol)
            .ok()
            .filter(|number| *number != 0);
        let protocol = protocol.ok_or_else(|| {
            let field = format!("{at}.protocol");
            invalid(&field, format!("{} is no protocol", sent.protocol))
        })?;
        let ports = match sent.first {
            0 => None,
            first => {
                let (first, last) = (port(at, "first", first)?, port(at, "last", sent.last)?);
                if last < first {
                    let field = format!("{at}.last");
                    return Err(invalid(&field, format!("{last} is below {first}")));
                }
                Some((first, last))
            }
        };
        Ok(Self { protocol, ports })
    }
}
