//! Lays out the [image](fairlead_dataplane_common::guard) of all guards.

use std::collections::BTreeMap;
use std::sync::Arc;

use fairlead_dataplane_common::guard::{self, Costs, IMAGES, Lists, NODE_SLOT, Root, rate};
use fairlead_types::balancing::SynCookies;
use fairlead_types::floods::{Guard, LISTS_MAX};

use super::sources::Sources;

const _: () = assert!(LISTS_MAX < Lists::COUNT_MAX as usize);

/// The content of `guards`. The default is the map without any guard.
#[derive(Clone, Debug, Default)]
pub struct Image {
    at: u32,
    slots: u32,
    /// The words, in pieces. Tables are shared with the desired state.
    parts: Vec<Arc<Vec<u64>>>,
}

impl PartialEq for Image {
    /// Compares the content, not the offset.
    fn eq(&self, other: &Self) -> bool {
        self.slots == other.slots && (self.parts == other.parts || self.words().eq(other.words()))
    }
}

impl Image {
    /// The image of the `guards` by slot, to be written into an empty map. A list that `lists` lacks is empty. The
    /// node's guard exempts the addresses of the `cluster` too.
    pub fn new(
        guards: &BTreeMap<u32, &Guard>,
        lists: &BTreeMap<&str, &Sources>,
        cluster: &Sources,
    ) -> Self {
        let Some(slots) = guards.keys().next_back().map(|slot| slot + 1) else {
            return Self::default();
        };
        let mut head = vec![0; guard::offset_of(slots) as usize];
        let is_of_node = |slot: u32| usize::from(slot == NODE_SLOT);
        let named = guards
            .iter()
            .map(|(slot, guard)| guard.lists().count() + is_of_node(*slot));
        let mut end = head.len() + named.sum::<usize>();
        let mut tables = Vec::new();
        let mut place = |sources: &Sources| {
            sources.0.iter().fold(0, |word: u64, table| {
                let offset = if table.is_empty() { 0 } else { end };
                end += table.len();
                tables.push(Arc::clone(table));
                word << 32 | offset as u64
            })
        };
        let of_cluster = place(cluster);
        let placed: BTreeMap<&str, u64> = lists
            .iter()
            .map(|(name, sources)| (*name, place(sources)))
            .collect();
        for (&slot, guard) in guards {
            let exempt = guard.exempt_lists.len() + is_of_node(slot);
            let counts = [guard.block_lists.len(), guard.allow_lists.len(), exempt];
            let record = guard::offset_of(slot) as usize;
            head[record] = Costs::new(guard.connections_per_second, guard.packets_per_second).0;
            head[record + 1] = Lists::new(head.len() as u32, counts.map(|count| count as u8)).0;
            if guard.syn_cookies == Some(SynCookies::Auto) {
                head[record + 2] = rate::cost(guard.syn_cookie_threshold).into();
            }
            head.extend(
                guard
                    .lists()
                    .map(|name| placed.get(name.as_str()).copied().unwrap_or(0)),
            );
            head.extend((slot == NODE_SLOT).then_some(of_cluster));
        }
        head[0] = end as u64;
        tables.insert(0, Arc::new(head));
        Self {
            at: IMAGES,
            slots,
            parts: tables,
        }
    }

    /// The image that was read from the map.
    pub fn found(root: Root, words: Vec<u64>) -> Self {
        Self {
            at: root.at(),
            slots: root.slots(),
            parts: vec![Arc::new(words)],
        }
    }

    /// Moves a new image so that it does not overlap the one `in_force`.
    pub(crate) fn beside(mut self, in_force: &Self) -> Self {
        if !self.is_empty() && !in_force.is_empty() && self.end() > in_force.at {
            self.at = in_force.end();
        }
        self
    }

    /// The word that puts it in force.
    pub fn root(&self) -> Root {
        Root::new(self.at, self.slots)
    }

    /// Its words, in order.
    pub fn words(&self) -> impl Iterator<Item = u64> {
        self.parts.iter().flat_map(|part| part.iter().copied())
    }

    /// The number of its words.
    pub fn len(&self) -> u32 {
        self.parts.iter().map(|part| part.len() as u32).sum()
    }

    /// Whether it holds no guard.
    pub fn is_empty(&self) -> bool {
        self.slots == 0
    }

    /// The index after its last word.
    pub fn end(&self) -> u32 {
        self.at + self.len()
    }
}
