//! Checks numbered lines by the sums over blocks of them, which a search engine can compute.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};

/// By the pod's name, and by the block's first number.
pub(super) type Pods = BTreeMap<String, BTreeMap<u64, Block>>;

/// The lines that have arrived with a range of numbers.
#[derive(Debug)]
pub(super) struct Block {
    pub(super) sums: Sums,
    /// The positions of its first and last line among all arrivals.
    pub(super) arrivals: (u64, u64),
}

/// With the squares, lost lines and doubled ones hardly ever cancel out.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Sums {
    pub(super) lines: u64,
    pub(super) numbers: u64,
    pub(super) squares: u64,
}

impl Sums {
    fn add(&mut self, number: u64) {
        self.lines += 1;
        self.numbers += number;
        self.squares += number * number;
    }
}

/// Sums up pods' numbers, which are in the order of their arrival.
pub(super) fn of<'a>(lines: impl Iterator<Item = (&'a str, u64)>, block_lines: u64) -> Pods {
    let mut pods = Pods::new();
    for (arrival, (pod, number)) in (0..).zip(lines) {
        let blocks = pods.entry(pod.to_owned()).or_default();
        let first = number - (number - 1) % block_lines;
        let block = blocks.entry(first).or_insert(Block {
            sums: Sums::default(),
            arrivals: (arrival, arrival),
        });
        block.sums.add(number);
        block.arrivals.1 = arrival;
    }
    pods
}

/// Checks that `count` pods have each sent the numbers from 1 to `last` once, one block after the other.
pub(super) fn check(pods: &Pods, count: u64, last: u64, block_lines: u64) -> Result<()> {
    let seen = pods.len() as u64;
    ensure!(seen == count, "{seen} of {count} pods have sent lines");
    for (pod, blocks) in pods {
        let mut before = None;
        for first in (1..=last).step_by(block_lines as usize) {
            let block = blocks.get(&first);
            let block = block.with_context(|| format!("{pod} has lost line {first}"))?;
            let mut expected = Sums::default();
            (first..first + block_lines).for_each(|number| expected.add(number));
            ensure!(
                block.sums == expected,
                "{pod} has lost or doubled lines from {first}: {block:?}"
            );
            ensure!(
                before < Some(block.arrivals.0),
                "{pod} has lines out of order at {first}"
            );
            before = Some(block.arrivals.1);
        }
        let is_all = blocks.len() as u64 == last / block_lines;
        ensure!(is_all, "{pod} has lines that it never wrote");
    }
    Ok(())
}

#[test]
fn check_finds_lost_doubled_and_swapped_lines() {
    for (numbers, fault) in [
        (&[1, 2, 3, 4, 5, 6, 7, 8][..], ""),
        (&[], "0 of 1 pods"),
        (&[1, 2, 3, 4], "lost line 5"),
        (&[1, 2, 4, 5, 6, 7, 8], "lost or doubled"),
        (&[1, 2, 3, 4, 4, 5, 6, 7, 8], "lost or doubled"),
        (&[2, 2, 3, 3, 5, 6, 7, 8], "lost or doubled"),
        (&[1, 2, 3, 5, 4, 6, 7, 8], "out of order"),
        (&[1, 2, 3, 4, 5, 6, 7, 8, 9], "never wrote"),
    ] {
        let pods = of(numbers.iter().map(|number| ("a", *number)), 4);
        let found = check(&pods, 1, 8, 4).err().map(|error| error.to_string());
        assert_eq!(found.is_none(), fault.is_empty(), "{numbers:?}");
        assert!(found.unwrap_or_default().contains(fault), "{numbers:?}");
    }
}
