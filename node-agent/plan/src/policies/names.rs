//! The name patterns of egress rules, and their ids in the maps.

use std::collections::BTreeMap;

use sha2::{Digest, Sha256};

use crate::desired::Desired;

/// The id of `pattern`. It outlives agents and their versions, because `policy_names` holds it. The cluster's
/// `seed` keys the hash, so a user cannot craft a pattern that collides with another user's.
pub fn id(seed: &[u64; 2], pattern: &str) -> u64 {
    let hash = Sha256::new()
        .chain_update(seed[0].to_be_bytes())
        .chain_update(seed[1].to_be_bytes())
        .chain_update(pattern)
        .finalize();
    let first = hash.iter().take(8);
    // The lowest bit keeps the id and its tag from being 0.
    first.fold(0, |id, byte| id << 8 | u64::from(*byte)) | 1
}

/// The patterns of all the node's rules, also of those in audit mode, each with its [`id`].
pub fn patterns(desired: &Desired) -> BTreeMap<String, u64> {
    let mut ids = BTreeMap::new();
    for pattern in desired.subjects.values().flat_map(|one| one.names()) {
        if !ids.contains_key(pattern) {
            ids.insert(pattern.to_owned(), id(&desired.seed, pattern));
        }
    }
    ids
}

/// All patterns that match `name`, which is in lower case and has no final dot. `*.` stands for one or more labels.
pub fn matching(name: &str) -> impl Iterator<Item = String> {
    let suffixes = name.match_indices('.');
    let wildcards = suffixes.map(move |(at, _)| format!("*{}", &name[at..]));
    std::iter::once(name.to_owned()).chain(wildcards)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_matches_one_label_or_more() {
        let all = Vec::from_iter(matching("a.example.com"));
        assert_eq!(all, ["a.example.com", "*.example.com", "*.com"]);
    }

    #[test]
    fn id_is_the_same_in_every_version() {
        assert_eq!(id(&[1, 2], "*.example.com"), 0xf7e9_484f_0fa9_66d7);
    }
}
