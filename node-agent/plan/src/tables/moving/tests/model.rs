//! A model of the programs, run through random histories of backends and connections.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_dataplane_common::recent::Mark;
use fairlead_types::BackendId;

use super::*;
use crate::tables::maglev::{self, Candidate};

struct Backend {
    slot: u32,
    weight: u32,
    draining: bool,
}

#[derive(Clone, Copy, Debug)]
struct Connection {
    hash: u32,
    backend: u32,
    last_packet: Seconds,
    /// The index in `past` of the table that the connection began with.
    began: usize,
}

/// One version of the table, and the time when it took effect.
struct Past {
    since: Seconds,
    /// The backend id of each slot.
    owners: Vec<Option<u32>>,
}

impl Past {
    fn owner(&self, hash: u32) -> Option<u32> {
        let length = self.owners.len() as u32;
        *self.owners.get(hash::reduce(hash, length) as usize)?
    }
}

/// A service with its connections and flow entries.
struct Model {
    table: Moving,
    /// All versions of the table, oldest first.
    past: Vec<Past>,
    backends: BTreeMap<u32, Backend>,
    connections: Vec<Connection>,
    /// Flow entries: hash → backend id and slot. In this model, no two connections share a hash.
    entries: BTreeMap<u32, (u32, u32)>,
    /// The filter of recent flows if the service is for datagrams; otherwise empty.
    filter: Vec<u64>,
    /// New flows of datagrams that the filter took for recent ones.
    false_positives: usize,
    now: Seconds,
    random: u64,
}

impl Model {
    fn new(seed: u64) -> Self {
        Self {
            table: Moving::default(),
            past: Vec::new(),
            backends: BTreeMap::new(),
            connections: Vec::new(),
            entries: BTreeMap::new(),
            filter: Vec::new(),
            false_positives: 0,
            now: 0,
            random: seed,
        }
    }

    fn next(&mut self, below: u32) -> u32 {
        // SplitMix64: a fixed sequence for a seed, so that a failure replays.
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) >> 16) as u32 % below
    }

    fn backend_in(&self, slot: u32) -> Option<u32> {
        let mut backends = self.backends.iter();
        backends
            .find(|(_, one)| one.slot == slot)
            .map(|(id, _)| *id)
    }

    /// Changes the backends as a control plane would, and rebuilds the table.
    fn change(&mut self) {
        // A change cannot reuse the backend slots that it frees.
        let held: BTreeMap<u32, u32> = self
            .backends
            .iter()
            .map(|(id, backend)| (*id, backend.slot))
            .collect();
        let is_held = |slot: &u32| held.values().any(|held| held == slot);
        for _ in 0..=self.next(3) {
            let id = 1 + self.next(14);
            match self.next(4) {
                0 => drop(self.backends.remove(&id)),
                1 => {
                    if let Some(backend) = self.backends.get_mut(&id) {
                        backend.draining = !backend.draining;
                    }
                }
                _ => {
                    let weight = 1 + self.next(2);
                    let is_free = |slot: &u32| !is_held(slot) && self.backend_in(*slot).is_none();
                    // Take the lowest free slot, as the agent does, so that slots get reused.
                    let lowest = || (1..).find(is_free).expect("there are enough slots");
                    let slot = held.get(&id).copied().unwrap_or_else(lowest);
                    let added = self.backends.entry(id).or_insert(Backend {
                        slot,
                        weight,
                        draining: false,
                    });
                    added.weight = weight;
                    added.draining = false;
                }
            }
        }
        let candidates: Vec<Candidate> = self
            .backends
            .iter()
            .filter(|(_, backend)| !backend.draining)
            .map(|(id, backend)| Candidate {
                id: BackendId(*id),
                weight: backend.weight,
            })
            .collect();
        let owners = maglev::populate(maglev::size(&candidates), &candidates);
        let mut table: Vec<u32> = owners.iter().map(|id| self.backends[&id.0].slot).collect();
        if table.is_empty() {
            table.resize(self.table.elements().len(), LUT_EMPTY);
        }
        let lives: BTreeSet<u32> = self.backends.values().map(|backend| backend.slot).collect();
        self.table = self
            .table
            .replace(&table, |slot| lives.contains(&slot), self.now);
        let owners = self.table.slots().map(|slot| self.backend_in(slot));
        let owners = owners.collect();
        self.past.push(Past {
            since: self.now,
            owners,
        });
        let backends = &self.backends;
        self.connections
            .retain(|one| backends.contains_key(&one.backend));
    }

    /// A connection's candidates, in the order in which a node without its flow entry tries them.
    fn candidates(&self, hash: u32) -> Vec<u32> {
        let at = |table: &[u32]| {
            let length = table.len() as u32;
            table.get(hash::reduce(hash, length) as usize).copied()
        };
        let element = at(self.table.elements()).unwrap_or(LUT_EMPTY);
        let base = at(self.table.base()).filter(|_| state_of(element) != LUT_STABLE);
        let mut slots = vec![Some(slot_of(element)), base];
        if state_of(element) == LUT_MOVING {
            slots.reverse();
        }
        let formers: Vec<&[u32]> = self.table.formers().chunks(2).collect();
        let slot = hash::reduce(hash, formers.len() as u32) as usize;
        let formers = formers.get(slot).copied().unwrap_or_default();
        slots.extend(formers.iter().copied().map(Some));
        let mut candidates = Vec::new();
        for slot in slots.into_iter().flatten() {
            let backend = self.backend_in(slot);
            candidates.extend(backend.filter(|backend| !candidates.contains(backend)));
        }
        candidates
    }

    /// Whether a node without flow entries is guaranteed to find the connection. Its backend must
    /// still own the slot, or be one of the two newest former owners and have lost it less than a
    /// window ago. A resize voids the guarantee, because it merges several slots' former owners.
    fn is_findable(&self, one: &Connection) -> bool {
        let past = &self.past[one.began..];
        let length = past[0].owners.len();
        if past.iter().any(|table| table.owners.len() != length) {
            return false;
        }
        let owned = |table: &Past| table.owner(one.hash) == Some(one.backend);
        let last = past.iter().rposition(owned).expect("it had one at first");
        let since = past[last + 1..].iter();
        let mut others: BTreeSet<u32> = since.filter_map(|table| table.owner(one.hash)).collect();
        if let Some(current) = past[past.len() - 1].owner(one.hash) {
            others.remove(&current);
        }
        match past.get(last + 1) {
            Some(lost) => self.now - lost.since < WINDOW && others.len() < 2,
            None => true,
        }
    }

    /// Simulates a takeover by a node without flow entries. Returns the number of connections found
    /// beyond the first two candidates, which only former owners can supply.
    fn take_over(&self, at: &str) -> usize {
        let mut in_between = 0;
        for one in &self.connections {
            let candidates = self.candidates(one.hash);
            assert!(candidates.len() <= 4, "{at}: {candidates:?}");
            let position = candidates.iter().position(|id| *id == one.backend);
            assert!(
                position.is_some() || !self.is_findable(one),
                "{at}: {one:?} is not among {candidates:?}"
            );
            in_between += usize::from(position.is_some_and(|position| position > 1));
        }
        in_between
    }

    /// Models the programs' handling of a packet. Returns the backend's id, if there is one.
    fn packet(&mut self, hash: u32, is_first: bool) -> Option<u32> {
        if self.filter.is_empty() {
            return self.pick(hash, is_first);
        }
        let (key, capacity) = (hash::mix(hash.into()), self.filter.len() as u32 * 4);
        let period = 1 + self.now / WINDOW;
        let [mark, before] = [period, period - 1].map(|period| Mark::of(key, period, capacity));
        let has = |mark: Mark| mark.is_in(self.filter[mark.index as usize]);
        let is_new = !has(mark) && !has(before);
        self.false_positives += usize::from(is_first && !is_new);
        let backend = self.pick(hash, is_new)?;
        if !self.entries.contains_key(&hash) {
            let word = &mut self.filter[mark.index as usize];
            *word = mark.added_to(*word);
        }
        Some(backend)
    }

    /// The pick for a packet that seems to be its connection's first, or not.
    fn pick(&mut self, hash: u32, is_first: bool) -> Option<u32> {
        let length = self.table.elements().len() as u32;
        if length == 0 {
            return None;
        }
        let element = self.table.elements()[hash::reduce(hash, length) as usize];
        let current = slot_of(element);
        let state = state_of(element);
        if state == LUT_STABLE {
            return self.backend_in(current);
        }
        if let Some(&(backend, slot)) = self.entries.get(&hash) {
            if self.backend_in(slot) == Some(backend) {
                return Some(backend);
            }
            self.entries.remove(&hash);
        }
        if state != LUT_MOVING {
            return self.backend_in(current);
        }
        let base = self.table.base();
        let base = base[hash::reduce(hash, base.len() as u32) as usize];
        let owner = self.backend_in(base).filter(|_| !is_first);
        let slot = if owner.is_some() { base } else { current };
        let backend = self.backend_in(slot)?;
        self.entries.insert(hash, (backend, slot));
        Some(backend)
    }

    fn begin_connections(&mut self) {
        for _ in 0..self.next(40) {
            let hash = self.next(u32::MAX);
            let is_used = self.connections.iter().any(|one| one.hash == hash);
            if let Some(backend) = self.packet(hash, true).filter(|_| !is_used) {
                self.connections.push(Connection {
                    hash,
                    backend,
                    last_packet: self.now,
                    began: self.past.len() - 1,
                });
            }
        }
    }

    /// Sends a packet on random connections, and on all that have been idle for half a window.
    fn use_connections(&mut self, at: &str) {
        for index in 0..self.connections.len() {
            let one = self.connections[index];
            if self.now - one.last_packet < WINDOW / 2 && self.next(3) > 0 {
                continue;
            }
            let went_to = self.packet(one.hash, false);
            assert_eq!(
                went_to,
                Some(one.backend),
                "{at}: {one:?} at {} went elsewhere",
                self.now
            );
            self.connections[index].last_packet = self.now;
        }
    }

    /// Ends random connections and sweeps their flow entries.
    fn end_connections(&mut self) {
        for index in (0..self.connections.len()).rev() {
            if self.next(20) == 0 {
                self.connections.swap_remove(index);
            }
        }
        let live: BTreeSet<u32> = self.connections.iter().map(|one| one.hash).collect();
        self.entries.retain(|hash, _| live.contains(hash));
    }

    /// Takes a random step, and checks that every connection still reaches its backend.
    fn step(&mut self, at: &str) {
        match self.next(5) {
            0 => self.change(),
            1 => self.begin_connections(),
            2 => self.end_connections(),
            _ => self.pass_time(),
        }
        self.use_connections(at);
    }

    fn pass_time(&mut self) {
        self.now += self.next(WINDOW / 3);
        let table = std::mem::take(&mut self.table).pass_time(self.now, WINDOW);
        let length = table.elements().len() as u32;
        let tracked: BTreeSet<u32> = self
            .entries
            .keys()
            .map(|hash| hash::reduce(*hash, length.max(1)))
            .collect();
        self.table = table.settle(|slot| tracked.contains(&slot));
    }
}

/// The seeds from 1 up to `end`, or the one that the variable `SEED` names.
fn seeds(end: u64) -> std::ops::Range<u64> {
    let only = std::env::var("SEED")
        .ok()
        .and_then(|seed| seed.parse().ok());
    only.map_or(1..end, |seed| seed..seed + 1)
}

/// A false answer of the filter only decides where a flow begins. It never moves one.
#[test]
fn datagram_flow_keeps_its_backend_through_any_history() {
    let mut false_positives = 0;
    for seed in seeds(30) {
        let mut model = Model::new(seed);
        // Odd seeds get a crowded filter. The roomy one would not hide a forgotten flow.
        model.filter = vec![0; if seed % 2 == 1 { 16 } else { 1 << 14 }];
        for step in 0..150 {
            model.step(&format!(
                "seed {seed}, step {step} (SEED={seed} replays it)"
            ));
        }
        false_positives += model.false_positives;
    }
    assert!(false_positives > 500, "{false_positives}");
}

#[test]
fn connection_keeps_its_backend_through_any_history() {
    let mut states = [0_usize; 3];
    let mut in_between = 0;
    let end = testbed::by_suite(15, 80);
    for seed in seeds(end as u64) {
        let mut model = Model::new(seed);
        for step in 0..150 {
            let at = format!("seed {seed}, step {step} (SEED={seed} replays it)");
            model.step(&at);
            if step % 10 == 9 {
                in_between += model.take_over(&at);
            }
            for (count, state) in states
                .iter_mut()
                .zip([LUT_STABLE, LUT_MOVING, LUT_SETTLING])
            {
                *count += model.table.count(state);
            }
        }
    }
    assert!(states.iter().all(|count| *count > 250 * end), "{states:?}");
    assert!(in_between > 25 * end, "{in_between}");
}

#[test]
fn table_that_nothing_happens_to_comes_to_rest() {
    let mut model = Model::new(7);
    for _ in 0..20 {
        model.change();
        model.begin_connections();
        model.pass_time();
    }
    assert!(!model.table.is_stable());
    model.connections.clear();
    model.entries.clear();
    for _ in 0..20 {
        model.pass_time();
    }
    assert!(model.table.is_stable() && model.table.base().is_empty());
}
