//! Searches for an order of one key's operations that explains their responses and respects real time.
//!
//! The search is todc's (Wing, Gong and Lowe). Its cost grows exponentially with the operations that can take effect at
//! one moment, and a write without a response can do so for ever. So this module leaves such writes few choices.

use todc_utils::{Action, History, Specification, WGLChecker};

use super::{Kind, Register, Violation};
use crate::history::{Call, Operation, Outcome};

/// The number of the write that a key holds, if it exists.
type Content = Option<u64>;

#[derive(Clone, Copy, Debug)]
enum Condition {
    Is(Content),
    IsNot(Content),
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Read(Condition),
    Write(Condition, Content),
    /// A write that may never have taken effect. In that case its position is behind `End`.
    Maybe(Condition, Content),
    /// Follows every response.
    End,
}

/// A step, and the times between which it took effect.
type Timed = (Step, u64, u64);

const END_US: u64 = u64::MAX - 1;
const NEVER_US: u64 = u64::MAX;

struct Model;

impl Specification for Model {
    /// None after the end.
    type State = Option<Content>;
    type Operation = Step;

    fn init() -> Self::State {
        Some(None)
    }

    fn apply(step: &Step, state: &Self::State) -> (bool, Self::State) {
        let Some(content) = *state else {
            return (matches!(step, Step::Maybe(..)), None);
        };
        let holds = |condition| match condition {
            Condition::Is(expected) => content == expected,
            Condition::IsNot(excluded) => content != excluded,
        };
        match *step {
            Step::Read(condition) => (holds(condition), *state),
            Step::Write(condition, new) | Step::Maybe(condition, new) => {
                (holds(condition), Some(new))
            }
            Step::End => (true, None),
        }
    }
}

pub(super) fn check(register: &Register<'_>) -> Option<Violation> {
    let initial = register.initial.map(|initial| initial.write);
    let mut writes = vec![
        (Step::Write(Condition::Is(None), initial), 0, 0),
        (Step::End, END_US, END_US),
    ];
    let mut reads = Vec::new();
    for operation in operations(register) {
        let Some(step) = step(register, operation) else {
            continue;
        };
        let is_open = matches!(operation.answer, Outcome::Unknown(_));
        let ended_us = if is_open {
            NEVER_US
        } else {
            operation.ended_us
        };
        let timed = (step, operation.began_us, ended_us);
        match step {
            Step::Read(_) => reads.push((timed, operation)),
            _ => writes.push(timed),
        }
    }
    reads.sort_by_key(|(_, read)| read.ended_us);
    let holds_with = |count: &usize| {
        let reads = reads[..*count].iter().map(|(timed, _)| timed);
        is_linearizable(writes.iter().chain(reads))
    };
    if holds_with(&reads.len()) {
        return None;
    }
    let counts = Vec::from_iter(0..reads.len());
    let text = match counts.partition_point(holds_with).checked_sub(1) {
        Some(first) => format!("no order of the writes explains {}", reads[first].1),
        None => "no order explains the answers to its writes".to_owned(),
    };
    Some(Kind::NotLinearizable.of(Some(register.key), text))
}

/// The key's own operations, and the lists among them. [`Register::check`] judges the many other lists alone.
fn operations<'a>(register: &Register<'a>) -> impl Iterator<Item = &'a Operation> {
    let first_us = register.own.iter().map(|own| own.began_us).min();
    let last_us = register.own.iter().map(|own| own.ended_us).max();
    let lists = register.lists.iter().filter(move |list| {
        list.call != Call::List || Some(list.ended_us) >= first_us && Some(list.began_us) <= last_us
    });
    register.own.iter().chain(lists).copied()
}

/// None if the operation says nothing about the key.
fn step(register: &Register<'_>, operation: &Operation) -> Option<Step> {
    use Condition::{Is, IsNot};

    if let Some(read) = operation.read(register.key) {
        return Some(Step::Read(Is(read.map(|read| read.write))));
    }
    let (call, new) = (operation.call, operation.call.write());
    let condition = match (call, &operation.answer) {
        (Call::Create { .. }, _) => Is(None),
        (Call::Swap { old, .. } | Call::Delete { old, .. }, _) => Is(Some(old.write)),
        (Call::Overwrite { .. }, Outcome::Object(stored)) => Is(stored.replaced),
        (Call::Overwrite { .. }, _) => IsNot(None),
        (Call::Get { .. } | Call::List | Call::LastList | Call::Backup, _) => return None,
    };
    // Only an overwrite can follow an overwrite that nobody saw. So only a conflict can depend on it.
    let is_hidden = |operation: &Operation| match (operation.call, &operation.answer) {
        (Call::Overwrite { write, .. }, Outcome::Unknown(_)) => !register.shows(write),
        _ => false,
    };
    match (&operation.answer, condition) {
        (Outcome::Missing, _) => Some(Step::Read(Is(None))),
        (Outcome::Conflict, Is(None)) => Some(Step::Read(IsNot(None))),
        (Outcome::Conflict, Is(expected)) => {
            let mut earlier = (register.own.iter()).filter(|o| o.began_us <= operation.ended_us);
            (!earlier.any(|other| is_hidden(other))).then_some(Step::Read(IsNot(expected)))
        }
        (Outcome::Conflict, IsNot(_)) => None,
        (Outcome::Unknown(_), _) if is_hidden(operation) => None,
        (Outcome::Unknown(_), _) if !new.is_some_and(|new| register.shows(new)) => {
            Some(Step::Maybe(condition, new))
        }
        _ => Some(Step::Write(condition, new)),
    }
}

fn is_linearizable<'a>(steps: impl Iterator<Item = &'a Timed>) -> bool {
    let mut actions = Vec::new();
    for (process, &(step, began_us, ended_us)) in steps.enumerate() {
        actions.push((began_us, process, Action::Call(step)));
        actions.push((ended_us, process, Action::Response(step)));
    }
    // Operations that meet in one microsecond overlap.
    actions.sort_by_key(|(at_us, _, action)| (*at_us, matches!(action, Action::Response(_))));
    let actions = actions.into_iter().map(|(_, by, action)| (by, action));
    WGLChecker::<Model>::is_linearizable(History::from_actions(actions.collect()))
}
