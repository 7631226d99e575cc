//! Several writes as one transaction, with the same outcomes as if each had its own.

use fairlead_store::{CommitError, Committed, Expect, Key, Op, Transaction};

use crate::store_quota::added_bytes;

const WRITES_MAX: usize = 64;
/// The first write may be larger.
const BYTES_MAX: u64 = 1 << 20;

/// Writes of which none changes a key that another one changes or checks. Their order thus does not matter.
#[derive(Debug)]
pub(super) struct Group(Vec<Transaction>);

/// What became of one write.
#[derive(Debug)]
pub(super) enum Verdict {
    Final(Result<Committed, CommitError>),
    /// Nothing was written, because of a condition that is not this write's own.
    Again(CommitError),
}

impl Group {
    pub(super) fn of(first: Transaction) -> Self {
        Self(vec![first])
    }

    pub(super) fn can_take(&self, write: &Transaction) -> bool {
        let ops = self.0.iter().chain([write]).flat_map(|it| &it.ops);
        self.0.len() < WRITES_MAX
            && ops.map(added_bytes).sum::<u64>() <= BYTES_MAX
            && !self
                .0
                .iter()
                .any(|it| disturbs(it, write) || disturbs(write, it))
    }

    pub(super) fn add(&mut self, write: Transaction) {
        self.0.push(write);
    }

    /// All writes, and then `charges`.
    pub(super) fn transaction(&self, charges: Vec<Op>) -> Transaction {
        let ops = self.0.iter().flat_map(|it| it.ops.iter().cloned());
        Transaction {
            checks: self
                .0
                .iter()
                .flat_map(|it| it.checks.iter().cloned())
                .collect(),
            ops: ops.chain(charges).collect(),
        }
    }

    /// Splits the result of [`transaction`](Self::transaction) among the writes, in their order.
    pub(super) fn verdicts(&self, result: Result<Committed, CommitError>) -> Vec<Verdict> {
        let writes = self.0.iter();
        match result {
            Ok(Committed { revision, entries }) => {
                let mut entries = entries.into_iter();
                let share = |write: &Transaction| {
                    let entries = entries.by_ref().take(write.ops.len()).collect();
                    Verdict::Final(Ok(Committed { revision, entries }))
                };
                writes.map(share).collect()
            }
            Err(error) => {
                let blame = |write| match &error {
                    CommitError::Conflict { key, expected, .. }
                        if !conditions(write).any(|own| own == (key, *expected)) =>
                    {
                        Verdict::Again(error.clone())
                    }
                    _ => Verdict::Final(Err(error.clone())),
                };
                writes.map(blame).collect()
            }
        }
    }
}

/// Whether `writer` changes a key that `other` changes or checks.
fn disturbs(writer: &Transaction, other: &Transaction) -> bool {
    let mut written = writer.ops.iter().map(condition);
    written.any(|(written, _)| conditions(other).any(|(key, _)| key == written))
}

fn conditions(write: &Transaction) -> impl Iterator<Item = (&Key, Expect)> {
    let checks = write.checks.iter().map(|check| (&check.key, check.expect));
    checks.chain(write.ops.iter().map(condition))
}

fn condition(op: &Op) -> (&Key, Expect) {
    let (Op::Put { key, expect, .. } | Op::Delete { key, expect }) = op;
    (key, *expect)
}

#[cfg(test)]
mod tests {
    use fairlead_api::Revision;
    use fairlead_store::{Check, Entry, RevisionedBytes};

    use super::*;

    /// A write that requires the keys in `checked` at a revision, and creates those in `written`.
    fn write(checked: &[(&str, u64)], written: &[&str], bytes: usize) -> Transaction {
        let check = |&(key, revision): &(&str, u64)| Check {
            key: Key::raw(key),
            expect: Expect::Revision(Revision(revision)),
        };
        let put = |key: &&str| Op::Put {
            key: Key::raw(*key),
            expect: Expect::Absent,
            value: RevisionedBytes {
                head: vec![0; bytes].into(),
                tail: Vec::new().into(),
            },
            index: Default::default(),
        };
        Transaction {
            checks: checked.iter().map(check).collect(),
            ops: written.iter().map(put).collect(),
        }
    }

    #[test]
    fn only_independent_writes_share_a_transaction() {
        let mut group = Group::of(write(&[("namespace", 1)], &["a", "address"], 1));
        for (other, fits) in [
            (write(&[("namespace", 1)], &["b"], 1), true),
            (write(&[], &["a"], 1), false),
            (write(&[], &["b", "address"], 1), false),
            (write(&[("a", 1)], &["b"], 1), false),
            (write(&[], &["namespace"], 1), false),
            (write(&[], &["b"], 1 << 20), false),
        ] {
            assert_eq!(group.can_take(&other), fits, "{:?}", other.checks);
        }
        for number in 1..=WRITES_MAX {
            let other = write(&[], &[&number.to_string()], 1);
            assert_eq!(group.can_take(&other), number < WRITES_MAX);
            group.add(other);
        }
    }

    #[test]
    fn each_write_gets_its_own_entries() {
        let mut group = Group::of(write(&[], &["a", "address"], 1));
        group.add(write(&[], &["b"], 1));
        let revision = Revision(9);
        let entry = |op| Entry {
            key: condition(op).0.clone(),
            revision,
            value: Vec::new().into(),
            index: Default::default(),
        };
        let whole = group.transaction(write(&[], &["quota"], 1).ops);
        let entries = whole.ops.iter().map(entry).map(Some).collect();
        let keys = |verdict| match verdict {
            Verdict::Final(Ok(Committed { entries, .. })) => {
                Vec::from_iter(entries.iter().flatten().map(|it| it.key.to_string())).join(" ")
            }
            other => panic!("{other:?}"),
        };
        let verdicts = group.verdicts(Ok(Committed { revision, entries }));
        assert_eq!(
            Vec::from_iter(verdicts.into_iter().map(keys)),
            ["a address", "b"]
        );
    }

    #[test]
    fn conflict_fails_only_the_writes_with_that_condition() {
        let mut group = Group::of(write(&[("namespace", 1)], &["a"], 1));
        group.add(write(&[("namespace", 2)], &["b"], 1));
        let conflict = |key: &str, expected| CommitError::Conflict {
            key: Key::raw(key),
            expected,
            actual: None,
        };
        let first = Expect::Revision(Revision(1));
        for (error, is_final) in [
            (conflict("b", Expect::Absent), [false, true]),
            (conflict("namespace", first), [true, false]),
            (conflict("quota", first), [false, false]),
            // It may still be applied, so nobody may try again.
            (CommitError::Unavailable(String::new()), [true, true]),
        ] {
            let verdicts = group.verdicts(Err(error.clone()));
            let found = verdicts
                .iter()
                .map(|it| matches!(it, Verdict::Final(Err(_))));
            assert_eq!(Vec::from_iter(found), is_final, "{error}");
        }
    }
}
