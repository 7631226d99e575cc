//! Bounds the forecasts that run at once, because each makes every node read a day of history.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

const TURNS_MAX: usize = 4;
const PER_NAMESPACE_MAX: usize = 2;

/// A namespace's further forecasts wait in its own lane, so they are never ahead of another namespace's.
pub(super) struct Turns {
    all: Semaphore,
    lanes: Mutex<BTreeMap<String, Arc<Semaphore>>>,
}

impl Turns {
    pub(super) const fn new() -> Self {
        Self {
            all: Semaphore::const_new(TURNS_MAX),
            lanes: Mutex::new(BTreeMap::new()),
        }
    }

    /// Waits for a turn, which lasts until the result is dropped.
    pub(super) async fn take(
        &self,
        namespace: &str,
    ) -> Option<(SemaphorePermit<'_>, OwnedSemaphorePermit)> {
        let own = self.lane(namespace).acquire_owned().await.ok()?;
        Some((self.all.acquire().await.ok()?, own))
    }

    fn lane(&self, namespace: &str) -> Arc<Semaphore> {
        let mut lanes = self.lanes.lock().unwrap_or_else(PoisonError::into_inner);
        lanes.retain(|_, lane| Arc::strong_count(lane) > 1);
        let lane = lanes.entry(namespace.to_owned());
        Arc::clone(lane.or_insert_with(|| Arc::new(Semaphore::new(PER_NAMESPACE_MAX))))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn busy_namespace_leaves_turns_to_the_others() {
        let turns = Turns::new();
        let take = |namespace: &str| turns.take(namespace).now_or_never().flatten();
        let held = ["a", "a", "a", "a", "b", "c", "d"].map(take);
        let got = held.each_ref().map(Option::is_some);
        assert_eq!(got, [true, true, false, false, true, true, false]);
        drop(held);
        assert!(take("a").is_some());
    }
}
