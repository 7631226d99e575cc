//! Tells the DNS the names in egress rules, and reports the addresses that it has no space for.

use std::time::Duration;

use fairlead_plan::{desired::Changes, policies::names};
use fairlead_proto::node::{Event, SubjectPolicy};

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
        let mut ids = names::patterns(&applied);
        for name in sent {
            if !ids.contains_key(name) {
                ids.insert(name.clone(), names::id(&applied.seed, name));
            }
        }
        self.dns.set_patterns(ids).await;
    }

    /// Leaves the DNS with just the names of the rules in force, after `changes` were applied.
    pub(crate) async fn settle_egress_names(&self, changes: &Changes) {
        if (changes.is_whole || !changes.policies.is_empty())
            && let Some(applied) = self.dataplane.applied()
        {
            self.dns.set_patterns(names::patterns(&applied)).await;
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

fn names_of(subject: &SubjectPolicy) -> Vec<&String> {
    let both = [Some(subject), subject.audited.as_deref()];
    let tiers = both.into_iter().flatten();
    let tiers = tiers.flat_map(|one| [&one.admin_egress, &one.egress, &one.baseline_egress]);
    tiers.flatten().flat_map(|rule| &rule.names).collect()
}
