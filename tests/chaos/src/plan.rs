//! The faults that a seed stands for.

use std::fmt;
use std::time::Duration;

use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng, rngs::StdRng};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// SIGKILL for a minority.
    Kill,
    /// SIGKILL for all members.
    KillAll,
    /// SIGSTOP for a minority.
    Pause,
    /// A minority and the other members lose each other's packets.
    Split,
    /// The others' requests do not reach a member, but its own are answered.
    Deaf,
    /// A member's requests do not reach the others, but it answers theirs.
    Mute,
    /// A member loses a majority of the others, who still reach the rest.
    Partial,
    /// A member loses 30 % of the others' packets.
    Lossy,
    /// SIGTERM for one member.
    Stop,
    /// `member hand-over`.
    HandOver,
    /// A member's disk is full, until it has stopped and tried a restart.
    FullDisk,
    /// A member dies and loses its store. A new one joins at its address.
    Wipe,
    /// `join --replace` at another address, while the old member runs.
    Replace,
    /// `member remove`, and a new member at its address.
    Remove,
    /// A backup, further writes, the loss of all members, and a restore.
    Restore,
    /// A member misses so many writes that it needs a snapshot.
    Backlog,
    /// A member of the earlier release restarts with the current program.
    Upgrade,
}

/// The faults that can strike at any time, with their weights.
const ANY_TIME: [(Kind, u32); 8] = [
    (Kind::Kill, 40),
    (Kind::KillAll, 6),
    (Kind::Pause, 26),
    (Kind::Split, 26),
    (Kind::Deaf, 12),
    (Kind::Mute, 12),
    (Kind::Partial, 14),
    (Kind::Lossy, 6),
];

/// The faults that begin in a healthy cluster.
const WHEN_HEALTHY: [(Kind, u32); 7] = [
    (Kind::Stop, 10),
    (Kind::HandOver, 6),
    (Kind::FullDisk, 12),
    (Kind::Wipe, 8),
    (Kind::Replace, 8),
    (Kind::Remove, 5),
    (Kind::Restore, 4),
];

/// A backlog takes up to a minute. A run has one if it has so many faults.
const BACKLOG_FROM: usize = 100;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) kind: Kind,
    /// Whether the first victim is the member that led when the round began.
    at_leader: bool,
    /// The indexes of all members. The victims come first.
    order: Vec<usize>,
    /// The size of a minority.
    pub(crate) victims: usize,
    /// The time until the next fault of the round, or until the round's faults end.
    pub(crate) lasts: Duration,
}

impl Fault {
    fn new(kind: Kind, members: usize, random: &mut StdRng) -> Self {
        let mut order = Vec::from_iter(0..members);
        order.shuffle(random);
        // Most end around an election. A few outlast the 5 s after which a member ends its watches.
        let lasts_ms = match random.random_ratio(1, 30) {
            true => 5000..8000,
            false => 100..2200,
        };
        Self {
            kind,
            at_leader: random.random_ratio(3, 5),
            order,
            victims: random.random_range(1..=members / 2),
            lasts: Duration::from_millis(random.random_range(lasts_ms)),
        }
    }

    /// Whether it goes on until another member leads, if it strikes the leader and is alone in its round.
    pub(crate) fn outlasts_election(&self) -> bool {
        match self.kind {
            Kind::Pause | Kind::Split => self.lasts > Duration::from_millis(700),
            kind => kind == Kind::Kill,
        }
    }

    /// The indexes of all members, with the victims first.
    pub(crate) fn order(&self, leader: usize) -> Vec<usize> {
        let mut order = self.order.clone();
        order.sort_by_key(|member| !(self.at_leader && *member == leader));
        order
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} for {} ms", self.kind, self.lasts.as_millis())
    }
}

/// Faults that overlap. Together they may cost the quorum. After a round, the cluster must recover.
pub(crate) type Round = Vec<Fault>;

/// Plans at least `faults` faults. With `upgrades`, the first rounds upgrade each member. The next ones have each kind
/// once, and the rest are random.
pub(crate) fn plan(seed: u64, members: usize, faults: usize, upgrades: bool) -> Vec<Round> {
    let random = &mut StdRng::seed_from_u64(seed);
    let all = [&ANY_TIME[..], &WHEN_HEALTHY].concat();
    let draw = |kinds: &[(Kind, u32)], random: &mut StdRng| {
        let drawn = kinds.choose_weighted(random, |(_, weight)| *weight);
        drawn.expect("there are weights").0
    };
    let mut rounds = Vec::new();
    if upgrades {
        rounds.extend((0..members).map(|_| vec![Kind::Upgrade, draw(&ANY_TIME, random)]));
    }
    let mut each = Vec::from_iter(all.iter().map(|(kind, _)| vec![*kind]));
    each.extend((faults >= BACKLOG_FROM).then(|| vec![Kind::Backlog]));
    each.shuffle(random);
    rounds.extend(each.into_iter().take(faults));
    while rounds.iter().map(Vec::len).sum::<usize>() < faults {
        let mut round = vec![draw(&all, random)];
        while round.len() < 3 && random.random_ratio(2, 5) {
            round.push(draw(&ANY_TIME, random));
        }
        rounds.push(round);
    }
    let mut fault = |kind| Fault::new(kind, members, random);
    let rounds = rounds.into_iter();
    Vec::from_iter(rounds.map(|round| round.into_iter().map(&mut fault).collect()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn seed_decides_the_faults() {
        assert_eq!(plan(1, 5, 250, true), plan(1, 5, 250, true));
        assert_ne!(plan(1, 5, 250, true), plan(2, 5, 250, true));
    }

    #[test]
    fn short_run_has_every_kind_that_is_quick() {
        let rounds = plan(1, 3, 15, false);
        let kinds = BTreeSet::from_iter(rounds.iter().flatten().map(|fault| fault.kind));
        assert_eq!(kinds.len(), 15);
        assert!(!kinds.contains(&Kind::Backlog) && !kinds.contains(&Kind::Upgrade));
    }
}
