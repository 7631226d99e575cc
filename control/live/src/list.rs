//! A filtered and sorted list, and the window of it that a page has.

#[cfg(test)]
pub(crate) mod tests;

use std::{
    borrow::Borrow,
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
};

use fairlead_api::{
    decoded,
    resource::{Column, Resource},
    status::Status,
};
use fairlead_store::{Entry, Key};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::{
    facts,
    item::{Item, Rank},
    metadata::Owner,
    needs::Known,
    order::Order,
    pods::{Pods, is_node},
    protocol::{Heading, Source, State, Update, View},
    usage::Usages,
};

/// Fewer objects are not worth another thread.
const OBJECTS_PER_THREAD_MIN: usize = 1_000;

/// A window's rows together, by [`decoded::bytes`].
const WINDOW_BYTES_MAX: usize = 64 << 20;

/// One subscription's objects. A change costs one object's work, and only the window's rows are rendered.
pub struct List {
    source: Source,
    resources: Vec<Resource>,
    columns: Vec<Column>,
    view: View,
    order: Order,
    /// Boxed, because the table has up to twice as many slots as items, and moves them whenever it grows.
    items: HashMap<Key, Box<Item>>,
    matches: Matches,
    /// Set once the list is [given pods](Self::expect_pods).
    pods: Option<Pods>,
    known: Known,
    last_id: u64,
    /// `None` until the first update.
    sent: Option<Sent>,
    /// The sent rows that are still current.
    current: HashSet<u64>,
}

/// The items that have the view's words.
#[derive(Default)]
struct Matches {
    words: Vec<String>,
    states: Vec<State>,
    counts: BTreeMap<State, usize>,
    /// Those of them that have one of the view's states.
    sorted: BTreeSet<(Rank, Key)>,
    /// The memory of all items, whether they match or not.
    bytes: usize,
}

/// The page's copy of the window.
#[derive(Default)]
struct Sent {
    total: usize,
    counts: BTreeMap<State, usize>,
    offset: usize,
    order: Vec<u64>,
    rows: HashMap<u64, Value>,
    bytes: usize,
}

impl List {
    /// An empty list. `resources` are the source's kinds, as far as they exist.
    ///
    /// # Errors
    /// 400 if the view is invalid.
    pub fn new(source: Source, resources: Vec<Resource>, view: View) -> Result<Self, Status> {
        let columns = match (source.kinds.len(), resources.first()) {
            (1, Some(resource)) => {
                let is_own = |column: &&Column| column.format != "name" && column.name != "Age";
                resource.columns.iter().filter(is_own).cloned().collect()
            }
            _ => Vec::new(),
        };
        view.check(&source)?;
        Ok(Self {
            order: Order::parse(&view.sort, &columns, source.with_usage)?,
            matches: Matches::of(&view),
            source,
            resources,
            columns,
            view,
            items: HashMap::new(),
            pods: None,
            known: Known::default(),
            last_id: 0,
            sent: None,
            current: HashSet::new(),
        })
    }

    /// The columns of the rows' cells.
    pub fn headings(&self) -> Vec<Heading> {
        let headings = self.columns.iter().map(|column| Heading {
            name: column.name.to_string(),
            kind: column.kind,
            wide: column.priority > 0,
            description: column.description.to_string(),
        });
        headings.collect()
    }

    /// The number of objects that [`show`](Self::show) reads for this view.
    pub fn cost_of(&self, view: &View) -> usize {
        if self.keeps_matches(view) {
            0
        } else {
            self.items.len()
        }
    }

    /// The stored bytes of the objects that the next update renders.
    pub fn stale_bytes(&self) -> usize {
        let window = self.window().into_iter();
        let stale = window.filter(|item| !self.current.contains(&item.id));
        stale.map(|item| item.entry.value.len()).sum()
    }

    /// An estimate of the list's memory, with that of its last update.
    ///
    /// # Errors
    /// 400 if that update is incomplete, because its rows were too large.
    pub fn held_bytes(&self) -> Result<usize, Status> {
        let window = self.sent.as_ref().map_or(0, |sent| sent.bytes);
        if window > WINDOW_BYTES_MAX {
            return Err(Status::bad_request(format!(
                "a window's rows may take {} MiB: lower view.limit",
                WINDOW_BYTES_MAX >> 20
            )));
        }
        Ok(self.matches.bytes + self.known.bytes() + 2 * window)
    }

    /// Replaces the view.
    ///
    /// # Errors
    /// 400 if the view is invalid. The list is then unchanged.
    pub fn show(&mut self, view: View, now: Timestamp) -> Result<(), Status> {
        view.check(&self.source)?;
        self.order = Order::parse(&view.sort, &self.columns, self.source.with_usage)?;
        if !self.keeps_matches(&view) {
            self.matches = Matches::of(&view);
            for item in self.items.values_mut() {
                if view.sort != self.view.sort {
                    item.rank = self.order.rank(item, now);
                }
                self.matches.add(item);
            }
        }
        self.view = view;
        Ok(())
    }

    /// Adds or replaces an object that the source's selectors select.
    pub fn put(&mut self, resource: &Resource, entry: Entry, now: Timestamp) {
        let old = self.take(&entry.key);
        let (mut item, metadata) = Item::read(resource, entry, now);
        if !self.admits(metadata.controller()) {
            return;
        }
        self.last_id += u64::from(old.is_none());
        item.usage = old.as_ref().and_then(|old| old.usage);
        item.id = old.map_or(self.last_id, |old| old.id);
        self.place(Box::new(item), now);
    }

    /// [`put`](Self::put) for the objects of a first listing. A page waits for that, so several threads read a long one.
    pub fn put_all<E: Borrow<Entry> + Sync>(
        &mut self,
        resource: &Resource,
        entries: &[E],
        now: Timestamp,
    ) {
        let read = |entries: &[E]| {
            let (mut items, mut matches) = (Vec::new(), Matches::of(&self.view));
            for entry in entries {
                let (mut item, metadata) = Item::read(resource, Entry::clone(entry.borrow()), now);
                if self.admits(metadata.controller()) {
                    self.rank(&mut item, now);
                    matches.add(&item);
                    items.push((item.entry.key.clone(), Box::new(item)));
                }
            }
            (items, matches)
        };
        let parts = fairlead_threads::in_parts(entries, OBJECTS_PER_THREAD_MIN, read);
        self.items
            .reserve(parts.iter().map(|(items, _)| items.len()).sum());
        for (items, matches) in parts {
            for (key, mut item) in items {
                self.last_id += 1;
                item.id = self.last_id;
                if let Some(old) = self.items.insert(key, item) {
                    self.matches.remove(&old);
                }
            }
            self.matches.append(matches);
        }
    }

    /// Removes an object, if the list has it.
    pub fn remove(&mut self, key: &Key) {
        self.take(key);
    }

    /// Announces that [`change_pod`](Self::change_pod) will report the pods, even if there are none.
    pub fn expect_pods(&mut self) {
        self.pods.get_or_insert_with(|| Pods::new(&self.resources));
    }

    /// Takes a change of any pod that may belong to the list's workloads or nodes. `before` must be the state that
    /// was last given for the pod.
    pub fn change_pod(&mut self, before: Option<&Entry>, after: Option<&Entry>, now: Timestamp) {
        let Some(pods) = &mut self.pods else {
            return;
        };
        let mut keys = Vec::new();
        for (entry, is_added) in [(before, false), (after, true)] {
            if let Some(entry) = entry {
                keys.extend(pods.note(entry, is_added));
            }
        }
        for key in keys {
            if let Some(item) = self.take(&key) {
                self.place(item, now);
            }
        }
    }

    /// Announces that [`change_needed`](Self::change_needed) will report all objects of one of the
    /// [needed kinds](crate::needed_kinds). It must precede the rows.
    pub fn expect_needed(&mut self, resource: &Resource) {
        self.known.expect(resource);
    }

    /// Revokes [`expect_needed`](Self::expect_needed), because some of the kind's objects will not be reported.
    pub fn doubt_needed(&mut self, kind: &str) {
        self.known.doubt(kind);
    }

    /// Takes a change of any object that a row may need.
    pub fn change_needed(
        &mut self,
        resource: &Resource,
        before: Option<&Entry>,
        after: Option<&Entry>,
        now: Timestamp,
    ) {
        // A slice whose labels change may have left its Service.
        let left =
            before.filter(|old| after.is_none_or(|new| new.index.labels != old.index.labels));
        for (entry, exists) in [(left, false), (after, true)] {
            let Some(key) = entry.and_then(|entry| self.known.note(resource, entry, exists)) else {
                continue;
            };
            let items = self.items.values();
            let concerned = items.filter(|item| item.needs.iter().any(|need| *need.key() == key));
            let concerned = Vec::from_iter(concerned.map(|item| item.entry.key.clone()));
            for key in concerned {
                if let Some(item) = self.take(&key) {
                    self.place(item, now);
                }
            }
        }
    }

    /// The number of objects, whether they match the view or not.
    pub fn objects(&self) -> usize {
        self.items.len()
    }

    /// Replaces the usage of all objects.
    pub fn measure(&mut self, usages: &Usages, now: Timestamp) {
        let is_reordered = matches!(self.order, Order::Cpu | Order::Memory);
        if is_reordered {
            self.matches = Matches::of(&self.view);
        }
        for (key, item) in &mut self.items {
            item.usage = usages.0.get(key).copied();
            if is_reordered {
                item.rank = self.order.rank(item, now);
                self.matches.add(item);
            }
        }
        self.current.clear();
    }

    /// Has the next update render the whole window, because cells with ages change without their objects.
    pub fn age(&mut self) {
        if !self.columns.is_empty() {
            self.current.clear();
        }
    }

    /// The window's changes since the last call, if there are any. The first call returns the whole window.
    pub fn update(&mut self, now: Timestamp) -> Option<Update> {
        let is_first = self.sent.is_none();
        let mut old = self.sent.take().unwrap_or_default();
        let mut sent = Sent {
            total: self.matches.sorted.len(),
            counts: self.matches.counts.clone(),
            offset: self.view.offset,
            ..Sent::default()
        };
        let mut rows = Vec::new();
        for item in self.window() {
            let row = match old.rows.remove(&item.id) {
                Some(row) if self.current.contains(&item.id) => row,
                before => {
                    let row = self.row(item, now);
                    if before.as_ref() != Some(&row) {
                        rows.push(row.clone());
                    }
                    row
                }
            };
            sent.order.push(item.id);
            sent.bytes += decoded::bytes(&row);
            sent.rows.insert(item.id, row);
            if sent.bytes > WINDOW_BYTES_MAX {
                break;
            }
        }
        self.current = sent.order.iter().copied().collect();
        let order = (is_first || sent.order != old.order).then(|| sent.order.clone());
        let is_recounted =
            (sent.total, sent.offset, &sent.counts) != (old.total, old.offset, &old.counts);
        let update = (order.is_some() || is_recounted || !rows.is_empty()).then(|| Update {
            total: sent.total,
            counts: sent.counts.clone(),
            offset: sent.offset,
            order,
            rows,
        });
        self.sent = Some(sent);
        update
    }

    fn keeps_matches(&self, view: &View) -> bool {
        (&view.text, &view.states, &view.sort)
            == (&self.view.text, &self.view.states, &self.view.sort)
    }

    fn admits(&self, controller: Option<&Owner>) -> bool {
        let is_listed = |owner: &Owner| {
            (self.resources.iter())
                .any(|it| it.kind == owner.kind && it.api_version() == owner.api_version)
        };
        let is_hidden = self.source.top_level && controller.is_some_and(is_listed);
        let wanted = self.source.owner.as_ref();
        !is_hidden && wanted.is_none_or(|uid| controller.is_some_and(|owner| owner.uid == *uid))
    }

    fn take(&mut self, key: &Key) -> Option<Box<Item>> {
        let item = self.items.remove(key)?;
        self.matches.remove(&item);
        self.current.remove(&item.id);
        Some(item)
    }

    fn rank(&self, item: &mut Item, now: Timestamp) {
        let by_pods = self.pods.as_ref().and_then(|pods| pods.health(item));
        let by_needs = || (self.known).health(&item.own_health, &item.needs, now.as_second());
        item.joined_health = by_pods.or_else(by_needs);
        item.rank = self.order.rank(item, now);
    }

    fn place(&mut self, mut item: Box<Item>, now: Timestamp) {
        self.rank(&mut item, now);
        self.matches.add(&item);
        self.items.insert(item.entry.key.clone(), item);
    }

    fn window(&self) -> Vec<&Item> {
        let (sorted, view) = (self.matches.sorted.iter(), &self.view);
        let positions: Vec<_> = if view.descending {
            sorted.rev().skip(view.offset).take(view.limit).collect()
        } else {
            sorted.skip(view.offset).take(view.limit).collect()
        };
        positions
            .into_iter()
            .filter_map(|(_, key)| self.items.get(key).map(Box::as_ref))
            .collect()
    }

    /// `Row` of `console/src/lib/live/protocol.ts`.
    fn row(&self, item: &Item, now: Timestamp) -> Value {
        let (resource, object, health) = (&item.resource, item.object(), item.health());
        let cells = self
            .columns
            .iter()
            .map(|column| column.cell.render(&object, now));
        let mut row = facts::without_empty(json!({
            "id": item.id,
            "uid": object["metadata"]["uid"],
            "resource": format!("{}/{}", resource.api_version(), resource.plural),
            "kind": resource.kind,
            "namespace": item.namespace(),
            "name": item.name(),
            "created": item.created,
            "recent": item.recent,
            "state": health.state,
            "error": health.error,
            "waiting": health.waiting,
        }));
        row["reason"] = health.reason.as_str().into();
        row["cells"] = cells.collect();
        row["facts"] = facts::of(resource, &object);
        if let Some(pods) = self.pods.as_ref().filter(|_| is_node(resource)) {
            row["facts"]["pods"] = pods.count(&item.entry.key).into();
        }
        if let Some(usage) = item.usage {
            row["facts"]["usage"] = usage.fact();
        }
        if self.source.objects {
            row["object"] = facts::shown(resource, object);
        }
        row
    }
}

impl Matches {
    fn of(view: &View) -> Self {
        Self {
            words: view
                .text
                .split_whitespace()
                .map(str::to_lowercase)
                .collect(),
            states: view.states.clone(),
            ..Self::default()
        }
    }

    fn add(&mut self, item: &Item) {
        self.bytes += item.bytes();
        if !item.has_words(&self.words) {
            return;
        }
        let state = item.health().state;
        *self.counts.entry(state).or_default() += 1;
        if self.states.is_empty() || self.states.contains(&state) {
            self.sorted
                .insert((item.rank.clone(), item.entry.key.clone()));
        }
    }

    fn append(&mut self, mut other: Self) {
        self.bytes += other.bytes;
        for (state, count) in other.counts {
            *self.counts.entry(state).or_default() += count;
        }
        self.sorted.append(&mut other.sorted);
    }

    fn remove(&mut self, item: &Item) {
        self.bytes = self.bytes.saturating_sub(item.bytes());
        if !item.has_words(&self.words) {
            return;
        }
        self.counts
            .entry(item.health().state)
            .and_modify(|count| *count -= 1);
        self.counts.retain(|_, count| *count > 0);
        self.sorted
            .remove(&(item.rank.clone(), item.entry.key.clone()));
    }
}
