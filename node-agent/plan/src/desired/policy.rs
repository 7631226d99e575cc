//! The pods' identities and the rules of network policies.

use std::collections::{BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::Arc;

use fairlead_proto_node as proto;
use fairlead_types::{NodeName, VpcId};
use ipnetwork::IpNetwork;

use super::field::{Invalid, address, invalid, port, vpc};

/// The identity of nodes.
pub const NODE_IDENTITY: u64 = 1;
/// The identity of this node's node ports. It is a subject only if a NodePolicy covers them.
pub const NODE_PORTS_IDENTITY: u64 = u64::MAX;

/// A pod of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The pod's VPC.
    pub vpc: VpcId,
    /// The pod's addresses; empty until they are assigned.
    pub addresses: Vec<IpAddr>,
    /// The pod's policy identity.
    pub identity: u64,
    /// Whether it is bound to another node. A local pod of the same name is then its deleted predecessor.
    pub is_elsewhere: bool,
    /// The hash of its uid, or 0 if its name alone identifies it.
    pub uid_hash: u64,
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
    /// The rules of both directions. Those of one direction are in the order in which they apply.
    pub rules: Vec<Rule>,
    /// The subject as it would be if the policies in audit mode were enforced too.
    pub audited: Option<Box<Subject>>,
}

/// The tiers of rules, in the order in which they apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Tier {
    /// Cluster rules that no namespace can override.
    Admin,
    /// NetworkPolicies and NodePolicies. They apply only in an isolated direction.
    Namespace,
    /// Cluster rules that apply only in a direction that is not isolated.
    Baseline,
}

/// The effect of a rule on the connections that it matches first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleAction {
    /// They are allowed.
    Accept,
    /// They are denied.
    Deny,
    /// They skip the rest of the rule's tier.
    Pass,
}

/// A rule that matches connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The key of the rule's counter. It stays the same while the rule keeps its position in its
    /// policy. The upper 32 bits are never all zero.
    pub id: u64,
    /// The policy's name, as shown to users: "shop/allow-web".
    pub policy: String,
    /// The rule's tier.
    pub tier: Tier,
    /// The rule's effect.
    pub action: RuleAction,
    /// Whether the rule covers connections that the subject opens.
    pub is_egress: bool,
    /// The peers that match.
    pub peers: Peers,
    /// The destination ports that match. An empty list matches all ports of all protocols.
    pub ports: Vec<PortRange>,
}

/// The peers that a rule matches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Peers {
    /// Every peer.
    Anyone,
    /// Peers that match any of these identities, blocks or names.
    Some {
        /// Pod identities.
        identities: Vec<u64>,
        /// Address blocks. They match pods' addresses too.
        blocks: Vec<Block>,
        /// Name patterns: "api.example.com", "*.example.com".
        names: Vec<String>,
    },
}

/// A connection, as one of its ends sees it.
#[derive(Clone, Copy, Debug)]
pub struct Connection<'a> {
    /// Whether this end opens it.
    pub is_egress: bool,
    /// The other end's identity, if it is a pod.
    pub identity: Option<u64>,
    /// The other end's address.
    pub address: IpAddr,
    /// The name patterns that the address was resolved for.
    pub patterns: &'a [&'a str],
    /// IP protocol.
    pub protocol: u8,
    /// The destination port. For ICMP it is 256 * type + code.
    pub port: u16,
}

/// The result of a subject's rules for one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision<'a> {
    /// Whether the connection may pass.
    pub is_allowed: bool,
    /// The deciding rule. Without one, the direction's isolation decides.
    pub rule: Option<&'a Rule>,
    /// The admin rule that left the decision to the lower tiers.
    pub passed_by: Option<&'a Rule>,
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
    /// The first and last port, inclusive; `None` for all ports. Those of ICMP are 256 * type + code.
    pub ports: Option<(u16, u16)>,
}

impl Endpoint {
    /// The pod's addresses, each with its VPC.
    pub fn locations(&self) -> impl Iterator<Item = (VpcId, IpAddr)> + '_ {
        self.addresses.iter().map(|address| (self.vpc, *address))
    }

    /// Whether this is the local pod that has its name and `uid`, and not a successor of that pod.
    pub fn is_local(&self, uid: &str) -> bool {
        !self.is_elsewhere && (self.uid_hash == 0 || self.uid_hash == proto::uid_hash(uid))
    }

    /// Shares the workload of `neighbour` if it is equal, to save memory.
    pub(super) fn check(
        at: &str,
        sent: &proto::Endpoint,
        neighbour: Option<&Self>,
        own: &NodeName,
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
            is_elsewhere: !sent.node.is_empty() && sent.node != own.as_str(),
            uid_hash: sent.uid_hash,
            workload,
        })
    }
}

impl Subject {
    pub(super) fn check(at: &str, sent: &proto::SubjectPolicy) -> Result<Self, Invalid> {
        let mut subject = Self::check_enforced(at, sent)?;
        if let Some(audited) = &sent.audited {
            let audited = Self::check_enforced(&format!("{at}.audited"), audited)?;
            subject.audited = Some(Box::new(audited));
        }
        Ok(subject)
    }

    /// The substitute for an invalid subject. It allows nothing in a direction in which `sent` may deny anything.
    pub(super) fn closed(sent: &proto::SubjectPolicy) -> Self {
        let denies = |tiers: [&Vec<proto::PolicyRule>; 2]| {
            let mut rules = tiers.into_iter().flatten();
            rules.any(|rule| rule.action != proto::RuleAction::Accept as i32)
        };
        let denies_egress = denies([&sent.admin_egress, &sent.baseline_egress]);
        // Isolation alone leaves the pod's own node open.
        let denial = proto::PolicyRule {
            policy: "invalid rules".to_owned(),
            anyone: true,
            action: proto::RuleAction::Deny.into(),
            ..proto::PolicyRule::default()
        };
        let denial = Rule::check("", &denial, 1 << 32, Tier::Admin, true).ok();
        Self {
            isolates_ingress: sent.isolates_ingress
                || denies([&sent.admin_ingress, &sent.baseline_ingress]),
            isolates_egress: sent.isolates_egress || denies_egress,
            rules: Vec::from_iter(denial.filter(|_| denies_egress)),
            audited: None,
        }
    }

    fn check_enforced(at: &str, sent: &proto::SubjectPolicy) -> Result<Self, Invalid> {
        let mut rules = Vec::new();
        for (name, tier, is_egress, sent_rules) in [
            ("admin_ingress", Tier::Admin, false, &sent.admin_ingress),
            ("ingress", Tier::Namespace, false, &sent.ingress),
            (
                "baseline_ingress",
                Tier::Baseline,
                false,
                &sent.baseline_ingress,
            ),
            ("admin_egress", Tier::Admin, true, &sent.admin_egress),
            ("egress", Tier::Namespace, true, &sent.egress),
            (
                "baseline_egress",
                Tier::Baseline,
                true,
                &sent.baseline_egress,
            ),
        ] {
            let mut counts = HashMap::new();
            for (index, rule) in sent_rules.iter().enumerate() {
                let rule = rule.exact.as_deref().unwrap_or(rule);
                let number: &mut i32 = counts.entry(&rule.policy).or_default();
                let mut hasher = DefaultHasher::new();
                (&rule.policy, is_egress, *number).hash(&mut hasher);
                *number += 1;
                // The ids must never change, because `policy_counts` outlives the agent.
                if tier != Tier::Namespace {
                    tier.hash(&mut hasher);
                }
                // An upper half of zero means "no rule", so set a bit there.
                let id = hasher.finish() | 1 << 32;
                let at = format!("{at}.{name}[{index}]");
                rules.push(Rule::check(&at, rule, id, tier, is_egress)?);
            }
        }
        Ok(Self {
            isolates_ingress: sent.isolates_ingress,
            isolates_egress: sent.isolates_egress,
            rules,
            audited: None,
        })
    }

    /// Whether connections of one direction need a rule that allows them.
    pub const fn isolates(&self, is_egress: bool) -> bool {
        if is_egress {
            self.isolates_egress
        } else {
            self.isolates_ingress
        }
    }

    /// Whether the subject has cluster rules, names or a policy in audit mode.
    pub fn is_tiered(&self) -> bool {
        let is_plain = |rule: &Rule| rule.tier == Tier::Namespace && rule.names().is_empty();
        self.audited.is_some() || !self.rules.iter().all(is_plain)
    }

    /// The rules that apply in one direction, in their order.
    pub fn rules_in_force(&self, is_egress: bool) -> impl Iterator<Item = &Rule> + Clone {
        let skipped = match self.isolates(is_egress) {
            true => Tier::Baseline,
            false => Tier::Namespace,
        };
        let rules = self.rules.iter();
        rules.filter(move |rule| rule.is_egress == is_egress && rule.tier != skipped)
    }

    /// Decides on a connection with anyone but the subject's own node.
    pub fn decide(&self, connection: &Connection<'_>) -> Decision<'_> {
        let rules = self.rules_in_force(connection.is_egress);
        let first = |is_admin: bool| {
            let mut rules = rules.clone();
            rules.find(|rule| (rule.tier == Tier::Admin) == is_admin && rule.matches(connection))
        };
        let decides = |rule: &&Rule| rule.action != RuleAction::Pass;
        let admin = first(true);
        let rule = admin
            .filter(decides)
            .or_else(|| first(false).filter(decides));
        Decision {
            is_allowed: match rule {
                Some(rule) => rule.action == RuleAction::Accept,
                None => !self.isolates(connection.is_egress),
            },
            rule,
            passed_by: admin.filter(|rule| !decides(rule)),
        }
    }

    /// Decides on a connection with the subject's own node, other than to its DNS. Only a rule can deny it,
    /// and only if the subject opens it.
    pub fn decide_for_own_node(&self, connection: &Connection<'_>) -> Decision<'_> {
        let rule = self
            .decide(connection)
            .rule
            .filter(|rule| rule.is_egress && rule.action == RuleAction::Deny);
        Decision {
            is_allowed: rule.is_none(),
            rule,
            passed_by: None,
        }
    }

    /// The name patterns of all its rules, also of those in audit mode. They may repeat.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let audited = self.audited.iter().flat_map(|audited| &audited.rules);
        let rules = self.rules.iter().chain(audited);
        rules.flat_map(Rule::names).map(String::as_str)
    }

    /// The policies of one direction that have a rule for which `applies` holds, sorted. Each record of a flow repeats
    /// them, so there are at most 8.
    pub fn policies(&self, is_egress: bool, applies: impl Fn(&Rule) -> bool) -> Vec<String> {
        let rules = self.rules.iter();
        let rules = rules.filter(|rule| rule.is_egress == is_egress && applies(rule));
        let names = BTreeSet::from_iter(rules.map(|rule| &rule.policy));
        names.into_iter().take(8).cloned().collect()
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
    /// The rule's name patterns.
    pub fn names(&self) -> &[String] {
        match &self.peers {
            Peers::Anyone => &[],
            Peers::Some { names, .. } => names,
        }
    }

    /// Whether the rule matches a connection.
    pub fn matches(&self, connection: &Connection<'_>) -> bool {
        let Connection { protocol, port, .. } = *connection;
        let is_peer = match &self.peers {
            Peers::Anyone => true,
            Peers::Some {
                identities,
                blocks,
                names,
            } => {
                connection
                    .identity
                    .is_some_and(|identity| identities.contains(&identity))
                    || blocks
                        .iter()
                        .any(|block| block.contains(connection.address))
                    || names
                        .iter()
                        .any(|name| connection.patterns.contains(&name.as_str()))
            }
        };
        let has_port = |range: &PortRange| {
            let ports = range.ports;
            range.protocol == protocol
                && ports.is_none_or(|(first, last)| (first..=last).contains(&port))
        };
        self.is_egress == connection.is_egress
            && is_peer
            && (self.ports.is_empty() || self.ports.iter().any(has_port))
    }

    fn check(
        at: &str,
        sent: &proto::PolicyRule,
        id: u64,
        tier: Tier,
        is_egress: bool,
    ) -> Result<Self, Invalid> {
        let action = match proto::RuleAction::try_from(sent.action) {
            Ok(proto::RuleAction::Accept) => RuleAction::Accept,
            Ok(proto::RuleAction::Deny) if tier != Tier::Namespace => RuleAction::Deny,
            Ok(proto::RuleAction::Pass) if tier != Tier::Namespace => RuleAction::Pass,
            Ok(_) | Err(_) => {
                let problem = format!("{} is no action of this tier", sent.action);
                return Err(invalid(&format!("{at}.action"), problem));
            }
        };
        let may_name = is_egress && action == RuleAction::Accept;
        if !may_name && !sent.names.is_empty() {
            let problem = "only an egress rule that accepts can have names".to_owned();
            return Err(invalid(&format!("{at}.names"), problem));
        }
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
            tier,
            action,
            is_egress,
            peers: if sent.anyone {
                Peers::Anyone
            } else {
                Peers::Some {
                    identities: sent.identities.clone(),
                    blocks: blocks?,
                    names: sent.names.clone(),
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
