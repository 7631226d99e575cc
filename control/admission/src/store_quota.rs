//! Refuses the writes that would make the store too large.
//!
//! The member that takes a write decides, by its own quota and state. The state machine does not, because members of
//! other versions or settings would then diverge. Concurrent writes can therefore exceed the quota a little.

mod tenant_share;

use fairlead_api::{metadata, status::Status};
use fairlead_registry::{Author, Context, Decision, Effect};
use fairlead_store::{Entry, Op, Snapshot, Store, Transaction};
use serde_json::Value;

/// Scaling, cordoning, a status or an eviction add less than this to an object.
pub(crate) const SMALL_GROWTH_BYTES: u64 = 4 << 10;
/// The reserve beyond the quota is this fraction of it.
const RESERVE_DIVISOR: u64 = 4;
/// A namespace is large if it holds more than this much of the quota. It stops early, which leaves room for the others.
const LARGE_PERCENT: u64 = 10;
const LARGE_QUOTA_PERCENT: u64 = 80;
const LARGE_RESERVE_PERCENT: u64 = 90;

/// How far a write may fill the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Allowance {
    Quota,
    /// For writes that keep the cluster working, but that a user can repeat without end.
    Reserve,
    /// For writes whose total follows from the objects and nodes that exist.
    Unlimited,
}

/// What a write does to its object.
#[derive(Clone, Copy, Debug)]
enum Change {
    Create,
    Update {
        growth_bytes: u64,
    },
    /// Removes it, or marks it for deletion.
    Delete,
}

/// # Errors
/// `Forbidden` if the transaction makes the store larger than this write may.
pub(crate) fn check(
    store: &Store,
    context: &Context<'_>,
    decision: &Decision,
    transaction: &Transaction,
) -> Result<(), Status> {
    tenant_share::check(store, context, decision, transaction)?;
    let (size, quota) = (store.bytes(), store.quota_bytes());
    let added: u64 = transaction.ops.iter().map(added_bytes).sum();
    let part = |percent: u64| quota / 100 * percent;
    if size + added <= part(LARGE_QUOTA_PERCENT) {
        return Ok(());
    }
    let (allowance, growth_bytes) = classify(context, decision, transaction);
    let namespace = context.subject.namespace.unwrap_or_default();
    let held = store.namespace_bytes(namespace);
    let is_large = held > part(LARGE_PERCENT);
    let limit = match allowance {
        Allowance::Quota if is_large => part(LARGE_QUOTA_PERCENT),
        Allowance::Reserve if is_large => part(LARGE_RESERVE_PERCENT),
        Allowance::Quota => quota,
        Allowance::Reserve => quota.saturating_add(quota / RESERVE_DIVISOR),
        Allowance::Unlimited => u64::MAX,
    };
    if growth_bytes == 0 || size + growth_bytes <= limit {
        return Ok(());
    }
    let share = match is_large {
        true => format!(
            ", and keeps the rest for namespaces that hold less than the {} MiB of {namespace}",
            held >> 20
        ),
        false => String::new(),
    };
    let why = format!(
        "the cluster's store is full: it holds {} of {} MiB{share}; delete objects, or raise --store-quota-mb on all members",
        size >> 20,
        quota >> 20,
    );
    let (resource, name) = (context.subject.resource, context.subject.name);
    Err(Status::forbidden(
        &resource.group,
        &resource.plural,
        name,
        &why,
    ))
}

/// How far a write may fill the store, and the bytes that it adds.
fn classify(
    context: &Context<'_>,
    decision: &Decision,
    transaction: &Transaction,
) -> (Allowance, u64) {
    let added: u64 = transaction.ops.iter().map(added_bytes).sum();
    let growth_bytes = added.saturating_sub(freed_bytes(context.snapshot, transaction));
    let stored = context.snapshot.get(&context.subject.key());
    let change = match stored {
        None => Change::Create,
        Some(stored) if deletes(decision, stored) => Change::Delete,
        Some(_) => Change::Update { growth_bytes },
    };
    let resource = context.subject.resource.stored();
    let is_own = matches!(context.author, Author::ControlPlane);
    let allowance = allowance(is_own, (&resource.group, &resource.plural), change);
    (allowance, growth_bytes)
}

/// `is_own` is true for the control plane's writes, among them the nodes' reports.
fn allowance(is_own: bool, (group, plural): (&str, &str), change: Change) -> Allowance {
    let is_lease = (group, plural) == ("coordination.k8s.io", "leases");
    match change {
        Change::Delete => Allowance::Unlimited,
        Change::Update { .. } if is_own => Allowance::Unlimited,
        Change::Update { growth_bytes } if growth_bytes <= SMALL_GROWTH_BYTES => Allowance::Reserve,
        Change::Create if is_own => match (group, plural) {
            _ if is_lease => Allowance::Unlimited,
            ("", "nodes") | ("storage.k8s.io", "csinodes") => Allowance::Unlimited,
            // One object of a user can cause any number of these.
            ("", "pods" | "events" | "persistentvolumeclaims") | ("apps" | "batch", _) => {
                Allowance::Quota
            }
            _ => Allowance::Reserve,
        },
        Change::Create | Change::Update { .. } if is_lease => Allowance::Reserve,
        Change::Create | Change::Update { .. } => Allowance::Quota,
    }
}

fn deletes(decision: &Decision, stored: &Entry) -> bool {
    let was_terminating = || {
        let stored = serde_json::from_slice::<Value>(&stored.value);
        stored.is_ok_and(|stored| metadata::is_terminating(&stored))
    };
    decision.effect == Effect::Remove
        || (metadata::is_terminating(&decision.object) && !was_terminating())
}

/// Leaves out the digits of the revision, so a rewritten object of the same content never counts as growth.
pub(crate) fn added_bytes(op: &Op) -> u64 {
    match op {
        Op::Put { key, value, .. } => {
            (key.as_str().len() + value.head.len() + value.tail.len()) as u64
        }
        Op::Delete { .. } => 0,
    }
}

fn freed_bytes(snapshot: &Snapshot, transaction: &Transaction) -> u64 {
    let replaced = |op: &Op| {
        let (Op::Put { key, .. } | Op::Delete { key, .. }) = op;
        snapshot.get(key).map_or(0, Entry::bytes)
    };
    transaction.ops.iter().map(replaced).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_writes_that_keep_the_cluster_working_pass_the_quota() {
        use Allowance::{Quota, Reserve, Unlimited};
        let (create, delete) = (Change::Create, Change::Delete);
        let [small, large] = [4096, 4097].map(|growth_bytes| Change::Update { growth_bytes });
        for (kind, change, of_client, of_control_plane) in [
            (("", "pods"), create, Quota, Quota),
            (("", "pods"), small, Reserve, Unlimited),
            (("", "pods"), large, Quota, Unlimited),
            (("", "pods"), delete, Unlimited, Unlimited),
            (("", "events"), create, Quota, Quota),
            (("batch", "jobs"), create, Quota, Quota),
            (("", "endpoints"), create, Quota, Reserve),
            (("", "nodes"), create, Quota, Unlimited),
            (
                ("coordination.k8s.io", "leases"),
                create,
                Reserve,
                Unlimited,
            ),
            (("example.com", "leases"), create, Quota, Reserve),
        ] {
            let found = [false, true].map(|is_own| allowance(is_own, kind, change));
            assert_eq!(found, [of_client, of_control_plane], "{kind:?} {change:?}");
        }
    }
}
