//! Whether a namespace consents to a reference from another.

use fairlead_api::gateway::{Reference, ReferenceGrant};
use fairlead_objects::{Cache, ObjectName};

/// A group and a kind.
type Kind<'a> = (&'a str, &'a str);

/// Whether a ReferenceGrant beside `target` admits the objects of one kind in `namespace`.
pub(crate) fn permits(
    cache: &Cache,
    (from, namespace): (Kind<'_>, &str),
    (to, target): (Kind<'_>, &ObjectName),
) -> bool {
    let is_from = |entry: &Reference| {
        entry.group.as_deref() == Some(from.0)
            && entry.kind.as_deref() == Some(from.1)
            && entry.namespace.as_deref() == Some(namespace)
    };
    let is_to = |entry: &Reference| {
        entry.group.as_deref().unwrap_or_default() == to.0
            && entry.kind.as_deref() == Some(to.1)
            && (entry.name.is_empty() || entry.name == target.name)
    };
    // An unknown field may narrow the grant.
    let is_granted = |grant: &ReferenceGrant| {
        grant.unknown_fields.is_empty()
            && grant.spec.from.iter().any(is_from)
            && grant.spec.to.iter().any(is_to)
    };
    let mut grants = cache.reference_grants.in_namespace(&target.namespace);
    grants.any(|grant| is_granted(grant))
}
