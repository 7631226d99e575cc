//! A world whose policy maps the agent's own plans fill.

use std::sync::Arc;

use fairlead_dataplane_common::named::{Patterns, Slot};
use fairlead_dataplane_common::{RuleKey, tiers};
use fairlead_plan::action::Action;
use fairlead_plan::desired::{
    Block, Changes, Desired, Endpoint, Peers, PortRange, Rule, RuleAction, Subject, Tier,
};
use fairlead_plan::entries::PodEntries;
use fairlead_plan::examples;
use fairlead_plan::policies::{self, Extent, Held, LocalPod, REVISIONS, names};
use fairlead_proto_node::{self as node, PolicyRule, Protocol, SubjectPolicy};
use fairlead_types::VpcId;

use super::*;

/// The ends of a name's life that no test reaches, in ticks.
pub(super) const LIVE: u32 = u32::MAX;
pub(super) const EXPIRED: u32 = 1;

pub(super) struct Planned {
    pub(super) world: World,
    pub(super) desired: Desired,
    pub(super) held: Held,
    revision: u32,
}

impl Planned {
    /// [`POD_1`] has the identity [`SUBJECT`], and [`POD_2`] has [`PEER`].
    pub(super) fn of(world: World) -> Self {
        let pod = LocalPod {
            uid: "pod-1".to_owned(),
            entries: PodEntries {
                addresses: [POD_1.into(), POD_1_V6.into()],
                interface: VETH,
                mac: [2, 0, 0, 0, 1, 0x0a],
                vpc: 0,
                alias: 0,
                netns_cookie: None,
                namespace: None,
                is_subject: false,
                redirects: false,
                limits: 0,
            },
            name: None,
            is_static: false,
        };
        let mut planned = Self {
            world,
            desired: Desired::default(),
            held: Held::default(),
            revision: 100,
        };
        planned.held.pods.insert(VETH, pod);
        planned.set_pod("pod-1", &[POD_1.into(), POD_1_V6.into()], SUBJECT);
        planned.set_pod("pod-2", &[POD_2.into(), POD_2_V6.into()], PEER);
        planned
    }

    /// Changes a pod of the desired state.
    pub(super) fn set_pod(&mut self, name: &str, addresses: &[IpAddr], identity: u64) {
        let endpoint = Endpoint {
            vpc: VpcId(0),
            addresses: addresses.to_vec(),
            identity,
            is_elsewhere: false,
            uid_hash: 0,
            workload: Arc::default(),
        };
        let name = ("shop".to_owned(), name.to_owned());
        self.desired.endpoints.insert(name, Arc::new(endpoint));
    }

    pub(super) fn enforce(&mut self, subject: Subject) {
        self.enforce_stepwise(subject, |_, _| {});
    }

    /// Gives the pod new rules. `after` sees the world after each action.
    pub(super) fn enforce_stepwise(
        &mut self,
        subject: Subject,
        after: impl FnMut(&mut World, &policies::Action),
    ) {
        self.desired.subjects.insert(SUBJECT, Arc::new(subject));
        self.apply(after);
    }

    /// Replaces all policies by these of the control plane.
    pub(super) fn publish(&mut self, policies: Vec<SubjectPolicy>) {
        let changes = Changes::whole(examples::state()).with_policies(policies);
        let (desired, _) = Desired::default()
            .advance(&changes, &examples::own())
            .unwrap();
        self.desired.subjects = desired.subjects;
        self.apply(|_, _| {});
    }

    pub(super) fn apply(&mut self, mut after: impl FnMut(&mut World, &policies::Action)) {
        let plan = policies::plan(
            &self.desired,
            &self.held,
            &Extent::Everything,
            self.revision,
        );
        self.revision += REVISIONS;
        assert!(plan.cut_off.is_empty());
        for action in plan.actions {
            let tables = &mut self.world.tables;
            tables.execute(&[Action::Policy(action.clone())]).unwrap();
            self.held.record(&action);
            after(&mut self.world, &action);
        }
        self.world.tables.change(|_| Ok(())).unwrap();
    }

    /// Does the DNS's work for `address`.
    pub(super) fn resolve(&mut self, address: IpAddr, patterns: &[(&str, u32)]) {
        let mut value = Patterns::default();
        for (slot, &(pattern, until)) in value.slots.iter_mut().zip(patterns) {
            let pattern = identity_words(names::id(&self.desired.seed, pattern));
            *slot = Slot { pattern, until };
        }
        let key = EndpointKey {
            address: address.into(),
            vpc: 0,
        };
        self.world
            .tables
            .policy_names
            .insert(&key, &value, 0)
            .unwrap();
    }

    /// The connections that a rule has counted in a view.
    pub(super) fn count(&self, view: u32, rule: u64) -> u64 {
        let key = RuleKey {
            subject: tiers::counted_as(identity_words(SUBJECT), view),
            rule: identity_words(rule),
        };
        self.world.tables.policy_counts.get(&key, 0).unwrap_or(0)
    }
}

/// A subject whose rules have their positions, from 1, as the upper halves of their ids.
pub(super) fn subject(isolates: [bool; 2], mut rules: Vec<Rule>) -> Subject {
    rules.sort_by_key(|rule| rule.tier);
    for (number, rule) in (1..).zip(&mut rules) {
        rule.id = number << 32;
    }
    Subject {
        isolates_ingress: isolates[0],
        isolates_egress: isolates[1],
        rules,
        audited: None,
    }
}

/// A rule for all ports, or for one of TCP.
pub(super) fn egress(tier: Tier, action: RuleAction, peers: Peers, port: Option<u16>) -> Rule {
    let ports = port.map(|port| PortRange {
        protocol: protocol::TCP,
        ports: Some((port, port)),
    });
    Rule {
        id: 0,
        policy: "test".to_owned(),
        tier,
        action,
        is_egress: true,
        peers,
        ports: Vec::from_iter(ports),
    }
}

pub(super) fn peers(identities: &[u64], blocks: &[(&str, &[&str])], names: &[&str]) -> Peers {
    let blocks = blocks.iter().map(|(range, except)| Block {
        range: range.parse().unwrap(),
        except: except.iter().map(|part| part.parse().unwrap()).collect(),
    });
    Peers::Some {
        identities: identities.to_vec(),
        blocks: blocks.collect(),
        names: names.iter().map(|name| (*name).to_owned()).collect(),
    }
}

/// A rule of the control plane for [`PEER`] at these ports, or at all if there are none.
pub(super) fn for_peer(action: node::RuleAction, ports: &[(Protocol, u32, u32)]) -> PolicyRule {
    let ports = ports
        .iter()
        .map(|&(protocol, first, last)| node::PortRange {
            protocol: protocol.into(),
            first,
            last,
        });
    PolicyRule {
        policy: "demo".to_owned(),
        identities: vec![PEER],
        ports: ports.collect(),
        action: action.into(),
        ..PolicyRule::default()
    }
}
