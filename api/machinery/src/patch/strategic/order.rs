//! The order of a list after a merge.

use std::collections::HashMap;

use serde_json::Value;

/// The first position of each item in a list, by the value that identifies the item.
pub(super) type Positions = HashMap<Value, usize>;

pub(super) fn positions(items: &[Value], merge_key: Option<&str>) -> Positions {
    let identities = items.iter().map(|item| identity(item, merge_key).clone());
    identities.zip(0..items.len()).rev().collect()
}

/// Puts the items that `order` names into its order; the server's other items keep their places
/// among themselves, each before the first ordered item that it preceded in `before`. So what is new comes
/// before what the patch does not name.
pub(super) fn reorder(
    items: &mut Vec<Value>,
    order: &[Value],
    before: &Positions,
    merge_key: Option<&str>,
) {
    let order = positions(order, merge_key);
    let rank = |item: &Value| order.get(identity(item, merge_key)).copied();
    let was_at = |item: &Value| before.get(identity(item, merge_key)).copied();

    let (mut ordered, others): (Vec<Value>, Vec<Value>) =
        items.drain(..).partition(|item| rank(item).is_some());
    ordered.sort_by_cached_key(rank);
    let mut ordered = ordered
        .into_iter()
        .map(|item| (was_at(&item), item))
        .peekable();
    for other in others {
        let at = was_at(&other);
        let follows = |next: &Option<usize>| at.zip(*next).is_some_and(|(at, next)| at < next);
        while let Some((_, next)) = ordered.next_if(|(next, _)| !follows(next)) {
            items.push(next);
        }
        items.push(other);
    }
    items.extend(ordered.map(|(_, item)| item));
}

fn identity<'a>(item: &'a Value, merge_key: Option<&str>) -> &'a Value {
    merge_key.map_or(item, |key| &item[key])
}
