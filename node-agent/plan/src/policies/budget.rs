//! Shares out the space of one map among subjects.

use std::collections::BTreeMap;

use fairlead_types::shares::sort_in_turns;

use crate::desired::Desired;

/// The namespaces of a node's subjects, by identity.
#[derive(Default)]
pub(super) struct Owners(BTreeMap<u64, String>);

impl Owners {
    pub(super) fn of(desired: &Desired) -> Self {
        let mut owners = BTreeMap::new();
        if desired.subjects.len() > 1 {
            for ((namespace, _), endpoint) in &desired.endpoints {
                if desired.subjects.contains_key(&endpoint.identity) {
                    let entry = owners.entry(endpoint.identity);
                    entry.or_insert_with(|| namespace.clone());
                }
            }
        }
        Self(owners)
    }

    /// `None` for the node's own subjects.
    pub(super) fn of_subject(&self, identity: u64) -> Option<&str> {
        self.0.get(&identity).map(String::as_str)
    }

    /// Lets the namespaces take turns. `demand` returns a subject's identity and its number of entries.
    pub(super) fn sort<T>(
        &self,
        subjects: &mut Vec<T>,
        mut demand: impl FnMut(&T) -> (u64, usize),
    ) {
        let mut demands = Vec::from_iter(subjects.drain(..).map(|one| (demand(&one), one)));
        sort_in_turns(&mut demands, |((identity, count), _)| {
            (self.of_subject(*identity), *count)
        });
        subjects.extend(demands.into_iter().map(|(_, one)| one));
    }
}

/// The space that is left. Subjects ask in the order of [`Owners::sort`], so the last go without.
pub(super) struct Budget {
    /// After the plan.
    finally: usize,
    /// During the plan, which adds entries before it removes any.
    meanwhile: usize,
}

impl Budget {
    /// The budget of a map that holds `held` entries now.
    pub(super) fn new(capacity: usize, held: usize) -> Self {
        Self {
            finally: capacity,
            meanwhile: capacity.saturating_sub(held),
        }
    }

    /// The most entries that [`take`](Self::take) can still grant.
    pub(super) fn left(&self) -> usize {
        self.finally
    }

    /// Takes space for `count` entries, of which `new` are not in the map. Returns whether they may be
    /// written now. If only old entries are in their way, the space is kept for the next plan: a larger
    /// subject then yields it.
    pub(super) fn take(&mut self, count: usize, new: usize) -> bool {
        let Some(finally) = self.finally.checked_sub(count) else {
            return false;
        };
        self.finally = finally;
        let Some(meanwhile) = self.meanwhile.checked_sub(new) else {
            return false;
        };
        self.meanwhile = meanwhile;
        true
    }
}
