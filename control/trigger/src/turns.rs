//! Gives each namespace the same share of the leader's questions to registries.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::{
    sync::Semaphore,
    time::{Instant, sleep_until},
};

/// A namespace has at most this many questions open, and begins at most this many in a second.
pub(crate) const QUESTIONS_MAX: usize = 5;
const TURN_MIN: Duration = Duration::from_secs(1);

/// The free turns of the namespaces that have a question.
#[derive(Default)]
pub(crate) struct Turns(Mutex<HashMap<String, Arc<Semaphore>>>);

impl Turns {
    /// Runs `question` once the namespace's earlier ones leave room for it.
    pub(crate) async fn take<T>(&self, namespace: &str, question: impl Future<Output = T>) -> T {
        let turn = self.of(namespace).acquire_owned().await;
        let end = Instant::now() + TURN_MIN;
        let response = question.await;
        tokio::spawn(async move {
            sleep_until(end).await;
            drop(turn);
        });
        response
    }

    fn of(&self, namespace: &str) -> Arc<Semaphore> {
        let mut namespaces = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        namespaces.retain(|_, turns| Arc::strong_count(turns) > 1);
        let turns = namespaces.entry(namespace.to_owned());
        Arc::clone(turns.or_insert_with(|| Arc::new(Semaphore::new(QUESTIONS_MAX))))
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn busy_namespace_waits_and_delays_no_other() {
        for (response_s, last_s) in [(0, 2), (60, 120)] {
            let (turns, start) = (Turns::default(), Instant::now());
            let namespaces = ["busy"; 11].into_iter().chain(["quiet"]);
            let asked = namespaces.map(|namespace| {
                turns.take(namespace, async move {
                    let waited = start.elapsed().as_secs();
                    tokio::time::sleep(Duration::from_secs(response_s)).await;
                    waited
                })
            });
            let waited = join_all(asked).await;
            assert_eq!([waited[4], waited[10], waited[11]], [0, last_s, 0]);
        }
    }
}
