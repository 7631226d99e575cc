//! What the user `system:node:NAME` may do without a binding: only what concerns its node and that node's pods.
//!
//! Source of the rules and messages: `k8s.io/kubernetes/plugin/pkg/auth/authorizer/node`.

mod amounts;
mod namespaces;
mod own_node;
mod own_pods;
mod references;
mod restriction;
mod values;

use fairlead_api::peer_review;
use fairlead_store::Snapshot;

pub use amounts::{ALWAYS_SMALL_BYTES, SESSION_MANAGER, size_fault, sum_fault};
pub use namespaces::MirrorConsent;
pub use own_node::{
    NODE_RANGES, Way, has_refused_address, has_restricted_announcers, restrict_node,
};
pub use own_pods::{may_tell_of, restrict_pod_status};
pub use references::images_of;
pub use restriction::{restrict_action, restrict_deletion, restrict_token, restrict_write};
pub use values::value_fault;

use crate::{Action, Objects, action::items, defaults};

const LEASE_NAMESPACE: &str = "kube-node-lease";

/// Decides whether `node` may perform an action. `selected_node` is the `spec.nodeName` that the request's field
/// selector requires.
///
/// # Errors
/// The reason for the refusal, which may be empty. A binding can still allow the action.
pub fn authorize(
    node: &str,
    action: &Action<'_>,
    selected_node: Option<&str>,
    snapshot: &Snapshot,
) -> Result<(), String> {
    let mut roles = defaults::ROLES.iter();
    let role = roles.find(|role| role.metadata.name.as_deref() == Some(defaults::NODE_ROLE));
    let mut rules = role.into_iter().flat_map(|role| items(&role.rules));
    let is_allowed = rules.any(|rule| action.is_allowed_by(rule));
    match action {
        Action::Resource(verb, objects) if is_allowed => {
            let is_related = || references::is_related(snapshot, node, objects);
            narrow(node, verb, objects, selected_node, is_related)
        }
        Action::Path("post", peer_review::PATH) => Ok(()),
        _ => Err(String::new()),
    }
}

/// Narrows a rule of `system:node` to the node's own objects. Writes are narrowed by their content later.
fn narrow(
    node: &str,
    verb: &str,
    objects: &Objects<'_>,
    selected_node: Option<&str>,
    is_related: impl Fn() -> bool,
) -> Result<(), String> {
    let require = |holds: bool, why: &str| holds.then_some(()).ok_or_else(|| why.to_owned());
    let related = || {
        require(!objects.name.is_empty(), "No Object name found")?;
        let why = format!("no relationship found between node '{node}' and this object");
        require(is_related(), &why)
    };
    let is_read = matches!(verb, "get" | "list" | "watch");
    let is_own = verb == "create" || objects.name == node;
    let is_selected = selected_node == Some(node);
    // A review may spell a subresource as part of the resource.
    match objects.resource.split('/').next().unwrap_or_default() {
        "secrets" | "configmaps" => {
            let why = "can only read namespaced object of this type";
            require(!objects.namespace.is_empty(), why)?;
            related()
        }
        "serviceaccounts"
        | "persistentvolumeclaims"
        | "persistentvolumes"
        | "volumeattachments"
        | "resourceclaims" => related(),
        "pods" if !is_read || (is_selected && verb != "get") => Ok(()),
        "pods" if objects.name.is_empty() => {
            Err("can only list/watch pods with spec.nodeName field selector".to_owned())
        }
        "pods" => related(),
        "nodes" if is_read && !is_own => Err(match objects.name {
            "" => format!("node '{node}' cannot read all nodes, only its own Node object"),
            other => format!("node '{node}' cannot read '{other}', only its own Node object"),
        }),
        "leases" => {
            let why = format!("can only access leases in the {LEASE_NAMESPACE:?} system namespace");
            require(objects.namespace == LEASE_NAMESPACE, &why)?;
            let why = "can only access node lease with the same name as the requesting node";
            require(is_own, why)
        }
        "csinodes" => {
            let why = "can only access CSINode with the same name as the requesting node";
            require(is_own, why)
        }
        "resourceslices" => {
            let why =
                "can only list/watch/deletecollection resourceslices with nodeName field selector";
            require(is_selected, why)
        }
        _ => Ok(()),
    }
}
