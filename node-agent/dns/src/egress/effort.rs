//! Bounds the work for one response and for one change of the patterns, because other queries wait for it.
//!
//! An *opening* gives one address to one pattern in one VPC, and costs a few operations on the map.

use std::collections::{BTreeMap, BTreeSet};

/// The openings for one response. A name with as many patterns as an address has slots still gets 128 addresses.
const RESPONSE_OPENINGS_MAX: usize = 2_048;
/// The openings for one owner's new patterns from the leases, and again from the cache.
const CHANGE_OPENINGS_MAX: usize = 16_384;
/// New patterns are not compared with earlier names that have more labels, because each label costs a lookup.
const LABELS_MAX: usize = 16;

/// How many addresses of one response are opened, if so many patterns match its name.
pub(super) fn addresses_max(patterns: usize) -> usize {
    RESPONSE_OPENINGS_MAX / patterns.max(1)
}

/// Whether new patterns may take over the earlier responses for this name.
pub(super) fn is_shallow(name: &str) -> bool {
    name.bytes().filter(|byte| *byte == b'.').count() < LABELS_MAX
}

/// Counts the openings of new patterns for each owner, so that no owner uses up another's.
pub(super) struct Allowance<'a> {
    owners: &'a BTreeMap<u64, BTreeSet<String>>,
    /// By a pattern's first owner. Patterns in audit mode have none.
    spent: BTreeMap<Option<&'a String>, usize>,
    /// The last pattern that was refused.
    pub(super) refused: Option<u64>,
}

impl<'a> Allowance<'a> {
    pub(super) fn new(owners: &'a BTreeMap<u64, BTreeSet<String>>) -> Self {
        Self {
            owners,
            spent: BTreeMap::new(),
            refused: None,
        }
    }

    /// Returns whether the pattern may have `count` more openings.
    pub(super) fn take(&mut self, pattern: u64, count: usize) -> bool {
        let owner = self.owners.get(&pattern).and_then(|all| all.first());
        let spent = self.spent.entry(owner).or_default();
        if *spent + count > CHANGE_OPENINGS_MAX {
            self.refused = Some(pattern);
            return false;
        }
        *spent += count;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owner_uses_up_only_its_own_openings() {
        let of = |owner: &str| BTreeSet::from([owner.to_owned()]);
        let owners = BTreeMap::from([(1, of("a")), (2, of("a")), (3, of("b"))]);
        let mut allowance = Allowance::new(&owners);
        assert!(allowance.take(1, CHANGE_OPENINGS_MAX - 1));
        assert!(allowance.take(2, 1));
        assert_eq!(allowance.refused, None);
        assert!(!allowance.take(2, 1));
        assert!(allowance.take(3, CHANGE_OPENINGS_MAX));
        assert!(allowance.take(4, CHANGE_OPENINGS_MAX));
        assert_eq!(allowance.refused, Some(2));
    }

    #[test]
    fn name_with_too_many_labels_is_not_shallow() {
        assert!(is_shallow(&["a"; LABELS_MAX].join(".")));
        assert!(!is_shallow(&["a"; LABELS_MAX + 1].join(".")));
    }
}
