//! Turns Calico's tiers into one ordered list of policies.
//!
//! A connection meets the tiers in turn. In each, the first matching rule decides, and `Pass` goes on to the next tier.
//! If policies of a tier apply and no rule matches, the tier denies. Kubernetes' own policies are in the tier `default`.

use std::cmp::Ordering;

use anyhow::Result;
use fairlead_api::traffic_policy::Action;

use crate::commands::import::{
    fields::Fields,
    imported::{Imported, Loss},
    input::Input,
    objects::find,
    policy::{Peer, Policy, Rule, words},
};

const DEFAULT_TIER: &str = "default";
const DEFAULT_TIER_ORDER: f64 = 1_000_000.0;
/// The order of Kubernetes' NetworkPolicies.
const KUBERNETES_ORDER: f64 = 1000.0;

#[derive(Clone, PartialEq, PartialOrd)]
pub(super) struct Tier {
    order: f64,
    name: String,
    /// Whether a connection that no rule matches goes on to the next tier.
    passes: bool,
}

/// A policy with its position among the others.
pub(super) struct Ranked {
    pub(super) tier: Tier,
    /// `None` comes last.
    pub(super) order: Option<f64>,
    pub(super) policy: Policy,
}

impl Tier {
    /// Reads the tier of a policy.
    pub(super) fn read(spec: &mut Fields, input: Input<'_>) -> Result<Self> {
        let name = spec
            .take::<Option<String>>("tier")?
            .filter(|it| !it.is_empty());
        let name = name.unwrap_or(DEFAULT_TIER.to_owned());
        let (order, action): (Option<f64>, String) = match find(input.all, "Tier", &name) {
            Some(tier) => spec.follow(tier, |it| {
                Ok((it.take("order")?, it.take("defaultAction")?))
            })?,
            None if name == DEFAULT_TIER => Default::default(),
            None => return Err(spec.fault("tier", &format!("add the Tier {name} to the input"))),
        };
        let order = match order {
            _ if name == DEFAULT_TIER => DEFAULT_TIER_ORDER,
            Some(order) if order < DEFAULT_TIER_ORDER => order,
            _ => {
                return Err(spec.fault(
                    "tier",
                    "netctl imports no tier that comes after the tier default",
                ));
            }
        };
        Ok(Self {
            order,
            name,
            passes: action == "Pass",
        })
    }
}

impl Ranked {
    fn order(&self) -> f64 {
        self.order.unwrap_or(f64::INFINITY)
    }

    fn rank(&self) -> (bool, &Tier, f64, &str) {
        // Behind the kind and the namespace is the name, which decides among equal orders.
        let name = self.policy.origin.rsplit([' ', '/']).next();
        (
            self.policy.is_for_nodes,
            &self.tier,
            self.order(),
            name.unwrap_or_default(),
        )
    }
}

pub(super) fn flatten(mut all: Vec<Ranked>, imported: &mut Imported) -> Vec<Policy> {
    all.sort_by(|one, other| {
        one.rank()
            .partial_cmp(&other.rank())
            .unwrap_or(Ordering::Equal)
    });
    let mut flat = Vec::new();
    // From the last tier to the first, because the fate of a `Pass` depends on what follows.
    for tier in all
        .chunk_by(|one, next| {
            one.tier == next.tier && one.policy.is_for_nodes == next.policy.is_for_nodes
        })
        .rev()
    {
        let policies = match tier[0].tier.name.as_str() {
            DEFAULT_TIER => last_tier(tier, imported),
            _ => earlier_tier(tier, &flat, imported),
        };
        flat.splice(..0, policies);
    }
    flat
}

/// Its end is our isolation, and a `Pass` leads to the namespace's profile, which allows.
fn last_tier(tier: &[Ranked], imported: &mut Imported) -> Vec<Policy> {
    let mut policies = Vec::from_iter(tier.iter().map(|it| it.policy.clone()));
    for (index, ranked) in tier.iter().enumerate() {
        let policy = &mut policies[index];
        if ranked.tier.passes {
            policy.isolates.clear();
        }
        let follows_kubernetes = ranked.order() > KUBERNETES_ORDER;
        let later = tier[index + 1..].iter().flat_map(|it| &it.policy.rules);
        let mut rules = Vec::new();
        for (position, rule) in ranked.policy.rules.iter().enumerate() {
            let mut later = ranked.policy.rules[position + 1..]
                .iter()
                .chain(later.clone());
            let only_isolates = rule.matches_all()
                && !ranked.tier.passes
                && (follows_kubernetes || policy.is_for_nodes)
                && !later.any(|it| it.action != Action::Deny && it.may_meet(rule));
            match rule.action {
                Action::Deny if only_isolates => {}
                Action::Pass if !policy.is_for_nodes => rules.push(Rule {
                    action: Action::Accept,
                    ..rule.clone()
                }),
                _ => rules.push(rule.clone()),
            }
        }
        let deny = rules.iter().find(|it| it.action == Action::Deny);
        if let Some(deny) = deny.filter(|_| follows_kubernetes && !policy.is_for_nodes) {
            let text = format!(
                "{}: now denies before Kubernetes' NetworkPolicies allow, and no longer after them",
                deny.field
            );
            imported.note_of(&policy.origin, Loss::Changed, &text);
        }
        policy.rules = rules;
    }
    policies
}

/// Its policies isolate nothing. Rules that deny stand for its end.
fn earlier_tier(tier: &[Ranked], later_tiers: &[Policy], imported: &mut Imported) -> Vec<Policy> {
    let mut policies = Vec::from_iter(tier.iter().map(|it| Policy {
        isolates: Vec::new(),
        ..it.policy.clone()
    }));
    if !tier[0].tier.passes {
        policies.extend(tier.iter().map(|it| end_of_tier(&it.policy, tier)));
    }
    let whole = policies.clone();
    for (index, policy) in policies.iter_mut().enumerate() {
        let later = whole[index + 1..].iter().flat_map(|it| &it.rules);
        let mut rules = Vec::new();
        for (position, rule) in policy.rules.iter().enumerate() {
            let mut later = policy.rules[position + 1..].iter().chain(later.clone());
            if rule.action != Action::Pass {
                rules.push(rule.clone());
            } else if later.any(|it| it.action != Action::Pass && it.may_meet(rule)) {
                rules.push(needed_pass(rule, policy, later_tiers, imported));
            }
        }
        policy.rules = rules;
    }
    policies
}

/// Denies what reaches the end of the tier, for the subjects of `policy`.
fn end_of_tier(policy: &Policy, tier: &[Ranked]) -> Policy {
    let reached = policy.isolates.iter().filter(|&&direction| {
        let mut rules = tier.iter().flat_map(|it| &it.policy.rules);
        !rules.any(|it| it.decides_all(&policy.subjects, direction))
    });
    let rules = reached.map(|&direction| Rule {
        field: format!("spec.{}, at the end of its tier", words(direction).0),
        direction,
        action: Action::Deny,
        subjects: policy.subjects.clone(),
        peers: vec![Peer::Anyone],
        ports: Vec::new(),
    });
    Policy {
        isolates: Vec::new(),
        rules: rules.collect(),
        ..policy.clone()
    }
}

/// Our `Pass` skips the whole admin tier, and so the rules that later tiers have there.
fn needed_pass(
    pass: &Rule,
    policy: &Policy,
    later_tiers: &[Policy],
    imported: &mut Imported,
) -> Rule {
    let skipped = |is_wanted: &dyn Fn(&Policy, &Rule) -> bool| {
        let mut later = later_tiers
            .iter()
            .filter(|it| it.is_for_nodes == policy.is_for_nodes);
        later.find(|later| {
            later
                .rules
                .iter()
                .any(|it| it.may_meet(pass) && is_wanted(later, it))
        })
    };
    if let Some(later) = skipped(&|_, rule| rule.action == Action::Deny) {
        let text = format!(
            "{}: has become a Deny, because our Pass would skip what {} denies",
            pass.field, later.origin
        );
        imported.note_of(&policy.origin, Loss::Closed, &text);
        return Rule {
            action: Action::Deny,
            ..pass.clone()
        };
    }
    let is_cluster_rule = |later: &Policy, rule: &Rule| {
        later.isolates.is_empty()
            || rule
                .subjects
                .iter()
                .any(|it| it.namespace_names().is_none())
            || rule.has_icmp() && rule.peers.iter().any(|it| matches!(it, Peer::Name(_)))
    };
    if let Some(later) = skipped(&is_cluster_rule) {
        let text = format!(
            "{}: our Pass skips all cluster rules, such as those for {}",
            pass.field, later.origin
        );
        imported.note_of(&policy.origin, Loss::Closed, &text);
    }
    pass.clone()
}
