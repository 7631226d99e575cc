//! Divides the slots of one address among the owners of patterns.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use crate::NamePatterns;

/// Chooses the pattern that gets no slot, if the patterns `held` fill an address and `new` needs it too.
///
/// The owners take turns, the cluster first, and the pattern with the last turn loses. An owner therefore loses a slot
/// only if no other owner holds more. A pattern with several owners has the earliest of their turns, and one without
/// an owner comes last. At a tie `new` loses, so that two patterns do not keep displacing each other.
pub(super) fn loser(owners: &BTreeMap<u64, BTreeSet<String>>, held: &[u64], new: u64) -> u64 {
    let mut counts = HashMap::<&str, usize>::new();
    let mut last = ((0, false), new);
    for &pattern in held.iter().chain([&new]) {
        let mut turn = (usize::MAX, true);
        for owner in owners.get(&pattern).into_iter().flatten() {
            let count = counts.entry(owner.as_str()).or_default();
            *count += 1;
            turn = turn.min((*count, owner != NamePatterns::CLUSTER));
        }
        if turn >= last.0 {
            last = (turn, pattern);
        }
    }
    last.1
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word lists the owners of one pattern, as letters. `C` is the cluster, and `-` nobody. The last is the new one.
    #[test]
    fn owner_with_the_most_slots_yields() {
        for (words, expected) in [
            ("a a a a", 3),
            ("a a a b", 2),
            ("a a a C", 2),
            ("C C C a", 2),
            ("a a b b", 3),
            ("a b b a", 3),
            ("a b c d", 3),
            ("a b c C", 2),
            ("a a a ab", 2),
            ("ab ab ab c", 2),
            ("a a ab c", 1),
            ("a - a a", 1),
            ("a a a -", 3),
            ("- - - -", 3),
        ] {
            let owner = |letter: char| match letter {
                '-' => None,
                'C' => Some(NamePatterns::CLUSTER.to_owned()),
                namespace => Some(namespace.to_string()),
            };
            let of_word = |word: &str| BTreeSet::from_iter(word.chars().filter_map(owner));
            let owners = (0..).zip(words.split(' ').map(of_word)).collect();
            assert_eq!(loser(&owners, &[0, 1, 2], 3), expected, "{words}");
        }
    }
}
