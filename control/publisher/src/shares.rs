//! The limits on a node's own state, and which Services give way when all together need more than a node holds.

use fairlead_api::shares::sort_in_turns;
use fairlead_objects::ObjectName;

// An agent refuses a message above 256 MiB, and these three parts go in one.
/// The bytes of a node's pods, with the objects that they refer to.
pub(crate) const PODS_BYTES_MAX: usize = 192 << 20;
/// The bytes of the rules for those pods.
pub(crate) const POLICIES_BYTES_MAX: usize = 32 << 20;
/// The bytes of a node's LogPipelines, with their Secrets.
pub(crate) const PIPELINES_BYTES_MAX: usize = 16 << 20;

/// Returns those of `items` that find no capacity within `most`, if their namespaces take turns. `share` returns an item's
/// namespace and its amount. Each namespace keeps its earlier items rather than its later ones.
pub(crate) fn beyond<'a, T>(
    most: usize,
    mut items: Vec<T>,
    share: impl Fn(&T) -> (&'a str, usize),
) -> Vec<T> {
    sort_in_turns(&mut items, &share);
    let mut capacity = most;
    items.retain(|item| {
        let rest = capacity.checked_sub(share(item).1);
        capacity = rest.unwrap_or(capacity);
        rest.is_none()
    });
    items
}

/// Sorts so that the last is always the largest Service of the namespace that takes the most, also after the last was
/// removed. Many small Services of one namespace thus cannot push out another namespace's.
pub(crate) fn sort_for_removal<T>(
    services: &mut Vec<(&ObjectName, T)>,
    count: impl Fn(&T) -> usize,
) {
    services.sort_by_key(|(name, one)| (count(one), *name));
    sort_in_turns(services, |&(name, ref one)| {
        (name.namespace.as_str(), count(one))
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespace_that_takes_the_most_gives_way_first() {
        let counts = [("a", "x", 3), ("a", "y", 4), ("a", "z", 3), ("b", "w", 5)];
        let names =
            counts.map(|(namespace, name, count)| (ObjectName::new(namespace, name), count));
        let mut services = Vec::from_iter(names.iter().map(|(name, count)| (name, *count)));
        sort_for_removal(&mut services, |count| *count);
        let order = services.iter().rev().map(|(name, _)| name.name.as_str());
        assert_eq!(Vec::from_iter(order), ["y", "z", "w", "x"]);
    }
}
