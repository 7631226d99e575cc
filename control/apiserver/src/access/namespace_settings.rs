//! A RoleBinding can allow writes to its own Namespace, and some users may only create namespaces. Neither must lift a
//! namespace's limits, or give it a grant.

use fairlead_access::{Action, Objects};
use fairlead_api::{status::Status, tenancy};
use fairlead_registry::Subject;
use serde_json::Value;

const PREFIX: &str = "fairlead.io/";

/// `old` is null for a new namespace. `may` tells the writer's rights.
pub(super) fn check_write(
    may: impl Fn(&Action<'_>) -> bool,
    subject: Subject<'_>,
    old: &Value,
    new: &Value,
) -> Result<(), Status> {
    let across_cluster = Objects {
        resource: "namespaces",
        name: subject.name,
        ..Objects::default()
    };
    let may_write = |verb| may(&Action::Resource(verb, across_cluster));
    if may_write("update") || may_write("patch") {
        return Ok(());
    }
    let is_new = old.is_null();
    let (old, new) = (&old["metadata"], &new["metadata"]);
    // Pod Security, cluster policies and pools go by any of its labels.
    let is_tenant = tenancy::is_tenant(old["labels"][tenancy::TENANT].as_str());
    for (member, is_whole) in [("labels", is_tenant), ("annotations", false)] {
        let sides = [&old[member], &new[member]];
        let entries = sides.into_iter().filter_map(Value::as_object).flatten();
        let mut keys = entries.map(|(key, _)| key);
        // Becoming a tenant only takes rights away.
        let is_free = |key: &str| is_new && key == tenancy::TENANT;
        let is_guarded = |key: &str| (is_whole || key.starts_with(PREFIX)) && !is_free(key);
        if let Some(key) = keys.find(|key| is_guarded(key) && sides[0][*key] != sides[1][*key]) {
            let why = format!(
                "metadata.{member}[{key}] can be written only by a user who may update namespaces by a \
                 ClusterRoleBinding; ask the cluster's administrator"
            );
            return Err(subject.resource.forbidden_because(subject.name, &why));
        }
    }
    Ok(())
}
