//! How much stack a program takes with all it calls, as the kernel's verifier counts
//! (`check_max_stack_depth` of kernel/bpf/verifier.c).

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context, Result, ensure};

use super::functions::{Function, Location};

/// Bytes that a chain of calls may take. The kernel grants 512 (`MAX_BPF_STACK` of linux/filter.h).
/// The rest is a reserve: frames grow and shrink with the compiler's version.
const CHAIN_MAX: u32 = 448;
/// A frame counts in steps of this many bytes, and an empty one as one step. Newer kernels count in
/// steps of 16; the oldest that has to run the programs, 6.1, in these.
const STEP: u32 = 32;

/// Functions that call each other, the outermost first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chain {
    frames: Vec<(String, u32)>,
}

impl Chain {
    /// Bytes that it takes.
    fn depth(&self) -> u32 {
        self.frames.iter().map(|(_, frame)| counted(*frame)).sum()
    }
}

impl fmt::Display for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes: ", self.depth())?;
        for (index, (name, frame)) in self.frames.iter().enumerate() {
            let arrow = if index == 0 { "" } else { " > " };
            write!(f, "{arrow}{name} ({frame})")?;
        }
        Ok(())
    }
}

/// What a frame counts for.
fn counted(frame: u32) -> u32 {
    frame.max(1).next_multiple_of(STEP)
}

/// The deepest chain of an object's functions.
///
/// # Errors
/// It takes more than [`CHAIN_MAX`].
pub(super) fn check(functions: &BTreeMap<Location, Function>) -> Result<Chain> {
    let deepest = deepest(functions).context("the eBPF object has no function")?;
    ensure!(
        deepest.depth() <= CHAIN_MAX,
        "an eBPF program may take {CHAIN_MAX} bytes of stack, and one takes {deepest}; each frame \
         counts in steps of {STEP}. Call these functions in sequence, or move their data to \
         dataplane-ebpf/src/scratch.rs"
    );
    Ok(deepest)
}

/// The chain that takes most; the first by location among equals. Nothing if there is no function.
/// Functions do not call themselves, by whatever detour: the verifier refuses that.
fn deepest(functions: &BTreeMap<Location, Function>) -> Option<Chain> {
    let mut known = BTreeMap::new();
    let chains = functions
        .keys()
        .map(|location| below(functions, *location, &mut known));
    let mut deepest: Option<Chain> = None;
    for chain in chains {
        if deepest
            .as_ref()
            .is_none_or(|other| other.depth() < chain.depth())
        {
            deepest = Some(chain);
        }
    }
    deepest
}

/// The deepest chain that begins with the function at `location`.
fn below(
    functions: &BTreeMap<Location, Function>,
    location: Location,
    known: &mut BTreeMap<Location, Chain>,
) -> Chain {
    if let Some(chain) = known.get(&location) {
        return chain.clone();
    }
    let Some(function) = functions.get(&location) else {
        return Chain { frames: Vec::new() };
    };
    let mut frames = vec![(function.name.clone(), function.frame)];
    let callees = function
        .calls
        .iter()
        .map(|callee| below(functions, *callee, known));
    if let Some(rest) = callees.max_by_key(Chain::depth) {
        frames.extend(rest.frames);
    }
    let chain = Chain { frames };
    known.insert(location, chain.clone());
    chain
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A table of functions: name, frame, and the names of what it calls.
    fn table(rows: &[(&str, u32, &[&str])]) -> BTreeMap<Location, Function> {
        let location = |name: &str| {
            let index = rows.iter().position(|(other, ..)| *other == name);
            (1, index.expect("a row of that name") as u64)
        };
        let function = |(name, frame, calls): &(&str, u32, &[&str])| {
            let function = Function {
                name: (*name).to_owned(),
                frame: *frame,
                calls: calls.iter().map(|callee| location(callee)).collect(),
                ..Function::default()
            };
            (location(name), function)
        };
        rows.iter().map(function).collect()
    }

    #[track_caller]
    fn check(rows: &[(&str, u32, &[&str])], expected: &str) {
        let chain = deepest(&table(rows)).expect("there are functions");
        assert_eq!(chain.to_string(), expected);
    }

    #[test]
    fn frames_are_rounded_up_and_an_empty_one_counts() {
        check(&[("alone", 33, &[])], "64 bytes: alone (33)");
        check(&[("alone", 32, &[])], "32 bytes: alone (32)");
        check(
            &[("entry", 8, &["clear"]), ("clear", 0, &[])],
            "64 bytes: entry (8) > clear (0)",
        );
    }

    #[test]
    fn deepest_chain_is_not_the_one_with_the_largest_frame() {
        check(
            &[
                ("entry", 64, &["large", "small"]),
                ("large", 200, &[]),
                ("small", 100, &["smaller"]),
                ("smaller", 130, &[]),
            ],
            "352 bytes: entry (64) > small (100) > smaller (130)",
        );
    }

    #[test]
    fn function_that_two_call_counts_below_the_larger() {
        check(
            &[
                ("first", 10, &["shared"]),
                ("second", 100, &["shared"]),
                ("shared", 50, &["last"]),
                ("last", 20, &[]),
            ],
            "224 bytes: second (100) > shared (50) > last (20)",
        );
    }

    #[test]
    fn chain_beyond_448_bytes_is_refused_with_its_functions() {
        let with = |frame| super::check(&table(&[("entry", 8, &["inner"]), ("inner", frame, &[])]));
        assert_eq!(with(416).unwrap().depth(), 448);
        let refusal = with(417).unwrap_err().to_string();
        let chain = "480 bytes: entry (8) > inner (417)";
        assert!(refusal.contains(chain), "{refusal}");
    }

    #[test]
    fn no_function_has_no_chain() {
        assert_eq!(deepest(&BTreeMap::new()), None);
    }
}
