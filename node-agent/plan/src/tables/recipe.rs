//! Builds a service's tables from its scheduler and backends.

mod ramp;

use fairlead_dataplane_common::LEAST_LOAD_BACKENDS_MAX;
use fairlead_types::balancing::Scheduler;

use super::maglev::{self, Candidate};

/// The target for the largest round-robin table. Weights that need more elements are scaled down.
pub const TURNS_MAX: u32 = 4_096;

/// The input for building a service's tables. The same recipe always gives the same tables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recipe {
    /// The kind of table.
    pub form: Form,
    /// The kind of local list.
    pub local: LocalList,
    /// The backends, sorted by id.
    pub shares: Vec<Share>,
    /// Local backends that are terminating but still serving. They fill the local list if none of
    /// `shares` is local.
    pub stand_ins: Vec<Share>,
}

/// The kind of table that a scheduler reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// A Maglev table, indexed by a hash.
    Hashed,
    /// A round-robin sequence. Each backend appears in proportion to its weight.
    InTurn,
    /// A list that the scheduler scans. Each backend appears once, except during a slow start: the
    /// scan begins at a hash and the first backend wins a tie, so repetitions divide the ties.
    Each,
}

/// The kind of *local list*: this node's backends, stored after the service's table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalList {
    /// The service has no local list.
    Absent,
    /// Each backend appears once. The list serves the exceptional traffic that must stay on this
    /// node.
    Each,
    /// Each backend appears in proportion to its [`Share::percent`], for sockets that pick from it.
    Ramped,
    /// A table of the same form as the main one. All packets from outside pick from it.
    Full,
}

/// One backend of a recipe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    /// The backend's id and weight.
    pub candidate: Candidate,
    /// The percentage of that weight that counts: 100, or less during the backend's slow start.
    pub percent: u32,
    /// Its slot in `backends`, which the table stores.
    pub slot: u32,
    /// Whether it belongs in the local list: it is on this node, or close by topology hints.
    pub is_here: bool,
    /// Whether its node is silent. Other backends then take its slots, unless all are silent.
    pub is_silent: bool,
}

/// A service's tables, as lists of backend slots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tables {
    /// The table of all backends.
    pub all: Vec<u32>,
    /// The local list.
    pub local: Vec<u32>,
}

impl Form {
    /// The form that `scheduler` needs.
    pub fn of(scheduler: Scheduler) -> Self {
        match scheduler {
            Scheduler::Maglev | Scheduler::SourceHash | Scheduler::DestinationHash => Self::Hashed,
            Scheduler::RoundRobin | Scheduler::WeightedRoundRobin => Self::InTurn,
            Scheduler::LeastConnections
            | Scheduler::WeightedLeastConnections
            | Scheduler::ShortestExpectedDelay
            | Scheduler::NeverQueue => Self::Each,
        }
    }

    fn table(self, shares: &[Share]) -> Vec<u32> {
        let heard: Vec<Share> = shares
            .iter()
            .filter(|one| !one.is_silent)
            .copied()
            .collect();
        // If all backends seem silent, the fault is more likely the observer's, so keep them all.
        let heard = if heard.is_empty() { shares } else { &heard };
        match self {
            Self::Hashed => hashed(shares, heard),
            Self::InTurn => in_turn(heard, |share| {
                share.candidate.weight.saturating_mul(share.percent)
            }),
            Self::Each => least_load(heard),
        }
    }
}

impl Recipe {
    /// Builds the table and the local list.
    pub fn tables(&self) -> Tables {
        let mut here: Vec<Share> = match self.local {
            LocalList::Absent => Vec::new(),
            LocalList::Each | LocalList::Ramped | LocalList::Full => {
                let here = self.shares.iter().filter(|share| share.is_here);
                here.copied().collect()
            }
        };
        if here.is_empty() && self.local != LocalList::Absent {
            here.clone_from(&self.stand_ins);
        }
        Tables {
            all: self.form.table(&self.shares),
            local: match self.local {
                LocalList::Absent | LocalList::Each => {
                    here.iter().map(|share| share.slot).collect()
                }
                LocalList::Ramped => by_percent(&here),
                LocalList::Full => self.form.table(&here),
            },
        }
    }

    /// Builds the table that packets from outside pick from.
    pub fn packet_table(&self) -> Vec<u32> {
        match self.local {
            LocalList::Absent | LocalList::Each | LocalList::Ramped => {
                self.form.table(&self.shares)
            }
            LocalList::Full => self.tables().local,
        }
    }
}

/// Builds the Maglev table of `shares`, then gives the silent backends' slots to those in `heard`.
/// No other slot changes owner when a backend falls silent or returns.
fn hashed(shares: &[Share], heard: &[Share]) -> Vec<u32> {
    // Another size would move nearly every slot, so the steps of a slow start must not change it.
    let size = maglev::size(&Vec::from_iter(shares.iter().map(|share| share.candidate)));
    let mut owners = ramp::populate(size, shares);
    if heard.len() < shares.len() {
        let covers = ramp::populate(size, heard);
        for (owner, cover) in owners.iter_mut().zip(covers) {
            let is_heard = heard.binary_search_by_key(owner, |share| share.candidate.id);
            if is_heard.is_err() {
                *owner = cover;
            }
        }
    }
    // The first state may have ten million elements. The shares are few and sorted by id, so a
    // binary search is cheap.
    let slot_of = |id| {
        let index = shares.binary_search_by_key(id, |share| share.candidate.id);
        shares[index.expect("a table names its candidates only")].slot
    };
    owners.iter().map(slot_of).collect()
}

/// Smooth weighted round robin, as in nginx. Each turn goes to the backend with the most credit,
/// which spreads a heavy backend's turns over the round.
fn in_turn(shares: &[Share], weight_of: fn(&Share) -> u32) -> Vec<u32> {
    let weights = rounded(shares, weight_of);
    let round: i64 = weights.iter().sum();
    let mut owed = vec![0_i64; shares.len()];
    let mut table = Vec::with_capacity(round as usize);
    for _ in 0..round {
        for (owed, weight) in owed.iter_mut().zip(&weights) {
            *owed += weight;
        }
        // The first backend wins a tie.
        let most = (0..shares.len()).rev().max_by_key(|&index| owed[index]);
        let most = most.expect("a round has turns only if there are shares");
        owed[most] -= round;
        table.push(shares[most].slot);
    }
    table
}

/// Divides the weights by their greatest common divisor. If their sum still exceeds [`TURNS_MAX`],
/// they are scaled down, but none below 1.
fn rounded(shares: &[Share], weight_of: fn(&Share) -> u32) -> Vec<i64> {
    let weights = || shares.iter().map(|share| u64::from(weight_of(share)));
    let divisor = weights().fold(0, greatest_common_divisor).max(1);
    let turns = weights().sum::<u64>() / divisor;
    let most = u64::from(TURNS_MAX).max(shares.len() as u64);
    let scaled = |weight: u64| {
        if turns <= most {
            weight / divisor
        } else {
            (weight * most / (turns * divisor)).max(1)
        }
    };
    weights().map(|weight| scaled(weight) as i64).collect()
}

fn greatest_common_divisor(a: u64, b: u64) -> u64 {
    if b == 0 {
        a
    } else {
        greatest_common_divisor(b, a % b)
    }
}

/// Lists each backend once, or during a slow start in proportion to its percentage.
fn by_percent(shares: &[Share]) -> Vec<u32> {
    if shares.iter().all(|share| share.percent == 100) {
        return shares.iter().map(|share| share.slot).collect();
    }
    in_turn(shares, |share| share.percent)
}

/// Lists the backends [`by_percent`]. If there are more than [`LEAST_LOAD_BACKENDS_MAX`], a hash of the ids
/// selects that many, so every node selects the same ones.
fn least_load(shares: &[Share]) -> Vec<u32> {
    let most = LEAST_LOAD_BACKENDS_MAX as usize;
    if shares.len() <= most {
        return by_percent(shares);
    }
    let mut ranked = shares.to_vec();
    ranked.sort_unstable_by_key(|share| {
        let id = share.candidate.id;
        (maglev::mix(id.0.into()), id)
    });
    by_percent(&ranked[..most])
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use fairlead_types::BackendId;

    use super::*;

    fn shares(weights: &[u32]) -> Vec<Share> {
        (1..)
            .zip(weights)
            .map(|(id, &weight)| Share {
                candidate: Candidate {
                    id: BackendId(id),
                    weight,
                },
                percent: 100,
                slot: 100 + id,
                is_here: id % 2 == 1,
                is_silent: false,
            })
            .collect()
    }

    fn count(table: &[u32]) -> BTreeMap<u32, usize> {
        let mut count = BTreeMap::new();
        for slot in table {
            *count.entry(*slot).or_default() += 1;
        }
        count
    }

    #[test]
    fn heavy_backends_turns_are_spread_over_the_round() {
        let table = Form::InTurn.table(&shares(&[50, 10, 10]));
        assert_eq!(table, [101, 101, 102, 101, 103, 101, 101]);
    }

    #[test]
    fn equal_weights_take_one_turn_each() {
        assert_eq!(Form::InTurn.table(&shares(&[7, 7, 7])), [101, 102, 103]);
        assert!(Form::InTurn.table(&[]).is_empty());
    }

    #[test]
    fn round_that_is_too_long_is_scaled_and_leaves_nobody_out() {
        let table = Form::InTurn.table(&shares(&[1_000_003, 1, 500_000]));
        assert!(table.len() <= TURNS_MAX as usize + 3, "{}", table.len());
        let count = count(&table);
        assert_eq!(count[&102], 1);
        let ratio = count[&101] as f64 / count[&103] as f64;
        assert!((1.99..2.01).contains(&ratio), "{count:?}");
    }

    #[test]
    fn least_load_looks_at_no_more_than_it_may() {
        let few = Form::Each.table(&shares(&[1, 5, 2]));
        assert_eq!(few, [101, 102, 103]);
        let all = shares(&[1; 300]);
        let many = Form::Each.table(&all);
        assert_eq!(count(&many).len(), LEAST_LOAD_BACKENDS_MAX as usize);
        // Removing one backend leaves the rest of the selection in place.
        let fewer = count(&Form::Each.table(&all[..299]));
        let stayed = count(&many)
            .keys()
            .filter(|slot| fewer.contains_key(slot))
            .count();
        assert!(stayed >= LEAST_LOAD_BACKENDS_MAX as usize - 1, "{stayed}");
    }

    #[test]
    fn silent_backends_slots_go_to_others_and_nobody_elses_do() {
        let heard = shares(&[1, 2, 1, 4]);
        let mut silent = heard.clone();
        silent[1].is_silent = true;
        let (before, after) = (Form::Hashed.table(&heard), Form::Hashed.table(&silent));
        assert_eq!(before.len(), after.len());
        for (before, after) in before.iter().zip(&after) {
            assert!(before == after || *before == 102, "{before} to {after}");
        }
        // The other backends share the silent one's slots by weight.
        let taken = |slot| count(&after)[&slot] - count(&before)[&slot];
        assert!(!count(&after).contains_key(&102));
        let ratio = taken(104) as f64 / (taken(101) + taken(103)) as f64;
        assert!((1.6..2.4).contains(&ratio), "{ratio}");

        assert_eq!(
            Form::InTurn.table(&silent),
            Form::InTurn.table(&[heard[0], heard[2], heard[3]])
        );
        assert_eq!(Form::Each.table(&silent), [101, 103, 104]);
    }

    #[test]
    fn silence_of_everybody_changes_nothing() {
        let heard = shares(&[1, 2, 1]);
        let silent = heard.iter().map(|share| Share {
            is_silent: true,
            ..*share
        });
        let silent: Vec<Share> = silent.collect();
        for form in [Form::Hashed, Form::InTurn, Form::Each] {
            assert_eq!(form.table(&silent), form.table(&heard), "{form:?}");
        }
    }

    #[test]
    fn local_list_has_this_nodes_backends_alone() {
        let mut recipe = Recipe {
            form: Form::Hashed,
            local: LocalList::Each,
            shares: shares(&[1, 1, 3]),
            stand_ins: Vec::new(),
        };
        assert_eq!(recipe.tables().local, [101, 103]);
        assert_eq!(recipe.packet_table(), recipe.tables().all);
        recipe.local = LocalList::Full;
        let local = recipe.packet_table();
        assert_eq!(local, recipe.tables().local);
        let count = count(&local);
        let share = count[&103] as f64 / local.len() as f64;
        assert!((0.74..0.76).contains(&share), "{count:?}");
        recipe.local = LocalList::Absent;
        assert!(recipe.tables().local.is_empty());
    }
}
