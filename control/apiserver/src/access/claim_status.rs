//! A ResourceClaim's status has two kinds of writers. A scheduler gives out devices, and a driver reports on its own.
//!
//! Source of the rules and messages: `k8s.io/kubernetes/pkg/registry/resource`.

use std::collections::BTreeSet;

use fairlead_access::{Action, Objects, Policy, User};
use fairlead_api::{
    json::{list, text},
    status::{FieldError, Status},
};
use fairlead_registry::Subject;
use serde_json::{Value, json};

const NODE_OF_TOKEN: &str = "authentication.kubernetes.io/node-name";

/// Checks a write to the subresource `status`.
pub(super) fn check_write(
    policy: &Policy,
    user: &User,
    subject: Subject<'_>,
    old: &Value,
    new: &Value,
) -> Result<(), Status> {
    // A user who may write in one way could make the same change in the other.
    let require = |field: &str, prefixes: &[&str], objects: Objects<'_>| {
        let ask = |verb: &str| policy.authorize(user, &Action::Resource(verb, objects));
        let mut verbs = prefixes
            .iter()
            .flat_map(|prefix| ["update", "patch"].map(|verb| format!("{prefix}{verb}")));
        if verbs.any(|verb| ask(&verb).is_ok()) {
            return None;
        }
        let refusal = ask(&format!("{}update", prefixes[0])).err()?;
        let why = format!("changing it requires a further role: {}", refusal.message);
        Some(FieldError::forbidden(field, &why))
    };
    let binding = Objects {
        group: &subject.resource.group,
        resource: &subject.resource.plural,
        subresource: "binding",
        ..Objects::default()
    };
    let allocation = &new["status"]["allocation"];
    let mut errors = Vec::new();
    if *allocation != old["status"]["allocation"] {
        errors.extend(require("status.allocation", &[""], binding));
    } else if list(new, "/status/reservedFor") != list(old, "/status/reservedFor") {
        errors.extend(require("status.reservedFor", &[""], binding));
    }
    // The reports go with the allocation.
    if !allocation.is_null() {
        let prefixes: &[&str] = if is_on_node(user, allocation) {
            &["associated-node:", "arbitrary-node:"]
        } else {
            &["arbitrary-node:"]
        };
        for name in changed_drivers(old, new) {
            let driver = Objects {
                subresource: "driver",
                namespace: subject.namespace.unwrap_or_default(),
                name,
                ..binding
            };
            errors.extend(require("status.devices", prefixes, driver));
        }
    }
    if errors.is_empty() {
        return Ok(());
    }
    Err(subject.resource.invalid(subject.name, errors))
}

/// The drivers whose reports a write adds, changes or removes.
fn changed_drivers<'a>(old: &'a Value, new: &'a Value) -> BTreeSet<&'a str> {
    let [old, new] = [old, new].map(|claim| list(claim, "/status/devices"));
    let added = new.iter().filter(|report| !old.contains(report));
    let removed = old.iter().filter(|report| !new.contains(report));
    BTreeSet::from_iter(added.chain(removed).map(|report| text(report, "/driver")))
}

/// Whether the user is a pod's account on the only node that reaches the devices.
fn is_on_node(user: &User, allocation: &Value) -> bool {
    let ([term], Some([node])) = (
        list(allocation, "/nodeSelector/nodeSelectorTerms"),
        user.extra.get(NODE_OF_TOKEN).map(Vec::as_slice),
    ) else {
        return false;
    };
    User::parse_service_account(&user.name).is_some()
        && list(term, "/matchExpressions").is_empty()
        && term["matchFields"]
            == json!([{"key": "metadata.name", "operator": "In", "values": [node]}])
}
