//! Counts the maps of each program as the kernel does: once each, in all functions that it can reach.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};

use super::functions::{Function, Location};

/// The maps that one program may use. The kernel allows 64 (`MAX_USED_MAPS` of
/// linux/bpf_verifier.h), and the rest is a reserve.
const MAPS_MAX: usize = 44;

/// The number of maps that each program uses, by the program's name.
///
/// # Errors
/// A program uses more than [`MAPS_MAX`].
pub(super) fn check(functions: &BTreeMap<Location, Function>) -> Result<BTreeMap<String, usize>> {
    let programs = functions.values().filter(|function| function.is_program);
    let count = |program: &Function| {
        let maps = Vec::from_iter(used_by(functions, program));
        ensure!(
            maps.len() <= MAPS_MAX,
            "an eBPF program may use {MAPS_MAX} maps, and {} uses {}: {}. Merge maps, or move a rare \
             stage behind a tail call; see \"Programs\" in docs/internals/dataplane.md",
            program.name,
            maps.len(),
            maps.join(", ")
        );
        Ok((program.name.clone(), maps.len()))
    };
    programs.map(count).collect()
}

/// The maps of `function` and of all that it calls.
fn used_by<'a>(
    functions: &'a BTreeMap<Location, Function>,
    function: &'a Function,
) -> BTreeSet<&'a str> {
    let callees = function
        .calls
        .iter()
        .filter_map(|location| functions.get(location));
    let theirs = callees.flat_map(|callee| used_by(functions, callee));
    theirs
        .chain(function.maps.iter().map(String::as_str))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// A program with the maps 0 to 29, which calls a function with the maps `of_callee`.
    fn check_with(of_callee: Range<u32>) -> Result<BTreeMap<String, usize>> {
        let names = |numbers: Range<u32>| numbers.map(|number| format!("M{number}")).collect();
        let program = Function {
            name: "tc_example".to_owned(),
            is_program: true,
            calls: vec![(1, 0)],
            maps: names(0..30),
            ..Function::default()
        };
        let callee = Function {
            maps: names(of_callee),
            ..Function::default()
        };
        check(&BTreeMap::from([((2, 0), program), ((1, 0), callee)]))
    }

    #[test]
    fn map_of_both_a_program_and_its_callee_counts_once() {
        let counts = check_with(20..44).unwrap();
        assert_eq!(counts, BTreeMap::from([("tc_example".to_owned(), 44)]));
    }

    #[test]
    fn program_with_45_maps_is_refused_by_name() {
        let refusal = check_with(20..45).unwrap_err().to_string();
        assert!(refusal.contains("tc_example uses 45: M0, "), "{refusal}");
    }
}
