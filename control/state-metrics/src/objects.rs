//! The shapes of metrics that all kinds share.

use std::{ops::Range, sync::Arc, thread};

use fairlead_metrics::{Family, Label, Number, Page, Type};
use fairlead_objects::{Object, Table};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// Only so many items of a list get series, because an object may have thousands of owners or conditions.
pub(crate) const ITEMS_MAX: usize = 64;
/// About 0.1 ms of work.
const OBJECTS_PER_TURN: usize = 128;

type Text = &'static str;

/// Writes the metrics of one kind.
pub(crate) struct Objects<'a, K> {
    page: &'a mut Page,
    label: Text,
    has_uid: bool,
    /// Every metric reads them, so they lie together. In the objects, each would miss the processor's caches.
    names: String,
    /// The indexes of an object's namespace, name and uid in `names`, the object, and its number among all.
    rows: Vec<([Range<usize>; 3], &'a K, usize)>,
}

/// Takes one object's samples of one metric.
pub(crate) struct Series<'a, 'page> {
    family: &'a mut Family<'page>,
    labels: &'a [Label<'a>],
}

impl<'a, K: Object> Objects<'a, K> {
    /// `label` holds an object's name.
    pub(crate) fn new(page: &'a mut Page, table: &'a Table<K>, label: Text) -> Self {
        Self::of(page, &Vec::from_iter(table.iter()), label)
    }

    /// [`new`](Self::new) for some objects of a table.
    pub(crate) fn of(page: &'a mut Page, objects: &[&'a Arc<K>], label: Text) -> Self {
        let mut names = String::new();
        let rows = walk(objects).enumerate().map(|(number, &object)| {
            let object: &K = object;
            let metadata = object.metadata();
            let texts = [
                text(&metadata.namespace),
                text(&metadata.name),
                object.uid(),
            ];
            let ranges = texts.map(|text| {
                names.push_str(text);
                names.len() - text.len()..names.len()
            });
            (ranges, object, number)
        });
        let rows = rows.collect();
        Self {
            page,
            label,
            has_uid: false,
            names,
            rows,
        }
    }

    /// Adds the label `uid` to all series.
    pub(crate) fn with_uid(mut self) -> Self {
        self.has_uid = true;
        self
    }

    /// Leaves the other objects out of all further metrics.
    pub(crate) fn retain(&mut self, is_kept: fn(&K) -> bool) -> &mut Self {
        let kept = walk(&self.rows).filter(|row| is_kept(row.1));
        self.rows = kept.cloned().collect();
        self
    }

    /// A metric with any number of series for each object.
    pub(crate) fn family(
        &mut self,
        name: Text,
        kind: Type,
        help: Text,
        mut add: impl FnMut(&'a K, &mut Series<'_, '_>),
    ) -> &mut Self {
        let mut family = self.page.family(name, kind, help);
        for &(ref ranges, object, number) in walk(&self.rows) {
            let [namespace, name, uid] = ranges.clone().map(|range| &self.names[range]);
            let labels = [("namespace", namespace), (self.label, name), ("uid", uid)];
            let labels = &labels[usize::from(namespace.is_empty())..2 + usize::from(self.has_uid)];
            family.begin_object(number);
            let family = &mut family;
            add(object, &mut Series { family, labels });
        }
        self
    }

    /// As [`family`](Self::family), for a gauge.
    pub(crate) fn gauge(
        &mut self,
        name: Text,
        help: Text,
        add: impl FnMut(&'a K, &mut Series<'_, '_>),
    ) -> &mut Self {
        self.family(name, Type::Gauge, help, add)
    }

    /// One series for each object. A missing field counts as 0 or false, as in Kubernetes' own types.
    pub(crate) fn number<N: Number + Default>(
        &mut self,
        name: Text,
        help: Text,
        read: fn(&K) -> Option<N>,
    ) -> &mut Self {
        self.gauge(name, help, |object, series| {
            series.add(&[], read(object).unwrap_or_default());
        })
    }

    /// Unix time, for the objects that have it.
    pub(crate) fn time(
        &mut self,
        name: Text,
        help: Text,
        read: fn(&K) -> Option<&Time>,
    ) -> &mut Self {
        self.gauge(name, help, |object, series| {
            if let Some(time) = read(object) {
                series.add(&[], time.0.as_second());
            }
        })
    }

    pub(crate) fn created(&mut self, name: Text) -> &mut Self {
        self.time(name, "When it was created.", |object| {
            object.metadata().creation_timestamp.as_ref()
        })
    }

    pub(crate) fn generation(&mut self, name: Text) -> &mut Self {
        self.number(name, "The generation of its spec.", |object| {
            object.metadata().generation
        })
    }

    /// A series for each of `phases`, of which the object's own is 1.
    pub(crate) fn phases(
        &mut self,
        name: Text,
        phases: &[Text],
        read: fn(&K) -> Option<&str>,
    ) -> &mut Self {
        self.gauge(name, "1 for its phase.", |object, series| {
            if let Some(own) = read(object) {
                for &phase in phases {
                    series.add(&[("phase", phase)], phase == own);
                }
            }
        })
    }

    /// A series for each owner. An object without owners has one with empty labels, which rules select.
    pub(crate) fn owners(&mut self, name: Text) -> &mut Self {
        self.gauge(name, "Its owners.", |object, series| {
            let mut add = |kind: &str, name: &str, is_controller: &str| {
                series.info(&[
                    ("owner_kind", kind),
                    ("owner_name", name),
                    ("owner_is_controller", is_controller),
                ]);
            };
            let owners = list(&object.metadata().owner_references);
            if owners.is_empty() {
                add("", "", "");
            }
            for owner in distinct(owners.iter(), |it| (&it.kind, &it.name)) {
                add(&owner.kind, &owner.name, boolean(owner.controller));
            }
        })
    }
}

impl Series<'_, '_> {
    pub(crate) fn add(&mut self, more: &[Label<'_>], value: impl Number) {
        self.family.sample_with(self.labels, more, value);
    }

    /// A series with the value 1, which only carries labels.
    pub(crate) fn info(&mut self, more: &[Label<'_>]) {
        self.add(more, true);
    }

    /// A series for each of a condition's three statuses.
    pub(crate) fn condition(&mut self, name: &str, status: &str) {
        for (word, holds) in statuses(status) {
            self.add(&[("condition", name), ("status", word)], holds);
        }
    }
}

/// All items. The walk often gives its CPU to other threads: Linux lets even a thread of low priority finish its time
/// slice, and a write waits for several wake-ups.
fn walk<T>(items: &[T]) -> impl Iterator<Item = &T> {
    items.chunks(OBJECTS_PER_TURN).flat_map(|turn| {
        if turn.len() == OBJECTS_PER_TURN {
            thread::yield_now();
        }
        turn
    })
}

/// The label values of a condition's three statuses, and whether each is `status`.
pub(crate) fn statuses(status: &str) -> [(Text, bool); 3] {
    ["true", "false", "unknown"].map(|word| (word, word.eq_ignore_ascii_case(status)))
}

/// The first [`ITEMS_MAX`] items, without those that repeat a key: a page must not repeat a series.
pub(crate) fn distinct<T: Copy, Key: PartialEq>(
    items: impl Iterator<Item = T> + Clone,
    key: impl Fn(T) -> Key,
) -> impl Iterator<Item = T> {
    let all = items.clone();
    let numbered = items.take(ITEMS_MAX).enumerate();
    numbered.filter_map(move |(index, item)| {
        let mut earlier = all.clone().take(index);
        (!earlier.any(|other| key(other) == key(item))).then_some(item)
    })
}

pub(crate) fn text(field: &Option<String>) -> &str {
    field.as_deref().unwrap_or_default()
}

pub(crate) fn list<T>(field: &Option<Vec<T>>) -> &[T] {
    field.as_deref().unwrap_or_default()
}

pub(crate) fn boolean(field: Option<bool>) -> Text {
    if field == Some(true) { "true" } else { "false" }
}
