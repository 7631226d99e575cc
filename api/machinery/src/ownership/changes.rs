//! Compares two versions of an object, field by field.

use std::{collections::BTreeMap, sync::LazyLock};

use serde_json::{Map, Value};

use super::field_set::{FieldSet, field_step};
use super::layout::{Items, Layout, Role};
use crate::resource::Resource;

/// The fields that never have an owner.
pub(super) static UNOWNED: LazyLock<FieldSet> = LazyLock::new(|| {
    let metadata = FieldSet::of_fields(&[
        "creationTimestamp",
        "deletionGracePeriodSeconds",
        "deletionTimestamp",
        "generation",
        "managedFields",
        "name",
        "namespace",
        "resourceVersion",
        "selfLink",
        "uid",
    ]);
    let mut fields = FieldSet::of_fields(&["apiVersion", "kind"]);
    fields.extend(metadata.below("metadata"));
    fields
});

static EMPTY: LazyLock<Value> = LazyLock::new(|| Value::Object(Map::new()));

/// The difference between two versions of a value.
#[derive(Default)]
pub(super) struct Changes {
    /// The paths that are new or have a new value.
    pub(super) written: FieldSet,
    /// The roots of the parts that are gone.
    pub(super) removed: FieldSet,
}

impl Changes {
    /// `old` is `None` for a new object.
    pub(super) fn between(resource: &Resource, old: Option<&Value>, new: &Value) -> Self {
        let mut changes = Self::of(Layout::of(resource), old.or(Some(&EMPTY)), Some(new));
        changes.written.cut(&UNOWNED);
        changes
    }

    /// Removes all changed paths from `fields`.
    pub(super) fn cut_from(&self, fields: &mut FieldSet) {
        fields.cut(&self.written);
        fields.cut(&self.removed);
    }

    /// Compares two values that are known to differ, unless both are objects.
    fn of(layout: Layout<'_>, old: Option<&Value>, new: Option<&Value>) -> Self {
        let mut changes = Self::default();
        let is_edited_in_place = match new {
            Some(Value::Object(new)) if layout.has_members() => {
                let old = old.and_then(Value::as_object);
                changes.compare_members(layout, old, new);
                old.is_some()
            }
            Some(Value::Array(new)) => layout.items().is_some_and(|items| {
                let old = old.and_then(Value::as_array);
                changes.compare_items(&items, old.map_or(&[], Vec::as_slice), new);
                old.is_some()
            }),
            _ => false,
        };
        if !is_edited_in_place {
            changes.removed.is_member = old.is_some();
            changes.written.is_member = new.is_some();
        }
        changes
    }

    fn compare_members(
        &mut self,
        layout: Layout<'_>,
        old: Option<&Map<String, Value>>,
        new: &Map<String, Value>,
    ) {
        let mut compare = |name: &str, before: Option<&Value>, after: Option<&Value>| {
            // Most members are scalars, and those need no lookup in the schema.
            let (layout, role) = match after.or(before) {
                Some(Value::Object(_) | Value::Array(_)) => layout.member(name),
                _ => (Layout::Atomic, Role::Field),
            };
            let implied = (role == Role::Embedded && old.is_some()).then(|| &*EMPTY);
            self.insert(
                field_step(name),
                Self::of(layout, before.or(implied), after.or(implied)),
            );
        };
        let mut kept = 0;
        for (name, after) in new {
            let before = old.and_then(|old| old.get(name));
            kept += usize::from(before.is_some());
            if before != Some(after) {
                compare(name, before, Some(after));
            }
        }
        for (name, before) in old.filter(|old| old.len() > kept).into_iter().flatten() {
            if !new.contains_key(name) {
                compare(name, Some(before), None);
            }
        }
    }

    fn compare_items(&mut self, items: &Items<'_>, old: &[Value], new: &[Value]) {
        let mut by_step: BTreeMap<String, [Vec<&Value>; 2]> = BTreeMap::new();
        for (side, list) in [old, new].into_iter().enumerate() {
            for item in list {
                by_step.entry(items.step(item)).or_default()[side].push(item);
            }
        }
        for (step, [old, new]) in by_step {
            if old != new {
                // An update may repeat a key, as in `env`. Such items are owned together.
                let is_repeated = old.len() > 1 || new.len() > 1;
                let layout = if is_repeated {
                    Layout::Atomic
                } else {
                    items.layout
                };
                self.insert(
                    step,
                    Self::of(layout, old.first().copied(), new.first().copied()),
                );
            }
        }
    }

    fn insert(&mut self, step: String, child: Self) {
        if !child.removed.is_empty() {
            self.removed.insert(step.clone(), child.removed);
        }
        self.written.insert(step, child.written);
    }
}
