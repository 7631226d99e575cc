//! Divides a limited thing among owners, such as namespaces. While there is capacity, an owner may use all of it. When
//! there is none, the owner that holds the most gives way.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Poll, Waker},
};

/// Sorts `items` so that the last always belongs to the owner that takes the most, also after the last was removed.
/// `share` returns an item's owner and its amount.
///
/// The items of one owner keep their order, so list first what it should keep longest. Admit from the front, or remove
/// from the back.
pub fn sort_in_turns<T, Owner: Ord>(items: &mut Vec<T>, share: impl Fn(&T) -> (Owner, usize)) {
    let mut totals = BTreeMap::<Owner, usize>::new();
    // What its owner takes once the later items have gone.
    let mut ranked = Vec::from_iter(items.drain(..).map(|item| {
        let (owner, amount) = share(&item);
        let total = totals.entry(owner).or_default();
        *total = total.saturating_add(amount);
        (*total, item)
    }));
    ranked.sort_by_key(|(total, _)| *total);
    items.extend(ranked.into_iter().map(|(_, item)| item));
}

/// A fixed number of permits for work in progress, such as connections.
pub struct Permits<Owner> {
    capacity: usize,
    taken: Arc<Mutex<Taken<Owner>>>,
}

struct Taken<Owner> {
    count: usize,
    /// The number of the newest permit.
    newest: u64,
    /// The permits that can be lost, by their numbers. No owner is listed without one.
    of_owners: BTreeMap<Owner, BTreeMap<u64, Waker>>,
    /// The same owners. The last one gives way first.
    ranking: BTreeMap<Rank, Owner>,
    /// The permits that cannot be lost.
    secured: BTreeSet<u64>,
}

/// How many permits an owner can lose, and the number of the oldest.
type Rank = (usize, Reverse<u64>);

/// One of the [`Permits`]. Dropping it frees it.
pub struct Permit<Owner: Ord> {
    taken: Arc<Mutex<Taken<Owner>>>,
    owner: Owner,
    number: u64,
}

impl<Owner: Ord + Clone> Permits<Owner> {
    /// All `capacity` permits are free.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        let taken = Taken {
            count: 0,
            newest: 0,
            of_owners: BTreeMap::new(),
            ranking: BTreeMap::new(),
            secured: BTreeSet::new(),
        };
        Self {
            capacity,
            taken: Arc::new(Mutex::new(taken)),
        }
    }

    /// Takes a free permit, or else the oldest permit of the owner that holds the most. Returns `None` if `owner` has a
    /// permit already, and would then hold more than that owner.
    #[must_use]
    pub fn take(&self, owner: Owner) -> Option<Permit<Owner>> {
        self.take_or(owner, |_| None)
    }

    /// As [`take`](Self::take), but an owner that would be refused loses its own oldest permit instead. That suits an
    /// owner that may stand for several clients, such as an address. Returns `None` only if all permits are secured.
    #[must_use]
    pub fn take_anyway(&self, owner: Owner) -> Option<Permit<Owner>> {
        self.take_or(owner, |own| own.keys().next().copied())
    }

    /// `sacrifice` chooses among the owner's own permits, if no other owner gives way.
    fn take_or(
        &self,
        owner: Owner,
        sacrifice: fn(&BTreeMap<u64, Waker>) -> Option<u64>,
    ) -> Option<Permit<Owner>> {
        let mut taken = lock(&self.taken);
        let mut displaced = None;
        if taken.count >= self.capacity {
            let (loser, number) = match taken.loser_to(&owner) {
                Some(found) => found,
                None => (owner.clone(), sacrifice(taken.of_owners.get(&owner)?)?),
            };
            displaced = taken.remove(&loser, number);
        } else {
            taken.count += 1;
        }
        taken.newest += 1;
        let number = taken.newest;
        taken.add(&owner, number);
        drop(taken);
        if let Some(waker) = displaced {
            waker.wake();
        }
        Some(Permit {
            taken: Arc::clone(&self.taken),
            owner,
            number,
        })
    }
}

impl<Owner: Ord> Taken<Owner> {
    fn loser_to(&self, newcomer: &Owner) -> Option<(Owner, u64)>
    where
        Owner: Clone,
    {
        let own = self.of_owners.get(newcomer).map_or(0, BTreeMap::len);
        let (&(count, Reverse(oldest)), owner) = self.ranking.last_key_value()?;
        (own == 0 || count > own + 1).then(|| (owner.clone(), oldest))
    }

    fn add(&mut self, owner: &Owner, number: u64)
    where
        Owner: Clone,
    {
        let held = self.of_owners.entry(owner.clone()).or_default();
        let ranked = rank(held).and_then(|before| self.ranking.remove(&before));
        held.insert(number, Waker::noop().clone());
        let ranked = ranked.unwrap_or_else(|| owner.clone());
        self.ranking.extend(rank(held).zip(Some(ranked)));
    }

    /// Takes a permit off its owner's list. It still counts as taken.
    fn remove(&mut self, owner: &Owner, number: u64) -> Option<Waker> {
        let held = self.of_owners.get_mut(owner)?;
        let before = rank(held)?;
        let waker = held.remove(&number)?;
        let ranked = self.ranking.remove(&before);
        self.ranking.extend(rank(held).zip(ranked));
        if held.is_empty() {
            self.of_owners.remove(owner);
        }
        Some(waker)
    }
}

fn rank(held: &BTreeMap<u64, Waker>) -> Option<Rank> {
    let (oldest, _) = held.first_key_value()?;
    Some((held.len(), Reverse(*oldest)))
}

impl<Owner: Ord> Permit<Owner> {
    /// Runs `work`. If another owner takes the place meanwhile, drops the work and returns `None`.
    pub async fn hold<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        poll_fn(|context| {
            if self.is_held(context.waker()) {
                work.as_mut().poll(context).map(Some)
            } else {
                Poll::Ready(None)
            }
        })
        .await
    }

    /// From now on nobody can take this permit, and it no longer counts against its owner. That suits a client that has
    /// proved who it is.
    pub fn secure(&self) {
        let mut taken = lock(&self.taken);
        if taken.remove(&self.owner, self.number).is_some() {
            taken.secured.insert(self.number);
        }
    }

    /// If the permit is lost later, `waker` is woken.
    fn is_held(&self, waker: &Waker) -> bool {
        let mut taken = lock(&self.taken);
        let held = taken.of_owners.get_mut(&self.owner);
        if let Some(known) = held.and_then(|held| held.get_mut(&self.number)) {
            known.clone_from(waker);
            return true;
        }
        taken.secured.contains(&self.number)
    }
}

impl<Owner: Ord> Drop for Permit<Owner> {
    fn drop(&mut self) {
        let mut taken = lock(&self.taken);
        let waker = taken.remove(&self.owner, self.number);
        if waker.is_some() || taken.secured.remove(&self.number) {
            taken.count -= 1;
        }
        // Dropping a waker may drop a task, and with it another permit.
        drop(taken);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::{
        future::pending,
        sync::atomic::{AtomicBool, Ordering},
        task::{Context, Wake},
    };

    use super::*;

    #[test]
    fn owners_take_turns_by_their_amounts() {
        let mut items = vec![('a', 3), ('a', 1), ('a', 4), ('b', 5), ('b', 1)];
        sort_in_turns(&mut items, |item| *item);
        assert_eq!(items, [('a', 3), ('a', 1), ('b', 5), ('b', 1), ('a', 4)]);
    }

    /// Each letter asks for one of four permits. A dash stands for a permit that was refused or lost.
    #[test]
    fn owner_with_the_most_permits_gives_way() {
        for (askers, expected) in [
            ("aaaaa", "aaaa-"),
            ("aaaab", "-aaab"),
            ("aaaabbb", "--aabb-"),
            ("aaaabba", "--aabb-"),
            ("abbbc", "a-bbc"),
            ("abcde", "-bcde"),
            ("abcda", "abcd-"),
        ] {
            let permits = Permits::new(4);
            let taken = Vec::from_iter(askers.chars().map(|owner| permits.take(owner)));
            let holder = |permit: &Option<Permit<char>>| match permit {
                Some(permit) if permit.is_held(Waker::noop()) => permit.owner,
                Some(_) | None => '-',
            };
            assert_eq!(String::from_iter(taken.iter().map(holder)), expected);
            drop(taken);
            let taken = lock(&permits.taken);
            assert_eq!((taken.count, taken.ranking.len()), (0, 0), "{askers}");
        }
    }

    #[test]
    fn freed_and_secured_permits_do_not_count_against_their_owner() {
        let permits = Permits::new(5);
        let [a1, a2, a3, b1, b2] = ['a', 'a', 'a', 'b', 'b'].map(|it| permits.take(it).unwrap());
        a1.secure();
        drop(a2);
        let _others = ['c', 'd'].map(|owner| permits.take(owner).unwrap());
        let held = [a1, a3, b1, b2].map(|permit| permit.is_held(Waker::noop()));
        assert_eq!(held, [true, true, false, true]);
    }

    #[test]
    fn work_ends_when_its_permit_is_lost() {
        struct Flag(AtomicBool);
        impl Wake for Flag {
            fn wake(self: Arc<Self>) {
                self.0.store(true, Ordering::SeqCst);
            }
        }
        let flag = Arc::new(Flag(AtomicBool::new(false)));
        let waker = Waker::from(Arc::clone(&flag));
        let mut context = Context::from_waker(&waker);
        let permits = Permits::new(1);
        let first = permits.take('a').unwrap();
        let mut work = pin!(first.hold(pending::<()>()));
        assert_eq!(work.as_mut().poll(&mut context), Poll::Pending);
        let second = permits.take('b').unwrap();
        assert!(flag.0.load(Ordering::SeqCst));
        assert_eq!(work.as_mut().poll(&mut context), Poll::Ready(None));

        second.secure();
        assert!(permits.take('c').is_none());
        drop(second);
        assert!(permits.take('c').is_some());
    }
}
