//! A Maglev table in which some backends are in their slow start.
//!
//! Filling a table anew for each step's weights would pass some slots through five owners, and a second chance knows
//! only four. So the table is the one for the full weights, and a starting backend *lends* some of its slots to the
//! warmer ones. Each step returns a part of them, and moves no other slot.

use std::collections::BTreeMap;

use fairlead_types::BackendId;

use super::Share;
use crate::tables::maglev::{self, Candidate};

/// Returns the owner of each of `size` slots. A backend's share follows its weight times its percentage.
pub(super) fn populate(size: u32, shares: &[Share]) -> Vec<BackendId> {
    let mut owners = maglev::populate(size, &Vec::from_iter(shares.iter().map(|it| it.candidate)));
    let weight = |share: &Share| u128::from(share.candidate.weight);
    let full: u128 = shares.iter().map(weight).sum();
    let present = shares.iter().map(|it| weight(it) * u128::from(it.percent));
    let present: u128 = present.sum();
    // A backend below the mean percentage has too many slots, and keeps only this many of them.
    let lenders = shares
        .iter()
        .filter(|it| u128::from(it.percent) * full < present);
    let mut kept = BTreeMap::from_iter(lenders.map(|share| {
        let slots = u128::from(size) * weight(share) * u128::from(share.percent) / present;
        (share.candidate.id, slots.max(1))
    }));
    if kept.is_empty() {
        return owners;
    }
    // The others borrow by how far they are above the mean. If they are all warm, this is their table from before.
    let mean = (present / full) as u32;
    let borrowers = shares.iter().map(|share| Candidate {
        id: share.candidate.id,
        weight: (share.candidate.weight).saturating_mul(share.percent.saturating_sub(mean)),
    });
    let borrowers = maglev::populate(size, &Vec::from_iter(borrowers));
    for (owner, borrower) in owners.iter_mut().zip(borrowers) {
        match kept.get_mut(owner) {
            Some(0) => *owner = borrower,
            Some(left) => *left -= 1,
            None => {}
        }
    }
    owners
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: u32 = 4_093;

    fn table(backends: &[(u32, u32)]) -> Vec<BackendId> {
        let shares = (1..).zip(backends).map(|(id, &(weight, percent))| Share {
            candidate: Candidate {
                id: BackendId(id),
                weight,
            },
            percent,
            slot: id,
            is_here: false,
            is_silent: false,
        });
        populate(SIZE, &Vec::from_iter(shares))
    }

    #[test]
    fn shares_follow_weight_times_percentage() {
        for backends in [
            &[(1, 100), (1, 10)][..],
            &[(1, 100), (3, 100), (2, 50)],
            &[(1, 100), (1, 90), (1, 10), (1, 10), (1, 10)],
            &[(1, 30), (1, 30)],
        ] {
            let table = table(backends);
            let total: u32 = backends
                .iter()
                .map(|(weight, percent)| weight * percent)
                .sum();
            for (id, (weight, percent)) in (1..).zip(backends) {
                let slots = table.iter().filter(|owner| owner.0 == id).count();
                let error =
                    slots as f64 / f64::from(SIZE) - f64::from(weight * percent) / f64::from(total);
                assert!(error.abs() < 0.02, "{backends:?}: {id} has {slots}");
            }
        }
    }

    #[test]
    fn step_moves_slots_only_to_the_starting_backend() {
        let at = |percent| table(&[(1, 100), (2, 100), (1, 100), (1, percent)]);
        for percent in (10..100).step_by(10) {
            let mut slots = at(percent).into_iter().zip(at(percent + 10));
            assert!(slots.all(|(then, now)| then == now || now == BackendId(4)));
        }
    }
}
