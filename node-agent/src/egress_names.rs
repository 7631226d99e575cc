//! Tells the DNS the names in egress rules, and reports the addresses that it has no space for.

use std::{collections::HashSet, time::Duration};

use fairlead_dns::NamePatterns;
use fairlead_plan::{
    desired::{Changes, Desired, Tier},
    policies::names,
};
use fairlead_proto_node::{Event, SubjectPolicy};

use crate::{node, work::Node};

/// How often the DNS is asked for shortages.
const LOOK_PERIOD: Duration = Duration::from_secs(10);

impl Node {
    /// Adds the names that `changes` bring. This precedes their rules, so that a pod that they isolate keeps the
    /// addresses that it has just resolved.
    pub(crate) async fn add_egress_names(&self, changes: &Changes) {
        let sent = Vec::from_iter(changes.policies.values().flatten().flat_map(names_of));
        if sent.is_empty() {
            return;
        }
        // Before the first state, the DNS goes by the names that it has kept.
        let Some(applied) = self.dataplane.applied() else {
            return;
        };
        self.dns.set_patterns(patterns(&applied, sent)).await;
    }

    /// Leaves the DNS with just the names of the rules in force, after `changes` were applied.
    pub(crate) async fn settle_egress_names(&self, changes: &Changes) {
        if (changes.is_whole || !changes.policies.is_empty())
            && let Some(applied) = self.dataplane.applied()
        {
            self.dns.set_patterns(patterns(&applied, Vec::new())).await;
        }
    }

    /// Reports by an event when the DNS could not open an address, or keep it open.
    pub(crate) async fn watch_egress_names(&self) {
        loop {
            tokio::time::sleep(LOOK_PERIOD).await;
            let Some(message) = self.dns.shortage().await else {
                continue;
            };
            tracing::warn!(reason = message, "the names in egress rules lack space");
            let event = Event {
                r#type: "Warning".to_owned(),
                reason: "EgressNamesFull".to_owned(),
                message,
                ..node::event(&self.config)
            };
            self.tell(|outbox| outbox.put_event(event));
        }
    }
}

/// A pattern, and its owner if the rule is enforced. A rule in audit mode must take no slot from an enforced one.
type Named<'a> = (&'a str, Option<&'a str>);

/// The patterns of the rules in force, and `more`.
fn patterns<'a>(applied: &'a Desired, more: Vec<Named<'a>>) -> NamePatterns {
    let mut all = HashSet::<Named<'a>>::from_iter(more);
    for subject in applied.subjects.values() {
        for rule in &subject.rules {
            let owner = Some(owner(rule.tier, &rule.policy));
            all.extend(rule.names().iter().map(|name| (name.as_str(), owner)));
        }
        let audited = subject.audited.iter().flat_map(|audited| audited.names());
        all.extend(audited.map(|name| (name, None)));
    }
    let mut patterns = NamePatterns::default();
    for (name, owner) in all {
        let id = patterns.ids.entry(name.to_owned());
        let id = *id.or_insert_with(|| names::id(&applied.seed, name));
        let owners = patterns.owners.entry(id).or_default();
        owners.extend(owner.map(str::to_owned));
    }
    patterns
}

fn names_of(subject: &SubjectPolicy) -> Vec<Named<'_>> {
    let mut all = Vec::new();
    for (tier, rules) in [
        (Tier::Admin, &subject.admin_egress),
        (Tier::Namespace, &subject.egress),
        (Tier::Baseline, &subject.baseline_egress),
    ] {
        for rule in rules {
            let rule = rule.exact.as_deref().unwrap_or(rule);
            let owner = Some(owner(tier, &rule.policy));
            all.extend(rule.names.iter().map(|name| (name.as_str(), owner)));
        }
    }
    let audited = subject.audited.as_deref().into_iter().flat_map(names_of);
    all.extend(audited.map(|(name, _)| (name, None)));
    all
}

/// The control plane calls a namespace's policy `NAMESPACE/NAME`.
fn owner(tier: Tier, policy: &str) -> &str {
    match (tier, policy.split_once('/')) {
        (Tier::Namespace, Some((namespace, _))) => namespace,
        _ => NamePatterns::CLUSTER,
    }
}

#[cfg(test)]
mod tests {
    use fairlead_proto_node::PolicyRule;

    use super::*;

    #[test]
    fn only_enforced_rules_own_their_patterns() {
        let rule = |policy: &str, name: &str| PolicyRule {
            policy: policy.to_owned(),
            names: vec![name.to_owned()],
            ..PolicyRule::default()
        };
        let mut subject = SubjectPolicy {
            admin_egress: vec![rule("outside[a/b]", "both.example")],
            egress: vec![
                rule("shop/a", "both.example"),
                rule("shop/b", "own.example"),
            ],
            ..SubjectPolicy::default()
        };
        let mut audited = subject.clone();
        audited.egress.push(rule("shop/c", "tried.example"));
        subject.audited = Some(Box::new(audited));
        let found = patterns(&Desired::default(), names_of(&subject));
        let owners = |name: &str| Vec::from_iter(found.owners[&found.ids[name]].clone());
        assert_eq!(owners("both.example"), [NamePatterns::CLUSTER, "shop"]);
        assert_eq!(owners("own.example"), ["shop"]);
        assert_eq!(owners("tried.example"), [""; 0]);
    }
}
