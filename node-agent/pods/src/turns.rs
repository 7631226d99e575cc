//! Limits how much work of one kind a namespace has at a time, because each takes memory and a CPU outside its quota.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// By namespace. Namespaces share no turns, so slow work delays only the one that has caused it.
#[derive(Default)]
pub(crate) struct Turns(Mutex<BTreeMap<String, Weak<Semaphore>>>);

impl Turns {
    /// The namespace's `count` turns.
    pub(crate) fn of(&self, namespace: &str, count: usize) -> Arc<Semaphore> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, turns| turns.strong_count() > 0);
        let turns = all.get(namespace).and_then(Weak::upgrade);
        let turns = turns.unwrap_or_else(|| Arc::new(Semaphore::new(count)));
        all.insert(namespace.to_owned(), Arc::downgrade(&turns));
        turns
    }

    /// Waits for the namespace's only turn. Returns `None` if the work is `cancelled` first.
    pub(crate) async fn take_only(
        &self,
        namespace: &str,
        cancelled: impl Future<Output = ()>,
    ) -> Option<OwnedSemaphorePermit> {
        let turns = self.of(namespace, 1);
        tokio::select! {
            biased;
            () = cancelled => None,
            turn = turns.acquire_owned() => turn.ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn only_the_same_namespace_waits_and_only_until_it_is_cancelled() {
        let turns = Turns::default();
        let attempt = |namespace: &str| {
            let taken = turns.take_only(namespace, pending()).now_or_never();
            taken.flatten()
        };
        let first = attempt("loud").unwrap();
        assert!(attempt("loud").is_none());
        assert!(attempt("quiet").is_some());
        assert!(turns.take_only("loud", ready(())).await.is_none());
        drop(first);
        assert!(attempt("loud").is_some());
    }
}
