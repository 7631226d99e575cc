//! The user's own checks.

use fairlead_api::{catalog::Catalog, object::without_managed_fields, upgrade::UpgradeCheck};
use fairlead_store::{Key, Snapshot};
use serde_json::Value;

/// Each round decodes all of a check's objects.
const BYTES_MAX: usize = 16 << 20;

/// Why the first of the checks that fails does so.
pub(crate) fn refusal(
    checks: &[UpgradeCheck],
    machine: &str,
    catalog: &Catalog,
    snapshot: &Snapshot,
) -> Option<String> {
    checks.iter().find_map(|check| {
        let name = &check.name;
        match objects(check, catalog, snapshot).and_then(|it| check.holds(&it, machine)) {
            Ok(true) => None,
            Ok(false) => Some(format!("the check {name} does not hold")),
            Err(why) => Some(format!("the check {name} cannot be evaluated: {why}")),
        }
    })
}

fn objects(check: &UpgradeCheck, catalog: &Catalog, snapshot: &Snapshot) -> Result<Value, String> {
    let (group, plural) = check.group_and_plural();
    let resource = catalog.by_plural(group, plural);
    let resource = resource.ok_or_else(|| format!("there is no resource {}", check.resource))?;
    let namespace = Some(check.namespace.as_str()).filter(|it| !it.is_empty());
    if namespace.is_some() && !resource.is_namespaced() {
        return Err(format!("{plural} have no namespace"));
    }
    let prefix = Key::prefix(group, plural, namespace);
    let entries = || snapshot.range(&prefix, None);
    if entries().map(|entry| entry.value.len()).sum::<usize>() > BYTES_MAX {
        let mib = BYTES_MAX >> 20;
        return Err(format!("its objects exceed {mib} MiB: name a namespace"));
    }
    let decoded = entries().map(|it| serde_json::from_slice(&without_managed_fields(&it.value)));
    let decoded: Result<Vec<Value>, _> = decoded.collect();
    decoded.map(Value::from).map_err(|error| error.to_string())
}
