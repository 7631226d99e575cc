//! Runs the slow hashes of passwords, away from the workers.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    sync::{Arc, PoisonError, Weak},
};

use fairlead_proto_proxy::Origin;
use fairlead_routing::PasswordCheck;
use tokio::{
    sync::{Mutex, Semaphore},
    task::spawn_blocking,
};

/// A namespace's objects are spread over queues that take turns, so guessing at one route delays the logins of few
/// others.
const QUEUES: usize = 32;
const QUEUE_LENGTH_MAX: usize = 128;

/// Checks one password at a time, so wrong ones can cost at most one core. Namespaces take turns, however many objects
/// they have.
#[derive(Default)]
pub(crate) struct Passwords {
    /// A share lasts while its namespace has a check waiting.
    shares: std::sync::Mutex<HashMap<String, Weak<Share>>>,
    hasher: RandomState,
    running: Arc<Mutex<()>>,
}

/// The checks of one namespace.
#[derive(Default)]
struct Share {
    queues: [Queue; QUEUES],
    front: Mutex<()>,
}

struct Queue {
    permits: Semaphore,
    front: Mutex<()>,
}

impl Passwords {
    /// Whether the password is right. `None` if the queue is full.
    pub(crate) async fn check(&self, origin: &Origin, check: PasswordCheck) -> Option<bool> {
        self.run(origin, move || check.run()).await
    }

    async fn run(
        &self,
        origin: &Origin,
        check: impl FnOnce() -> bool + Send + 'static,
    ) -> Option<bool> {
        let share = self.share_of(&origin.namespace);
        let queue = &share.queues[self.hasher.hash_one(&origin.name) as usize % QUEUES];
        let _permit = queue.permits.try_acquire().ok()?;
        let _front_of_queue = queue.front.lock().await;
        let _front_of_share = share.front.lock().await;
        // The thread holds this, because it runs on if the client leaves.
        let running = self.running.clone().lock_owned().await;
        let checked = spawn_blocking(move || {
            let _running = running;
            check()
        });
        checked.await.ok()
    }

    fn share_of(&self, namespace: &str) -> Arc<Share> {
        let mut shares = self.shares.lock().unwrap_or_else(PoisonError::into_inner);
        shares
            .get(namespace)
            .and_then(Weak::upgrade)
            .unwrap_or_else(|| {
                shares.retain(|_, share| share.strong_count() > 0);
                let share = Arc::<Share>::default();
                shares.insert(namespace.to_owned(), Arc::downgrade(&share));
                share
            })
    }
}

impl Default for Queue {
    fn default() -> Self {
        Self {
            permits: Semaphore::new(QUEUE_LENGTH_MAX),
            front: Mutex::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn login_waits_for_one_check_of_a_namespace_with_many_objects() {
        let passwords = Arc::new(Passwords::default());
        let (ran, order) = mpsc::channel();
        let busy = passwords.running.lock().await;
        let mut checks = Vec::new();
        for (number, namespace) in ["noisy"; 20].into_iter().chain(["quiet"]).enumerate() {
            let origin = Origin {
                namespace: namespace.to_owned(),
                name: number.to_string(),
                ..Origin::default()
            };
            let (passwords, ran) = (Arc::clone(&passwords), ran.clone());
            let check = move || ran.send(namespace).is_ok();
            checks.push(tokio::spawn(
                async move { passwords.run(&origin, check).await },
            ));
        }
        // It runs once all earlier tasks wait in their queues.
        tokio::spawn(async {}).await.unwrap();
        drop(busy);
        for check in checks {
            assert_eq!(check.await.unwrap(), Some(true));
        }
        assert_eq!(order.try_iter().position(|one| one == "quiet"), Some(1));
    }
}
