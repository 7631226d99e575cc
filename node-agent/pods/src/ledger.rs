//! The CPU and memory that the node has granted to its pods. A pod may grow only into what is left.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use fairlead_api::footprint::{self, Amounts, INFEASIBLE};
use tokio::sync::watch;

/// The resources of a [`Demand`], in its order.
const RESOURCES: [&str; 2] = ["cpu", "memory"];

/// Thousandths of a processor, and bytes of memory.
type Demand = [i64; 2];

/// Why a pod cannot have its new resources now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    /// `Deferred` or `Infeasible`.
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

/// The requests of all pods of a node that have not ended.
pub(crate) struct Ledger {
    capacity: Demand,
    /// By uid.
    held: Mutex<BTreeMap<String, Demand>>,
    freed: watch::Sender<()>,
}

impl Ledger {
    pub(crate) fn new(allocatable: &Amounts) -> Self {
        Self {
            capacity: demand(allocatable),
            held: Mutex::default(),
            freed: watch::Sender::new(()),
        }
    }

    /// Records what a pod holds, whether or not it fits: placing new pods is the scheduler's decision.
    pub(crate) fn hold(&self, uid: &str, requests: &Amounts) {
        let now = demand(requests);
        let before = self.held().insert(uid.to_owned(), now);
        if before.is_some_and(|before| before.iter().zip(now).any(|(old, new)| new < *old)) {
            self.freed.send_replace(());
        }
    }

    /// Lets a pod grow to `requests`. What it shrinks by stays held until the next [`Self::hold`].
    pub(crate) fn grow(&self, uid: &str, requests: &Amounts) -> Result<(), Refusal> {
        let (mut held, wanted) = (self.held(), demand(requests));
        let own = held.get(uid).copied().unwrap_or_default();
        let others = held.iter().filter(|(other, _)| *other != uid);
        let used = others.fold([0i64; 2], |sum, (_, one)| {
            [0, 1].map(|index| sum[index].saturating_add(one[index]))
        });
        check(self.capacity, used, own, wanted)?;
        held.insert(
            uid.to_owned(),
            [0, 1].map(|index| own[index].max(wanted[index])),
        );
        Ok(())
    }

    pub(crate) fn release(&self, uid: &str) {
        if self.held().remove(uid).is_some() {
            self.freed.send_replace(());
        }
    }

    /// Signals that a deferred resize may fit now.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.freed.subscribe()
    }

    fn held(&self) -> MutexGuard<'_, BTreeMap<String, Demand>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn demand(requests: &Amounts) -> Demand {
    let [cpu, memory] = RESOURCES.map(|name| footprint::of(requests, name));
    [cpu.millis(), memory.value()]
}

/// Only growth is checked, so a pod on an overfull node can still shrink. `used` is what the other pods hold.
fn check(capacity: Demand, used: Demand, own: Demand, wanted: Demand) -> Result<(), Refusal> {
    let lacking = |used: Demand| {
        (0..RESOURCES.len())
            .find(|&at| wanted[at] > own[at] && wanted[at].saturating_add(used[at]) > capacity[at])
    };
    if let Some(at) = lacking([0; 2]) {
        return Err(Refusal {
            reason: INFEASIBLE,
            message: format!(
                "Node didn't have enough capacity: {}, requested: {}, capacity: {}",
                RESOURCES[at], wanted[at], capacity[at]
            ),
        });
    }
    lacking(used).map_or(Ok(()), |at| {
        Err(Refusal {
            reason: "Deferred",
            message: format!(
                "Node didn't have enough resource: {}, requested: {}, used: {}, capacity: {}",
                RESOURCES[at], wanted[at], used[at], capacity[at]
            ),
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
            let refusal = check([10, 10], used, own, wanted).err();
            assert_eq!(refusal.map(|one| one.reason), expected, "{wanted:?}");
        }
    }
}
