//! Merges a configuration into an object, and removes the fields that it no longer has.

use std::{collections::BTreeMap, mem};

use serde_json::{Map, Value};

use super::field_set::{FieldSet, field_step};
use super::layout::{Items, Layout};
use crate::schema::{Scalar, Shape};

/// Writes `applied` over `live`. The keys in each list of `applied` must be unique.
pub(super) fn merge(layout: Layout<'_>, live: &mut Value, applied: &Value) {
    match (applied, layout.items()) {
        (Value::Object(members), _) if layout.has_members() => {
            if !live.is_object() {
                *live = Value::Object(Map::new());
            }
            for (name, value) in members {
                let (member, _) = layout.member(name);
                if value.is_null()
                    && matches!(
                        layout,
                        Layout::Map(Shape::Scalar(Scalar::String | Scalar::Bytes))
                    )
                {
                    // Go decodes a null in a map of strings as "", and charts rely on it.
                    live[name] = "".into();
                } else if !member.ignores(value) {
                    merge(member, &mut live[name], value);
                }
            }
        }
        (Value::Array(applied), Some(items)) => {
            let old = live.as_array_mut().map(mem::take).unwrap_or_default();
            *live = Value::Array(merge_items(&items, old, applied));
        }
        _ => *live = applied.clone(),
    }
}

/// The applied items take the order of the configuration. The other items keep their places among them.
fn merge_items(items: &Items<'_>, live: Vec<Value>, applied: &[Value]) -> Vec<Value> {
    let positions: BTreeMap<String, usize> = applied
        .iter()
        .map(|item| items.step(item))
        .zip(0..)
        .collect();
    let mut matches = vec![Vec::new(); applied.len()];
    // Each item has a rank: the number of applied items that precede it.
    let mut ranked = Vec::new();
    let mut rank = 0;
    for item in live {
        match positions.get(&items.step(&item)) {
            Some(&position) => {
                matches[position].push(item);
                rank = rank.max(position + 1);
            }
            None => ranked.push((rank, item)),
        }
    }
    for (position, matches) in matches.into_iter().enumerate() {
        // If several live items share the key, the applied item replaces them all.
        let [mut item] = <[Value; 1]>::try_from(matches).unwrap_or_default();
        merge(items.layout, &mut item, &applied[position]);
        ranked.push((position, item));
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, item)| item).collect()
}

/// Removes the parts of an object that are in `previous` and in none of the `owners`' sets.
pub(super) fn prune(
    layout: Layout<'_>,
    object: &mut Value,
    previous: &FieldSet,
    owners: &[&FieldSet],
) {
    // The server keeps unowned values in these, such as the uid, a ClusterIP or a pod's phase.
    let pinned: &[&str] = match layout {
        Layout::Struct(_) => &["metadata", "spec", "status"],
        _ => &["metadata"],
    };
    prune_below(layout, object, previous, owners, pinned);
}

/// The `pinned` members of `value` stay even if they have no owner.
fn prune_below(
    layout: Layout<'_>,
    value: &mut Value,
    previous: &FieldSet,
    owners: &[&FieldSet],
    pinned: &[&str],
) {
    let owners_at = |step: &str| -> Vec<&FieldSet> {
        owners
            .iter()
            .filter_map(|fields| fields.child(step))
            .collect()
    };
    match (value, layout.items()) {
        (Value::Object(members), _) if layout.has_members() => members.retain(|name, value| {
            let step = field_step(name);
            let Some(previous) = previous.child(&step) else {
                return true;
            };
            let (owners, (layout, _)) = (owners_at(&step), layout.member(name));
            prune_below(layout, value, previous, &owners, &[]);
            if layout.is_collection() {
                return !layout.ignores(value);
            }
            // A struct without an owner goes as a whole, and takes its defaults along.
            !owners.is_empty() || pinned.contains(&name.as_str())
        }),
        (Value::Array(list), Some(items)) => list.retain_mut(|item| {
            let step = items.step(item);
            let Some(previous) = previous.child(&step) else {
                return true;
            };
            let owners = owners_at(&step);
            prune_below(items.layout, item, previous, &owners, &items.keys);
            // Owning a field of an item does not keep the item.
            !previous.is_member || owners.iter().any(|fields| fields.is_member)
        }),
        // An atomic value has no parts to remove.
        _ => {}
    }
}
