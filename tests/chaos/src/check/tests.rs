//! Small histories at the rules' edges. `crate::tests` plants bugs in real clusters.

use super::Kind::*;
use super::*;
use crate::history::{Event, State, Version, Watch};

const KEY: Key = Key(0);
const GET: Call = Call::Get { key: KEY };

/// The write `n` has the revision `10 n`, and replaces the write before it.
fn version(write: u64) -> Version {
    Version {
        revision: write * 10,
        write,
        replaced: Some(write - 1).filter(|old| *old > 0),
    }
}

fn object(write: u64) -> Outcome {
    Outcome::Object(version(write))
}

fn unknown() -> Outcome {
    Outcome::Unknown(String::new())
}

fn state(revision: u64, write: Option<u64>) -> State {
    let keys = write.map(|write| (KEY, version(write)));
    let keys = keys.into_iter().collect();
    State { revision, keys }
}

fn listed(revision: u64, write: Option<u64>) -> Outcome {
    Outcome::Listed(state(revision, write))
}

fn swap(write: u64, old: u64) -> Call {
    let (key, old) = (KEY, version(old));
    Call::Swap { key, write, old }
}

fn overwrite(write: u64) -> Call {
    Call::Overwrite { key: KEY, write }
}

fn delete(old: u64) -> Call {
    let (key, old) = (KEY, version(old));
    Call::Delete { key, old }
}

/// An epoch that begins with the write 1. Each operation begins at the given time, and takes 2 µs.
fn epoch(operations: Vec<(u64, Call, Outcome)>) -> Epoch {
    let operation = |(began_us, call, outcome)| Operation {
        began_us,
        ended_us: began_us + 2,
        member: 0,
        call,
        answer: outcome,
    };
    Epoch {
        initial: state(10, Some(1)),
        operations: operations.into_iter().map(operation).collect(),
        watches: Vec::new(),
    }
}

#[track_caller]
fn expect(epoch: &Epoch, expected: &[Kind]) {
    let found = check(epoch);
    let kinds = BTreeSet::from_iter(found.iter().map(|violation| violation.kind));
    assert_eq!(Vec::from_iter(kinds), expected, "{found:#?}");
}

#[test]
fn read_may_miss_only_a_write_that_it_overlaps() {
    let after =
        |at_us, call, outcome| epoch(vec![(1, swap(2, 1), object(2)), (at_us, call, outcome)]);
    expect(&after(2, GET, object(1)), &[]);
    expect(&after(2, GET, object(2)), &[]);
    expect(&after(4, GET, object(1)), &[Stale, NotLinearizable]);
    expect(&after(4, GET, Outcome::Missing), &[Stale, NotLinearizable]);
    expect(&after(4, Call::List, listed(15, Some(1))), &[Stale]);
    for last in [Call::LastList, Call::Backup] {
        let lacking = after(4, last, listed(15, Some(1)));
        expect(&lacking, &[Lost, NotLinearizable]);
    }
    let deleted = vec![(1, delete(1), Outcome::Deleted), (4, GET, object(1))];
    expect(&epoch(deleted), &[Stale, NotLinearizable]);
}

#[test]
fn write_without_a_response_takes_effect_late_or_never() {
    for (call, effect) in [
        (swap(2, 1), object(2)),
        (overwrite(2), object(2)),
        (delete(1), Outcome::Missing),
    ] {
        let mut operations = vec![(1, call, unknown()), (5, GET, object(1))];
        expect(&epoch(operations.clone()), &[]);
        operations.push((10, GET, effect));
        expect(&epoch(operations.clone()), &[]);
        operations.push((15, GET, object(1)));
        assert!(!check(&epoch(operations)).is_empty(), "{call:?} was undone");
    }
}

#[test]
fn conflict_needs_another_write() {
    let mut operations = vec![(5, swap(3, 1), Outcome::Conflict)];
    expect(&epoch(operations.clone()), &[NotLinearizable]);
    operations.push((1, overwrite(2), unknown()));
    expect(&epoch(operations), &[]);
}

#[test]
fn many_writes_without_responses_do_not_stall_the_search() {
    let create = |write| Call::Create { key: KEY, write };
    let calls =
        (100..130).flat_map(|n| [swap(n, 1), overwrite(n + 100), create(n + 200), delete(1)]);
    let mut operations = Vec::from_iter(calls.map(|call| (1, call, unknown())));
    operations.extend([(5, swap(2, 1), object(2)), (10, GET, object(1))]);
    expect(&epoch(operations), &[Stale, NotLinearizable]);
}

#[test]
fn refused_write_must_have_no_effect() {
    let operations = vec![(1, swap(2, 1), Outcome::Conflict), (5, GET, object(2))];
    expect(&epoch(operations), &[Doubled, NotLinearizable]);
}

#[test]
fn only_one_of_two_racing_swaps_may_win() {
    let other = Version {
        replaced: Some(1),
        ..version(3)
    };
    let both = vec![
        (1, swap(2, 1), object(2)),
        (1, swap(3, 1), Outcome::Object(other)),
    ];
    expect(&epoch(both), &[Lost, NotLinearizable]);
}

#[test]
fn backup_must_hold_the_state_of_its_revision() {
    let during_write = |backup| epoch(vec![(1, swap(2, 1), object(2)), (1, Call::Backup, backup)]);
    expect(&during_write(listed(19, Some(1))), &[]);
    expect(&during_write(listed(20, Some(2))), &[]);
    expect(&during_write(listed(20, Some(1))), &[Divergent]);
    expect(&during_write(listed(19, Some(2))), &[Divergent]);
}

#[test]
fn write_of_an_earlier_epoch_must_not_return() {
    let returned = epoch(vec![(1, GET, object(2))]);
    expect(&returned, &[NotLinearizable, Divergent]);
}

#[test]
fn watch_must_send_each_change_once_and_in_order() {
    for (sent, expected) in [
        (&[2, 3][..], &[][..]),
        (&[2], &[]),
        (&[3], &[WatchGap]),
        (&[2, 2, 3], &[WatchOrder]),
        (&[1, 2, 3], &[WatchOrder]),
    ] {
        // Only the watch can see these writes.
        let mut epoch = epoch(vec![
            (1, overwrite(2), unknown()),
            (1, overwrite(3), unknown()),
        ]);
        let event = |write: &u64| Event {
            at_us: 9,
            member: 0,
            change: Change::stored(KEY, version(*write)),
        };
        epoch.watches.push(Watch {
            listed: state(10, Some(1)),
            events: sent.iter().map(event).collect(),
        });
        expect(&epoch, expected);
    }
}
