//! Closes this machine's unlisted addresses to tenants' pods.
//!
//! A tenant's cluster policy denies the `nodes`, which the control plane knows only by `status.addresses`. A pod's
//! packet for any other address of its own node would reach the host's stack, past the node's policies.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use ipnetwork::IpNetwork;

use super::{
    Block, DEFAULT_NETWORK, Desired, Node, Peers, PortRange, Rule, RuleAction, Subject, Tier,
};

/// The start of the name of a tenant's cluster policy.
const TENANTS_POLICY: &str = "fairlead-tenant-";
/// The end of the label of its rule that denies the nodes. A test of the publisher binds both texts to the API's.
const MACHINES: &str = "[machines]";
/// The upper half of the added rules' ids. That of the control plane's rules is odd.
const ADDED: u64 = 2;

impl Desired {
    /// Ends the admin tier of each tenant's subject with a denial of the host's `addresses` that the cluster does not
    /// know. It spares the ports of Services there, and replaces the rules of an earlier call.
    ///
    /// Call this only while the node has no [own services](Self::set_own_services).
    pub fn deny_unlisted(&mut self, addresses: &BTreeSet<IpAddr>) {
        let wanted = self.rules_for_unlisted(addresses);
        let subjects = self.subjects.iter();
        let changed = Vec::from_iter(
            subjects.filter_map(|(identity, one)| Some((*identity, with_rules(one, &wanted)?))),
        );
        for (identity, subject) in changed {
            self.subjects.insert(identity, Arc::new(subject));
        }
    }

    /// The rules to add, without a policy's name.
    fn rules_for_unlisted(&self, addresses: &BTreeSet<IpAddr>) -> Vec<Rule> {
        let mut unlisted = addresses.clone();
        let known = self.nodes.values().flat_map(Node::addresses);
        for address in known.chain(self.translated()) {
            unlisted.remove(&address);
        }
        let ranges = Vec::from_iter(unlisted.into_iter().map(IpNetwork::from));
        let mut rules = Vec::new();
        // A denial that names ports would miss a packet whose ports the programs cannot read.
        for &range in &ranges {
            let first = (DEFAULT_NETWORK, range, u8::MIN, u16::MIN);
            let last = (DEFAULT_NETWORK, range, u8::MAX, u16::MAX);
            let published = self.frontends.range(first..=last);
            let ports = Vec::from_iter(published.map(|(&(_, _, protocol, port), _)| PortRange {
                protocol,
                ports: Some((port, port)),
            }));
            if !ports.is_empty() {
                rules.push(added_rule(rules.len(), RuleAction::Pass, &[range], ports));
            }
        }
        if !ranges.is_empty() {
            rules.push(added_rule(
                rules.len(),
                RuleAction::Deny,
                &ranges,
                Vec::new(),
            ));
        }
        rules
    }
}

fn added_rule(
    number: usize,
    action: RuleAction,
    ranges: &[IpNetwork],
    ports: Vec<PortRange>,
) -> Rule {
    let blocks = ranges.iter().map(|&range| Block {
        range,
        except: Vec::new(),
    });
    Rule {
        id: (ADDED << 32) | number as u64,
        policy: String::new(),
        tier: Tier::Admin,
        action,
        is_egress: true,
        peers: Peers::Some {
            identities: Vec::new(),
            blocks: blocks.collect(),
            names: Vec::new(),
        },
        ports,
    }
}

/// `subject` with `wanted` as its added rules. `None` if it has them already, or is no tenant's.
fn with_rules(subject: &Subject, wanted: &[Rule]) -> Option<Subject> {
    let audited = subject.audited.as_deref();
    let audited = audited.and_then(|audited| with_rules(audited, wanted));
    let rules = replaced(&subject.rules, wanted);
    if rules.is_none() && audited.is_none() {
        return None;
    }
    Some(Subject {
        isolates_ingress: subject.isolates_ingress,
        isolates_egress: subject.isolates_egress,
        rules: rules.unwrap_or_else(|| subject.rules.clone()),
        audited: audited.map(Box::new).or_else(|| subject.audited.clone()),
    })
}

/// As [`with_rules`], for one list of rules.
fn replaced(rules: &[Rule], wanted: &[Rule]) -> Option<Vec<Rule>> {
    let is_admin_egress = |rule: &Rule| rule.tier == Tier::Admin && rule.is_egress;
    let machines = rules.iter().find(|rule| {
        is_admin_egress(rule)
            && rule.policy.starts_with(TENANTS_POLICY)
            && rule.policy.ends_with(MACHINES)
    })?;
    let wanted = Vec::from_iter(wanted.iter().map(|rule| Rule {
        policy: machines.policy.clone(),
        ..rule.clone()
    }));
    let end = rules.iter().rposition(is_admin_egress)? + 1;
    let start = rules[..end]
        .iter()
        .rposition(|rule| rule.id >> 32 != ADDED)?
        + 1;
    (rules[start..end] != wanted[..])
        .then(|| [&rules[..start], &wanted[..], &rules[end..]].concat())
}

#[cfg(test)]
mod tests {
    use fairlead_dataplane_common::protocol::TCP;
    use fairlead_proto_node as proto;

    use super::*;
    use crate::desired::{Changes, Connection};
    use crate::examples::{own, state};

    const TENANT: u64 = 10;
    const OTHER: u64 = 11;
    const CARD: &str = "203.0.113.7";
    const SLAAC: &str = "2001:db8::7";
    /// It has a Service at port 80.
    const VIP: &str = "198.18.100.1";

    fn denying(identity: u64, policy: &str) -> proto::SubjectPolicy {
        let nodes = proto::PolicyRule {
            policy: format!("{policy}[machines]"),
            action: proto::RuleAction::Deny.into(),
            blocks: vec![proto::IpBlock {
                cidr: "198.18.0.101/32".to_owned(),
                except: Vec::new(),
            }],
            ..proto::PolicyRule::default()
        };
        proto::SubjectPolicy {
            identity,
            admin_egress: vec![nodes],
            ..proto::SubjectPolicy::default()
        }
    }

    fn reaches(desired: &Desired, identity: u64, address: &str, port: u16) -> bool {
        let connection = Connection {
            is_egress: true,
            identity: None,
            address: address.parse().unwrap(),
            patterns: &[],
            protocol: TCP,
            port,
        };
        desired.subjects[&identity].decide(&connection).is_allowed
    }

    #[test]
    fn tenant_reaches_only_services_at_the_hosts_unlisted_addresses() {
        let policies = vec![
            denying(TENANT, "fairlead-tenant-shop"),
            denying(OTHER, "guard"),
        ];
        let changes = Changes::whole(state()).with_policies(policies);
        let (sent, _) = Desired::default().advance(&changes, &own()).unwrap();
        let host = BTreeSet::from([CARD, SLAAC, VIP].map(|one| one.parse::<IpAddr>().unwrap()));
        let mut desired = sent.clone();
        desired.deny_unlisted(&host);
        for (identity, address, port, is_allowed) in [
            (TENANT, CARD, 22, false),
            (TENANT, CARD, 80, false),
            (TENANT, SLAAC, 22, false),
            (TENANT, VIP, 22, false),
            (TENANT, VIP, 80, true),
            (TENANT, "203.0.113.8", 22, true),
            (OTHER, CARD, 22, true),
        ] {
            let found = reaches(&desired, identity, address, port);
            assert_eq!(found, is_allowed, "{identity} to {address} at {port}");
        }

        let before = desired.clone();
        desired.deny_unlisted(&host);
        assert!(desired.subjects.ptr_eq(&before.subjects));
        desired.deny_unlisted(&BTreeSet::new());
        assert_eq!(desired.subjects, sent.subjects);
    }
}
