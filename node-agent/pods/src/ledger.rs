//! The resources that the node has granted to its pods. A new or growing pod must fit into what is left.

use std::array::from_fn;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use fairlead_api::footprint::{self, Amounts, INFEASIBLE};
use tokio::sync::watch;

use crate::pod::Failure;

/// The resources of a [`Demand`], in its order.
const RESOURCES: [&str; 4] = ["pods", "cpu", "memory", "ephemeral-storage"];
/// For each of them, the reason of a pod that is rejected for its lack.
pub(crate) const OUT_OF: [&str; 4] = [
    "OutOfpods",
    "OutOfcpu",
    "OutOfmemory",
    "OutOfephemeral-storage",
];

/// Pods, thousandths of a processor, bytes of memory, and bytes of disk space.
type Demand = [i64; 4];

/// Why a pod cannot have its new resources now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    /// `Deferred` or `Infeasible`.
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

/// The requests of all pods of a node that have not ended.
pub(crate) struct Ledger {
    allocatable: Mutex<Amounts>,
    /// By uid.
    held: Mutex<BTreeMap<String, Demand>>,
    freed: watch::Sender<()>,
}

impl Ledger {
    pub(crate) fn new(allocatable: Amounts) -> Self {
        Self {
            allocatable: Mutex::new(allocatable),
            held: Mutex::default(),
            freed: watch::Sender::new(()),
        }
    }

    /// What all pods together may request.
    pub(crate) fn allocatable(&self) -> Amounts {
        lock(&self.allocatable).clone()
    }

    /// Pods keep what they hold, even if less is left.
    pub(crate) fn set_allocatable(&self, allocatable: Amounts) {
        *lock(&self.allocatable) = allocatable;
        self.freed.send_replace(());
    }

    /// Records what a new pod holds, if it fits.
    pub(crate) fn admit(&self, uid: &str, requests: &Amounts) -> Result<(), Failure> {
        let (capacity, wanted) = (in_units(&self.allocatable()), demand(requests));
        let mut held = lock(&self.held);
        let used = used_by_others(&held, uid);
        if let Some(at) = lacking(capacity, used, Demand::default(), wanted) {
            return Err(Failure::rejection(
                OUT_OF[at],
                &shortage(at, capacity, used, wanted),
            ));
        }
        held.insert(uid.to_owned(), wanted);
        Ok(())
    }

    /// Records what a pod holds, whether or not it fits.
    pub(crate) fn hold(&self, uid: &str, requests: &Amounts) {
        let now = demand(requests);
        let before = lock(&self.held).insert(uid.to_owned(), now);
        if before.is_some_and(|before| before.iter().zip(now).any(|(old, new)| new < *old)) {
            self.freed.send_replace(());
        }
    }

    /// Lets a pod grow to `requests`. What it shrinks by stays held until the next [`Self::hold`].
    pub(crate) fn grow(&self, uid: &str, requests: &Amounts) -> Result<(), Refusal> {
        let (capacity, wanted) = (in_units(&self.allocatable()), demand(requests));
        let mut held = lock(&self.held);
        let own = held.get(uid).copied().unwrap_or_default();
        check(capacity, used_by_others(&held, uid), own, wanted)?;
        held.insert(uid.to_owned(), from_fn(|at| own[at].max(wanted[at])));
        Ok(())
    }

    /// The thousandths of a processor that a pod holds.
    pub(crate) fn cpu_millis(&self, uid: &str) -> i64 {
        let [_, cpu, ..] = lock(&self.held).get(uid).copied().unwrap_or_default();
        cpu
    }

    pub(crate) fn release(&self, uid: &str) {
        if lock(&self.held).remove(uid).is_some() {
            self.freed.send_replace(());
        }
    }

    /// Signals that a deferred resize may fit now.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.freed.subscribe()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn in_units(amounts: &Amounts) -> Demand {
    let [pods, cpu, memory, disk] = RESOURCES.map(|name| footprint::of(amounts, name));
    [pods.value(), cpu.millis(), memory.value(), disk.value()]
}

/// That of one pod.
fn demand(requests: &Amounts) -> Demand {
    let [_, cpu, memory, disk] = in_units(requests);
    [1, cpu, memory, disk]
}

fn used_by_others(held: &BTreeMap<String, Demand>, uid: &str) -> Demand {
    let others = held.iter().filter(|(other, _)| *other != uid);
    others.fold(Demand::default(), |sum, (_, one)| {
        from_fn(|at| sum[at].saturating_add(one[at]))
    })
}

/// The first resource that does not fit. Only growth is checked, so a pod on an overfull node can still shrink.
/// `used` is what the other pods hold.
fn lacking(capacity: Demand, used: Demand, own: Demand, wanted: Demand) -> Option<usize> {
    (0..RESOURCES.len())
        .find(|&at| wanted[at] > own[at] && wanted[at].saturating_add(used[at]) > capacity[at])
}

fn shortage(at: usize, capacity: Demand, used: Demand, wanted: Demand) -> String {
    format!(
        "Node didn't have enough resource: {}, requested: {}, used: {}, capacity: {}",
        RESOURCES[at], wanted[at], used[at], capacity[at]
    )
}

/// Checks a resize.
fn check(capacity: Demand, used: Demand, own: Demand, wanted: Demand) -> Result<(), Refusal> {
    if let Some(at) = lacking(capacity, Demand::default(), own, wanted) {
        return Err(Refusal {
            reason: INFEASIBLE,
            message: format!(
                "Node didn't have enough capacity: {}, requested: {}, capacity: {}",
                RESOURCES[at], wanted[at], capacity[at]
            ),
        });
    }
    lacking(capacity, used, own, wanted).map_or(Ok(()), |at| {
        Err(Refusal {
            reason: "Deferred",
            message: shortage(at, capacity, used, wanted),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_growth_must_fit_beside_the_other_pods() {
        for (used, own, wanted, expected) in [
            ([4, 4], [1, 1], [6, 6], None),
            ([4, 4], [1, 1], [7, 1], Some("Deferred")),
            ([4, 4], [1, 1], [7, 11], Some("Infeasible")),
            ([20, 4], [5, 1], [4, 2], None),
        ] {
            let [capacity, used, own, wanted] =
                [[10, 10], used, own, wanted].map(|[cpu, memory]| [0, cpu, memory, 0]);
            let refusal = check(capacity, used, own, wanted).err();
            assert_eq!(refusal.map(|one| one.reason), expected, "{wanted:?}");
        }
    }
}
