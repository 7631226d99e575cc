//! Bounds the objects outside of namespaces that a tenant's deleted claims and snapshots leave behind.
//!
//! No quota counts them. They stay if their class retains them, or for as long as their node or their driver is away.
//! Those that an administrator has made do not count here.

use fairlead_api::tenancy::TrustLevel;
use fairlead_objects::{Cache, Object, ObjectName, Table, annotation};
use k8s_openapi::api::core::v1::ObjectReference;

use super::PROVISIONED_BY;

const LEFTOVERS_MAX: usize = 100;

/// # Errors
/// Why the namespace gets no new volume.
pub(super) fn check_volumes(cache: &Cache, namespace: &str) -> Result<(), String> {
    let volumes = cache.persistent_volumes.iter();
    let volumes = volumes.filter(|volume| annotation(volume.as_ref(), PROVISIONED_BY).is_some());
    let named = volumes.filter_map(|volume| volume.spec.as_ref()?.claim_ref.as_ref());
    let claims = &cache.persistent_volume_claims;
    check(
        cache,
        namespace,
        named,
        claims,
        "PersistentVolumes of deleted claims",
    )
}

/// # Errors
/// Why the namespace gets no new snapshot.
pub(super) fn check_contents(cache: &Cache, namespace: &str) -> Result<(), String> {
    let contents = cache.volume_snapshot_contents.iter();
    let contents = contents.filter(|content| content.spec.source.volume_handle.is_some());
    let named = contents.map(|content| &content.spec.volume_snapshot_ref);
    let what = "VolumeSnapshotContents of deleted snapshots";
    check(cache, namespace, named, &cache.volume_snapshots, what)
}

fn check<'a, K: Object>(
    cache: &Cache,
    namespace: &str,
    named: impl Iterator<Item = &'a ObjectReference>,
    owners: &Table<K>,
    what: &str,
) -> Result<(), String> {
    let own = named.filter(|one| one.namespace.as_deref() == Some(namespace));
    let left = own.filter(|one| {
        let owner = owners.get(&ObjectName::new(
            namespace,
            one.name.as_deref().unwrap_or_default(),
        ));
        owner.is_none_or(|owner| Some(owner.uid()) != one.uid.as_deref())
    });
    if cache.trust_level_of(namespace) != TrustLevel::Tenant || left.count() < LEFTOVERS_MAX {
        return Ok(());
    }
    Err(format!(
        "the tenant has reached its limit of {LEFTOVERS_MAX} {what}: wait until they are gone, or ask an administrator to delete them"
    ))
}
