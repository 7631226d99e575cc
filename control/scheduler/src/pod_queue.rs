//! The pods that wait for a node: those to try now, by priority and then by age; those that were just refused and
//! back off; those that wait for the cluster to change.
//!
//! Within a priority, new pods and refused ones take turns. One change can wake thousands that still fit nowhere.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    ops::BitOr,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use fairlead_api::BackOff;
use fairlead_objects::ObjectName;
use tokio::{sync::Notify, time::Instant};

/// How often an unchanged refusal is reported again, so that its event does not expire.
const REMINDER_PERIOD: Duration = Duration::from_secs(300);

/// A set of reasons for which pods fit nowhere. A change wakes only the pods whose reasons it may remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Causes(u8);

impl Causes {
    /// The nodes' labels and taints, or a lack of nodes.
    pub(crate) const NODES: Self = Self(1);
    /// Resources and host ports.
    pub(crate) const CAPACITY: Self = Self(2);
    /// Affinity between pods, and topology spread.
    pub(crate) const PEERS: Self = Self(4);
    pub(crate) const STORAGE: Self = Self(8);
    /// A full subnet.
    pub(crate) const ADDRESSES: Self = Self(16);
    /// A lack of free devices.
    pub(crate) const DEVICES: Self = Self(32);
    /// A ResourceClaim that is missing, full or faulty.
    pub(crate) const CLAIMS: Self = Self(64);
    /// All that another pod can be to blame for.
    pub(crate) const OTHER_PODS: Self = Self(2 | 4 | 8 | 16);
    pub(crate) const ALL: Self = Self(u8::MAX);

    pub(crate) fn overlaps(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

impl BitOr for Causes {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// See the [module](self).
pub(crate) struct PodQueue {
    /// The first wait after a refusal, and the longest.
    back_off: BackOff,
    state: Mutex<Waiting>,
    wake: Notify,
}

/// A pod that has left the queue for an attempt.
#[derive(Clone)]
pub(crate) struct Turn {
    pub(crate) name: ObjectName,
    pub(crate) priority: i32,
    /// [`Waiting::serial`] when it left.
    began: u64,
}

/// A pod's priority, its round, and its serial. A round has at most one new pod and one refused pod.
type Rank = (Reverse<i32>, u64, u64);

#[derive(Default)]
struct Refusals {
    count: u32,
    reported: Option<Instant>,
}

#[derive(Default)]
struct Waiting {
    active: BTreeMap<Rank, ObjectName>,
    /// The round of the last turn.
    round: u64,
    /// The latest rounds that a new pod and a refused pod have got.
    last_rounds: [u64; 2],
    backing_off: BTreeMap<(Instant, u64), (ObjectName, i32)>,
    /// With the end of each pod's back-off, and its priority.
    parked: HashMap<Causes, HashMap<ObjectName, (Instant, i32)>>,
    positions: HashMap<ObjectName, Position>,
    refusals: HashMap<ObjectName, Refusals>,
    /// The serial of the latest change of each kind.
    changes: HashMap<Causes, u64>,
    serial: u64,
}

/// A pod's key in one of the three lists.
enum Position {
    Active(Rank),
    BackingOff((Instant, u64)),
    Parked(Causes),
}

impl PodQueue {
    pub(crate) fn new(back_off: BackOff) -> Self {
        Self {
            back_off,
            state: Mutex::default(),
            wake: Notify::new(),
        }
    }

    /// A pod to try now.
    pub(crate) fn add(&self, name: ObjectName, priority: i32) {
        self.state().activate(name, priority);
        self.wake.notify_one();
    }

    /// A pod that needs no node any more.
    pub(crate) fn remove(&self, name: &ObjectName) {
        let mut state = self.state();
        state.take_out(name);
        state.refusals.remove(name);
    }

    /// Whether a pod waits for its turn.
    pub(crate) fn is_busy(&self) -> bool {
        !self.state().active.is_empty()
    }

    /// The next pod to try.
    pub(crate) async fn next(&self) -> Turn {
        loop {
            let wake = self.wake.notified();
            let due = {
                let mut state = self.state();
                state.promote(Instant::now());
                if let Some(((Reverse(priority), round, _), name)) = state.active.pop_first() {
                    state.round = round;
                    state.positions.remove(&name);
                    return Turn {
                        name,
                        priority,
                        began: state.serial,
                    };
                }
                state.backing_off.keys().next().map(|(at, _)| *at)
            };
            match due {
                Some(at) => {
                    // Either is a reason to look again.
                    let _ = tokio::time::timeout_at(at, wake).await;
                }
                None => wake.await,
            }
        }
    }

    /// A pod that no node could take. If one of its causes may have gone during its turn, it is tried again after its
    /// back-off; otherwise it waits for such a change.
    pub(crate) fn park(&self, turn: Turn, causes: Causes) {
        let Turn {
            name,
            priority,
            began,
        } = turn;
        let mut state = self.state();
        // The pod itself has changed meanwhile, and has another turn.
        if state.positions.contains_key(&name) {
            return;
        }
        let refusals = state.refusals.entry(name.clone()).or_default();
        refusals.count += 1;
        let until = Instant::now() + self.back_off.after(refusals.count);
        if state
            .changes
            .iter()
            .any(|(changed, at)| changed.overlaps(causes) && *at > began)
        {
            state.back_off(name, priority, until);
            self.wake.notify_one();
        } else {
            state
                .positions
                .insert(name.clone(), Position::Parked(causes));
            state
                .parked
                .entry(causes)
                .or_default()
                .insert(name, (until, priority));
        }
    }

    /// Whether a parked pod's refusal is to be reported now. If it `is_known`, only an occasional reminder is.
    pub(crate) fn takes_report(&self, name: &ObjectName, is_known: bool) -> bool {
        let mut state = self.state();
        let Some(Refusals { reported, .. }) = state.refusals.get_mut(name) else {
            return true;
        };
        let is_due = !is_known || reported.is_none_or(|at| at.elapsed() >= REMINDER_PERIOD);
        if is_due {
            *reported = Some(Instant::now());
        }
        is_due
    }

    /// The cluster has changed so that these causes may be gone.
    pub(crate) fn wake(&self, changed: Causes) {
        let mut state = self.state();
        let serial = state.next_serial();
        state.changes.insert(changed, serial);
        let woken = Vec::from_iter(
            state
                .parked
                .extract_if(|causes, _| causes.overlaps(changed)),
        );
        for (name, (until, priority)) in woken.into_iter().flat_map(|(_, pods)| pods) {
            state.back_off(name, priority, until);
            self.wake.notify_one();
        }
    }

    fn state(&self) -> MutexGuard<'_, Waiting> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Waiting {
    fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    fn take_out(&mut self, name: &ObjectName) {
        match self.positions.remove(name) {
            Some(Position::Active(key)) => drop(self.active.remove(&key)),
            Some(Position::BackingOff(key)) => drop(self.backing_off.remove(&key)),
            Some(Position::Parked(causes)) => {
                self.parked.entry(causes).or_default().remove(name);
            }
            None => {}
        }
    }

    fn activate(&mut self, name: ObjectName, priority: i32) {
        if matches!(self.positions.get(&name), Some(Position::Active(_))) {
            return;
        }
        self.take_out(&name);
        let last = &mut self.last_rounds[usize::from(self.refusals.contains_key(&name))];
        *last = self.round.max(*last) + 1;
        let key = (Reverse(priority), *last, self.next_serial());
        self.positions.insert(name.clone(), Position::Active(key));
        self.active.insert(key, name);
    }

    fn back_off(&mut self, name: ObjectName, priority: i32, until: Instant) {
        let key = (until, self.next_serial());
        self.positions
            .insert(name.clone(), Position::BackingOff(key));
        self.backing_off.insert(key, (name, priority));
    }

    fn promote(&mut self, now: Instant) {
        while let Some(entry) = self
            .backing_off
            .first_entry()
            .filter(|entry| entry.key().0 <= now)
        {
            let (name, priority) = entry.remove();
            self.activate(name, priority);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(pods: &[(&str, i32)]) -> PodQueue {
        let queue = PodQueue::new(BackOff::from_secs(1, 10));
        for (name, priority) in pods {
            queue.add(ObjectName::new("shop", *name), *priority);
        }
        queue
    }

    /// After how many seconds the next pod comes, if any does.
    async fn wait(queue: &PodQueue) -> Option<(u64, Turn)> {
        let began = Instant::now();
        let turn = tokio::time::timeout(Duration::from_secs(600), queue.next())
            .await
            .ok()?;
        Some((began.elapsed().as_secs(), turn))
    }

    #[tokio::test]
    async fn higher_priority_comes_first_then_the_older() {
        let queue = queue(&[("a", 0), ("b", 0), ("c", 10)]);
        for expected in ["c", "a", "b"] {
            assert_eq!(queue.next().await.name.name, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn new_pods_take_turns_with_woken_ones() {
        let queue = queue(&[("old-1", 0), ("old-2", 0), ("old-3", 0), ("old-4", 0)]);
        for _ in 0..4 {
            queue.park(queue.next().await, Causes::CAPACITY);
        }
        queue.wake(Causes::CAPACITY);
        let mut order = vec![queue.next().await.name.name];
        for name in ["new-1", "new-2"] {
            queue.add(ObjectName::new("shop", name), 0);
        }
        for _ in 0..5 {
            order.push(queue.next().await.name.name);
        }
        let kinds = Vec::from_iter(order.iter().map(|name| &name[..3]));
        assert_eq!(kinds, ["old", "old", "new", "old", "new", "old"]);
    }

    #[tokio::test(start_paused = true)]
    async fn known_refusal_is_reported_only_as_a_reminder() {
        let (queue, name) = (queue(&[("a", 0)]), ObjectName::new("shop", "a"));
        queue.park(queue.next().await, Causes::CAPACITY);
        for (after_s, is_known, is_reported) in [
            (0, true, true),
            (30, true, false),
            (30, false, true),
            (299, true, false),
            (1, true, true),
        ] {
            tokio::time::advance(Duration::from_secs(after_s)).await;
            assert_eq!(queue.takes_report(&name, is_known), is_reported);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_change_that_could_help_wakes_a_pod() {
        for (changed, is_early, is_woken) in [
            (Causes::CAPACITY, false, true),
            (Causes::CAPACITY, true, true),
            (Causes::OTHER_PODS, false, true),
            (Causes::PEERS, false, false),
            (Causes::STORAGE, true, false),
        ] {
            let queue = queue(&[("a", 0)]);
            let turn = queue.next().await;
            if is_early {
                queue.wake(changed);
            }
            queue.park(turn, Causes::NODES | Causes::CAPACITY);
            if !is_early {
                queue.wake(changed);
            }
            assert_eq!(
                wait(&queue).await.is_some(),
                is_woken,
                "{changed:?} {is_early}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn back_off_doubles_until_the_pod_is_removed() {
        let queue = queue(&[("a", 0)]);
        for expected_s in [0, 1, 2, 4, 8, 10, 10] {
            let (waited_s, turn) = wait(&queue).await.unwrap();
            assert_eq!(waited_s, expected_s);
            queue.park(turn, Causes::CAPACITY);
            queue.wake(Causes::ALL);
        }
        queue.remove(&ObjectName::new("shop", "a"));
        assert!(wait(&queue).await.is_none());
    }
}
