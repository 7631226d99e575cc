//! Decides which Services give way when all together need more than a node holds.

use std::collections::BTreeMap;

use fairlead_objects::ObjectName;

/// Sorts so that the last is always the largest Service of the namespace that takes the most, also after the last was
/// removed. Many small Services of one namespace thus cannot push out another namespace's.
pub(crate) fn sort_for_removal<T>(
    services: &mut Vec<(&ObjectName, T)>,
    count: impl Fn(&T) -> usize,
) {
    services.sort_by_key(|(name, one)| (count(one), *name));
    let mut totals = BTreeMap::<&str, usize>::new();
    // What its namespace takes once the larger Services have gone.
    let mut ranked = Vec::from_iter(services.drain(..).map(|(name, one)| {
        let total = totals.entry(&name.namespace).or_default();
        *total += count(&one);
        (*total, (name, one))
    }));
    ranked.sort_by_key(|(total, _)| *total);
    services.extend(ranked.into_iter().map(|(_, service)| service));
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
