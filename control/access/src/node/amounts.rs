//! How much a node may put into the store.

use fairlead_api::kinds::POD;
use fairlead_registry::{ORDINARY_STATUS_BYTES, Subject, noted_status_excess, status_excess};
use fairlead_store::{Entry, Key, Snapshot};
use serde_json::Value;

use super::references::decode;

/// The manager of the writes that come from a node's session.
pub const SESSION_MANAGER: &str = "kubelet";
/// [`size_fault`] and [`sum_fault`] find nothing in an object of at most this size.
pub const ALWAYS_SMALL_BYTES: u64 = ORDINARY_STATUS_BYTES;

const NODE_KIB_MAX: usize = 1024;
const POD_STATUS_KIB_MAX: usize = 512;
const VOLUME_STATUS_KIB_MAX: usize = 16;
/// The large statuses of a node's pods may take this fraction of the store's quota.
const STATUSES_DIVISOR: u64 = 32;
const EVENT_KIB_MAX: usize = 32;
const OTHER_KIB_MAX: usize = 256;
const SIGNING_REQUESTS_MAX: usize = 32;
/// Of the whole cluster. An agent sends its events by its session, where it has a budget of its own.
const EVENTS_MAX: usize = 10_000;
const EVENTS_MIB_MAX: u64 = 32;

/// Why a node may not make an object of the kind `plural` this large. `old` is null for a create. An object that is too
/// large already may change as long as it does not grow.
pub fn size_fault(plural: &str, old: &Value, new: &Value) -> Option<String> {
    let (what, old, new, kib_max) = match plural {
        // The rest of these is their owner's, and may be large.
        "pods" if !old.is_null() => (
            "its status",
            &old["status"],
            &new["status"],
            POD_STATUS_KIB_MAX,
        ),
        "persistentvolumeclaims" | "persistentvolumes" if !old.is_null() => (
            "its status",
            &old["status"],
            &new["status"],
            VOLUME_STATUS_KIB_MAX,
        ),
        "nodes" => ("it", old, new, NODE_KIB_MAX),
        "events" => ("it", old, new, EVENT_KIB_MAX),
        _ => ("it", old, new, OTHER_KIB_MAX),
    };
    let bytes = new.to_string().len();
    (bytes > kib_max << 10 && bytes > old.to_string().len())
        .then(|| format!("a node cannot make {what} larger than {kib_max} KiB; shorten it"))
}

/// Why a node may not add this much to the statuses of its pods. `quota_bytes` is the store's.
pub fn sum_fault(
    subject: Subject<'_>,
    (old, new): (&Value, &Value),
    snapshot: &Snapshot,
    quota_bytes: u64,
) -> Option<String> {
    if *subject.resource != *POD {
        return None;
    }
    let excess = status_excess(new);
    if excess == 0 || excess <= status_excess(old) {
        return None;
    }
    let (node, own) = (old["spec"]["nodeName"].as_str()?, subject.key());
    let sum = |namespace: Option<&str>| {
        let pods = snapshot.range(&Key::prefix("", "pods", namespace), None);
        let on_node = pods.filter(|pod| pod.index.fields.get("spec.nodeName") == Some(node));
        let others = on_node.filter(|pod| pod.key != own);
        excess
            + others
                .map(|pod| noted_status_excess(&pod.index))
                .sum::<u64>()
    };
    let limit = statuses_limit(quota_bytes, sum(subject.namespace));
    (sum(None) > limit).then(|| {
        format!(
            "the statuses of the pods on node {node:?} cannot exceed {} KiB each by more than {} KiB in sum; \
             delete pods that have ended, or raise --store-quota-mb on all members",
            ORDINARY_STATUS_BYTES >> 10,
            limit >> 10
        )
    })
}

/// A namespace that takes much stops early, which leaves room for the node's other namespaces.
fn statuses_limit(quota_bytes: u64, of_namespace: u64) -> u64 {
    let whole = quota_bytes / STATUSES_DIVISOR;
    if of_namespace > whole / 16 {
        whole / 4 * 3
    } else {
        whole
    }
}

/// Why a node's request may not write one more object of a kind whose names it chooses freely.
pub(super) fn count_fault(
    node: &str,
    subject: Subject<'_>,
    is_new: bool,
    snapshot: &Snapshot,
) -> Option<String> {
    match (
        subject.resource.group.as_str(),
        subject.resource.plural.as_str(),
    ) {
        // An update counts too, because it enlarges an event, and keeps it for another hour.
        ("" | "events.k8s.io", "events") => {
            let events = snapshot.range(&Key::prefix("", "events", None), None);
            let sizes = events.take(EVENTS_MAX).map(Entry::bytes);
            let (count, bytes) = sizes.fold((0, 0), |(count, sum), bytes| (count + 1, sum + bytes));
            (count >= EVENTS_MAX || bytes >= EVENTS_MIB_MAX << 20).then(|| {
                format!(
                    "a node's request cannot add to {EVENTS_MAX} events, or to {EVENTS_MIB_MAX} MiB of them; wait until some expire"
                )
            })
        }
        (group @ "certificates.k8s.io", plural @ "certificatesigningrequests") if is_new => {
            let (prefix, user) = (
                Key::prefix(group, plural, None),
                format!("system:node:{node}"),
            );
            let all = snapshot.range(&prefix, None);
            let own = all.filter(|it| decode(Some(it))["spec"]["username"] == user.as_str());
            (own.count() >= SIGNING_REQUESTS_MAX).then(|| {
                format!("node {node:?} has {SIGNING_REQUESTS_MAX} requests already; delete some")
            })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn node_cannot_grow_its_part_of_an_object_beyond_the_limit() {
        let object = |[spec, status]: [usize; 2]| json!({"spec": "x".repeat(spec << 10), "status": "x".repeat(status << 10)});
        for (plural, old, new, is_refused) in [
            ("pods", Some([2000, 1]), [2000, 500], false),
            ("pods", Some([1, 1]), [1, 513], true),
            ("pods", Some([1, 900]), [1, 900], false),
            ("pods", None, [257, 0], true),
            ("persistentvolumeclaims", Some([1, 1]), [1, 17], true),
            ("nodes", Some([0, 1]), [0, 1000], false),
            ("nodes", Some([600, 1]), [600, 600], true),
            ("events", None, [33, 0], true),
            ("leases", Some([1, 0]), [257, 0], true),
        ] {
            let fault = size_fault(plural, &old.map_or(Value::Null, object), &object(new));
            assert_eq!(fault.is_some(), is_refused, "{plural} {old:?} {new:?}");
        }
    }
}
