//! Refuses the writes that would give a tenant too much of the store, or of the members' memory.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use fairlead_api::{
    Revision, decoded,
    object::without_managed_fields,
    quantity::Quantity,
    status::Status,
    tenancy::{TENANT, is_tenant},
    tenant::{self, DECODED_BYTES, Limits, QUOTA, STORED_BYTES},
};
use fairlead_registry::{Context, Decision, step_aside};
use fairlead_store::{Entry, Key, Snapshot, Store, Transaction};
use serde_json::Value;

use super::{Allowance, RESERVE_DIVISOR, added_bytes, classify, deletes};

/// Up to this size, an object takes the control plane's changes whatever its tenant holds.
const MODEST_BYTES_MAX: u64 = 64 << 10;

/// The decoded bytes of one namespace's objects, each with the revision that was measured.
type Sizes = HashMap<Key, (Revision, u64)>;

/// By namespace. With these, a write decodes only the objects that have changed since the last one.
static SIZES: Mutex<BTreeMap<String, Arc<Mutex<Sizes>>>> = Mutex::new(BTreeMap::new());

/// # Errors
/// `Forbidden` if the write takes a tenant beyond [`STORED_BYTES`] or [`DECODED_BYTES`].
pub(super) fn check(
    store: &Store,
    context: &Context<'_>,
    decision: &Decision,
    transaction: &Transaction,
) -> Result<(), Status> {
    let Some(namespace) = context.subject.namespace else {
        return Ok(());
    };
    let key = Key::object("", "namespaces", None, namespace);
    let home = context.snapshot.get(&key);
    let Some(home) = home.filter(|home| is_tenant(home.index.labels.get(TENANT))) else {
        return Ok(());
    };
    let (mut allowance, growth_bytes) = classify(context, decision, transaction);
    let resource = context.subject.resource.stored();
    let kind: (&str, &str) = (&resource.group, &resource.plural);
    // Controllers copy a tenant's text, such as a Deployment's annotations into its ReplicaSets. Nodes' reports and
    // endpoints must stay current, and have bounds of their own.
    if allowance == Allowance::Unlimited
        && !matches!(kind.0, "" | "discovery.k8s.io")
        && transaction.ops.iter().map(added_bytes).sum::<u64>() > MODEST_BYTES_MAX
        && let Some(stored) = context.snapshot.get(&context.subject.key())
        && !deletes(decision, stored)
        && (!matches!(kind.0, "apps" | "batch") || enlarges_annotations(decision, stored))
    {
        allowance = Allowance::Reserve;
    }
    // A namespace that is already too large when it becomes a tenant's must still get its safeguards.
    if allowance == Allowance::Unlimited || matches!(kind, ("", "resourcequotas" | "limitranges")) {
        return Ok(());
    }
    let limits = limits(home);
    let fit = |name: &str, held: u64, growth: u64| {
        let Some(most) = limit(&limits, name) else {
            return Ok(());
        };
        let reserve = u64::from(allowance == Allowance::Reserve) * (most / RESERVE_DIVISOR);
        if growth == 0 || held + growth <= most + reserve {
            return Ok(());
        }
        let why = format!(
            "exceeded the tenant's limit {name}={}: its objects take {} KiB, and this one would add {} KiB; delete some, or \
             have the limit raised in the Namespace's annotation {QUOTA}",
            limits[name],
            held >> 10,
            growth.div_ceil(1 << 10),
        );
        // A generated name would make each of a controller's failures read differently.
        let prefix = decision.object["metadata"]["generateName"].as_str();
        let shown = prefix.unwrap_or(context.subject.name);
        Err(context.subject.resource.forbidden_because(shown, &why))
    };
    fit(STORED_BYTES, store.namespace_bytes(namespace), growth_bytes)?;

    if !limits.contains_key(DECODED_BYTES) || !tenant::decoded_resources().any(|it| it == kind) {
        return Ok(());
    }
    let (held, before) = step_aside(|| {
        let sizes = sizes_of(store, namespace);
        let mut sizes = lock(&sizes);
        *sizes = measure(context.snapshot, namespace, &sizes);
        let own = sizes.get(&context.subject.key());
        let held: u64 = sizes.values().map(|(_, bytes)| bytes).sum();
        (held, own.map_or(0, |(_, bytes)| *bytes))
    });
    let after = decoded::bytes(&decision.object) as u64;
    fit(DECODED_BYTES, held, after.saturating_sub(before))
}

/// A controller's other changes of a workload must pass, so that it can scale down and release its pods.
fn enlarges_annotations(decision: &Decision, stored: &Entry) -> bool {
    let bytes = |object: &Value| object["metadata"]["annotations"].to_string().len();
    step_aside(|| bytes(&decision.object) > bytes(&decode(stored)))
}

/// An annotation from before its validation must not lift the limits.
fn limits(namespace: &Entry) -> Limits {
    let namespace = decode(namespace);
    let changes = namespace["metadata"]["annotations"][QUOTA].as_str();
    let limits = tenant::limits(changes.unwrap_or_default()).or_else(|_| tenant::limits(""));
    limits.unwrap_or_default()
}

fn limit(limits: &Limits, name: &str) -> Option<u64> {
    let amount = Quantity::parse(limits.get(name)?).ok()?;
    Some(u64::try_from(amount.value()).unwrap_or(0))
}

fn sizes_of(store: &Store, namespace: &str) -> Arc<Mutex<Sizes>> {
    let mut all = lock(&SIZES);
    if !all.contains_key(namespace) {
        all.retain(|other, _| store.namespace_bytes(other) > 0);
    }
    Arc::clone(all.entry(namespace.to_owned()).or_default())
}

fn measure(snapshot: &Snapshot, namespace: &str, known: &Sizes) -> Sizes {
    let mut sizes = Sizes::with_capacity(known.len());
    for (group, plural) in tenant::decoded_resources() {
        for entry in snapshot.range(&Key::prefix(group, plural, Some(namespace)), None) {
            let size = match known.get(&entry.key) {
                Some(size) if size.0 == entry.revision => *size,
                Some(_) | None => (entry.revision, decoded::bytes(&decode(entry)) as u64),
            };
            sizes.insert(entry.key.clone(), size);
        }
    }
    sizes
}

fn decode(entry: &Entry) -> Value {
    serde_json::from_slice(&without_managed_fields(&entry.value)).unwrap_or_default()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
