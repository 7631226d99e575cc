//! How much a node may put into the store.

use fairlead_registry::Subject;
use fairlead_store::{Key, Snapshot};
use serde_json::Value;

use super::references::decode;

/// The manager of the writes that come from a node's session.
pub const SESSION_MANAGER: &str = "kubelet";
/// [`size_fault`] finds nothing in an object of at most this size.
pub const ALWAYS_SMALL_BYTES: u64 = 32 << 10;

const NODE_KIB_MAX: usize = 1024;
const STATUS_KIB_MAX: usize = 512;
const EVENT_KIB_MAX: usize = 32;
const OTHER_KIB_MAX: usize = 256;
const SIGNING_REQUESTS_MAX: usize = 32;
/// Of the whole cluster. An agent sends its events by its session, where it has a budget of its own.
const EVENTS_MAX: usize = 10_000;

/// Why a node may not make an object of the kind `plural` this large. `old` is null for a create. An object that is too
/// large already may change as long as it does not grow.
pub fn size_fault(plural: &str, old: &Value, new: &Value) -> Option<String> {
    let (what, old, new, kib_max) = match plural {
        // The rest of these is their owner's, and may be large.
        "pods" | "persistentvolumeclaims" | "persistentvolumes" if !old.is_null() => {
            ("its status", &old["status"], &new["status"], STATUS_KIB_MAX)
        }
        "nodes" => ("it", old, new, NODE_KIB_MAX),
        "events" => ("it", old, new, EVENT_KIB_MAX),
        _ => ("it", old, new, OTHER_KIB_MAX),
    };
    let bytes = new.to_string().len();
    (bytes > kib_max << 10 && bytes > old.to_string().len())
        .then(|| format!("a node cannot make {what} larger than {kib_max} KiB; shorten it"))
}

/// Why a node may not create one more object of a kind whose names it chooses freely.
pub(super) fn count_fault(node: &str, subject: Subject<'_>, snapshot: &Snapshot) -> Option<String> {
    match (
        subject.resource.group.as_str(),
        subject.resource.plural.as_str(),
    ) {
        ("" | "events.k8s.io", "events") => {
            let prefix = Key::prefix("", "events", None);
            let is_full = snapshot.range(&prefix, None).nth(EVENTS_MAX - 1).is_some();
            is_full.then(|| {
                format!(
                    "a node's request cannot add to {EVENTS_MAX} events; wait until some expire"
                )
            })
        }
        (group @ "certificates.k8s.io", plural @ "certificatesigningrequests") => {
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
