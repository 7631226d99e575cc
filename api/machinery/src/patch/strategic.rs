//! Strategic merge patches: lists of structs merge by a key, and directives beside the data say
//! what else to do.
//!
//! Source: `k8s.io/apimachinery/pkg/util/strategicpatch` and the patch markers of the table of
//! types.

mod applied;
mod order;
mod twins;

use std::{collections::HashSet, mem, slice};

use serde_json::{Map, Value};

use self::applied::Applied;
use self::order::{positions, reorder};
use self::twins::Twins;
use crate::resource::{Resource, Schema};
use crate::schema::{Field, Shape, Type, type_named};
use crate::status::Status;

const DIRECTIVE: &str = "$patch";
const RETAIN_KEYS: &str = "$retainKeys";
const DELETE_FROM_LIST: &str = "$deleteFromPrimitiveList/";
const SET_ELEMENT_ORDER: &str = "$setElementOrder/";
/// A merge compares a list's items in pairs. One patch may take as many comparisons as one list of this length.
const ITEMS_MAX: usize = 5_000;
/// A patch that repeats an item has the lists inside that item read each time. This limits their sizes together.
const READ_BYTES_MAX: usize = 64 << 20;
const WARNINGS_MAX: usize = 100;

/// An object after a strategic merge patch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Merged {
    /// The object.
    pub value: Value,
    /// What the patch took away or changed without being able to say so, for `Warning: 299` headers.
    pub warnings: Vec<String>,
}

/// Applies a strategic merge patch to an object of `resource`.
pub fn strategic_merge(resource: &Resource, base: &Value, patch: &Value) -> Result<Merged, Status> {
    let Schema::Builtin(kind) = resource.schema else {
        return Err(Status::unsupported_media_type(&[
            "application/json-patch+json",
            "application/merge-patch+json",
            "application/apply-patch+yaml",
        ]));
    };
    let (Some(members), Some(changes)) = (base.as_object(), patch.as_object()) else {
        return Err(Status::bad_request(
            "error decoding patch: json: cannot unmarshal into Go value of type map[string]interface {}",
        ));
    };
    let configurations = applied::configurations(base, patch);
    let applied = configurations
        .as_ref()
        .map(|(before, now)| Applied { before, now });
    let mut merge = Merge::default();
    let merged = merge
        .structs(Some(kind), members.clone(), changes, applied)
        .map_err(Status::bad_request)?;
    Ok(Merged {
        value: Value::Object(merged),
        warnings: merge.warnings,
    })
}

/// A merge under way.
#[derive(Default)]
struct Merge {
    /// The fields that lead to the location that is being merged.
    path: Vec<String>,
    warnings: Vec<String>,
    comparisons: usize,
    read_bytes: usize,
}

impl Merge {
    /// Counts the work on a list of this length, before it is done.
    fn charge(&mut self, length: usize) -> Result<(), String> {
        self.comparisons += length * length;
        if self.comparisons > ITEMS_MAX * ITEMS_MAX {
            return Err(format!(
                "{}: a strategic merge patch merges lists of at most {ITEMS_MAX} items; use server-side apply \
                 or a JSON merge patch",
                self.path.join(".")
            ));
        }
        Ok(())
    }

    /// Counts the reading of a list, before it is done.
    fn read(&mut self, items: &[Value]) -> Result<(), String> {
        self.read_bytes += items.iter().map(size).sum::<usize>();
        if self.read_bytes > READ_BYTES_MAX {
            return Err(format!(
                "{}: a strategic merge patch merges at most {} MiB of lists; name each item once",
                self.path.join("."),
                READ_BYTES_MAX >> 20
            ));
        }
        Ok(())
    }

    /// Merges one level. `kind` is `None` below a map or a type that is not in the table, where plain
    /// JSON merge rules hold.
    fn structs(
        &mut self,
        kind: Option<&'static Type>,
        base: Map<String, Value>,
        patch: &Map<String, Value>,
        applied: Option<Applied<'_>>,
    ) -> Result<Map<String, Value>, String> {
        let mut out = match patch.get(DIRECTIVE).and_then(Value::as_str) {
            None | Some("merge") => base,
            Some("replace") => Map::new(),
            Some("delete") => return Ok(Map::new()),
            Some(other) => return Err(format!("Unknown patch type found: {other}")),
        };
        if let Some(retained) = patch.get(RETAIN_KEYS) {
            let retained = retained
                .as_array()
                .ok_or("unexpected value of $retainKeys directive: not a list")?;
            let retained: HashSet<_> = retained.iter().filter_map(Value::as_str).collect();
            out.retain(|key, _| retained.contains(key.as_str()));
        }

        for (key, value) in patch {
            if key == DIRECTIVE || key == RETAIN_KEYS || key.starts_with(SET_ELEMENT_ORDER) {
                continue;
            }
            if let Some(list) = key.strip_prefix(DELETE_FROM_LIST) {
                let deleted = value
                    .as_array()
                    .ok_or("$deleteFromPrimitiveList: not a list")?;
                if let Some(Value::Array(items)) = out.get_mut(list) {
                    self.charge(items.len().max(deleted.len()))?;
                    items.retain(|item| !deleted.contains(item));
                }
                continue;
            }
            if value.is_null() {
                out.remove(key);
                continue;
            }
            let field = kind.and_then(|kind| kind.field(key));
            let order = patch.get(&format!("{SET_ELEMENT_ORDER}{key}"));
            let applied = applied.map(|applied| applied.field(key));
            self.path.push(key.clone());
            let merged = self.values(
                field,
                out.get_mut(key).map(mem::take),
                value,
                order,
                applied,
            )?;
            self.path.pop();
            out.insert(key.clone(), merged);
        }

        // An order without data of its own still reorders what is there.
        for (key, order) in patch {
            let Some(list) = key.strip_prefix(SET_ELEMENT_ORDER) else {
                continue;
            };
            if !patch.contains_key(list)
                && let Some(Value::Array(items)) = out.get_mut(list)
            {
                let field = kind.and_then(|kind| kind.field(list));
                let merge_key = field.and_then(|field| field.merge_key);
                self.charge(items.len())?;
                self.read(items)?;
                let before = positions(items, merge_key);
                reorder(items, order_list(order)?, &before, merge_key);
            }
        }
        Ok(out)
    }

    fn values(
        &mut self,
        field: Option<&Field>,
        base: Option<Value>,
        patch: &Value,
        order: Option<&Value>,
        applied: Option<Applied<'_>>,
    ) -> Result<Value, String> {
        match patch {
            Value::Object(members) => {
                let kind = match field.map(|field| &field.shape) {
                    Some(Shape::Struct(name)) => type_named(name),
                    _ => None,
                };
                self.structs(kind, into_members(base), members, applied)
                    .map(Value::Object)
            }
            Value::Array(items) => {
                let base = match base {
                    Some(Value::Array(base)) => base,
                    _ => Vec::new(),
                };
                let order = order.map(order_list).transpose()?;
                self.lists(field, base, items, order, applied)
                    .map(Value::Array)
            }
            scalar => Ok(scalar.clone()),
        }
    }

    fn lists(
        &mut self,
        field: Option<&Field>,
        mut out: Vec<Value>,
        patch: &[Value],
        order: Option<&[Value]>,
        applied: Option<Applied<'_>>,
    ) -> Result<Vec<Value>, String> {
        let Some(field) = field.filter(|field| field.merge) else {
            return patch.iter().map(without_directives).collect();
        };
        let lengths = [out.len(), patch.len(), order.map_or(0, <[_]>::len)];
        self.charge(
            lengths
                .into_iter()
                .fold(applied.map_or(0, Applied::length), usize::max),
        )?;
        self.read(&out)?;
        self.read(applied.map_or(&[][..], |applied| slice::from_ref(applied.now)))?;
        let before = positions(&out, field.merge_key);
        let Some(merge_key) = field.merge_key else {
            for item in patch {
                if !out.contains(item) {
                    out.push(item.clone());
                }
            }
            reorder(&mut out, order.unwrap_or(patch), &before, None);
            return Ok(out);
        };

        let replaces = |item: &Value| item.get(DIRECTIVE).is_some_and(|d| d == "replace");
        if patch.iter().any(replaces) {
            let kept = patch.iter().filter(|item| {
                // A bare `$patch: replace` only marks the list.
                !(replaces(item) && item.as_object().is_some_and(|members| members.len() == 1))
            });
            return kept.map(without_directives).collect();
        }

        let twins = Twins::of(field, merge_key);
        if let (Some(twins), Some(applied)) = (&twins, applied)
            && let Some(merged) = twins.apply(&out, applied)
        {
            return Ok(merged);
        }
        let kind = field.shape.innermost_struct();
        let base = twins.as_ref().map(|twins| twins.keys_of(&out));
        for item in patch {
            let members = item
                .as_object()
                .ok_or_else(|| format!("expected an object in a list merged by {merge_key}"))?;
            let key = members.get(merge_key).ok_or_else(|| {
                format!("map: {item} does not contain declared merge key: {merge_key}")
            })?;
            if members.get(DIRECTIVE).is_some_and(|d| d == "delete") {
                out.retain(|other| other.get(merge_key) != Some(key));
                continue;
            }
            let found = match &twins {
                Some(twins) => twins.find(&out, item, order),
                None => out
                    .iter()
                    .position(|other| other.get(merge_key) == Some(key)),
            };
            let old = into_members(found.map(|at| out[at].take()));
            let applied = applied.map(|applied| applied.item(merge_key, key));
            let merged = Value::Object(self.structs(kind, old, members, applied)?);
            match found {
                Some(at) => out[at] = merged,
                None => out.push(merged),
            }
        }
        if let (Some(twins), Some(base)) = (&twins, &base) {
            let at = self.path.join(".");
            self.warnings
                .extend(twins.warnings(&at, base, patch, &out, order));
            self.warnings.truncate(WARNINGS_MAX);
        }
        reorder(&mut out, order.unwrap_or(patch), &before, Some(merge_key));
        Ok(out)
    }
}

/// The bytes of text that take as long to copy as a value.
fn size(value: &Value) -> usize {
    32 + match value {
        Value::Array(items) => items.iter().map(size).sum::<usize>(),
        Value::Object(members) => members.iter().map(|(key, it)| key.len() + size(it)).sum(),
        Value::String(text) => text.len(),
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    }
}

fn order_list(order: &Value) -> Result<&[Value], String> {
    let list = order.as_array().ok_or("$setElementOrder: not a list")?;
    Ok(list)
}

fn into_members(value: Option<Value>) -> Map<String, Value> {
    match value {
        Some(Value::Object(members)) => members,
        _ => Map::new(),
    }
}

/// What a patch adds as new must not carry directives along.
fn without_directives(value: &Value) -> Result<Value, String> {
    match value {
        Value::Object(members) => Merge::default()
            .structs(None, Map::new(), members, None)
            .map(Value::Object),
        other => Ok(other.clone()),
    }
}

#[cfg(test)]
mod tests;
