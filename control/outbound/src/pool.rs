//! Idle connections, kept for the next request to the same endpoint.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use fairlead_http::Sender;
use fairlead_pki::Leaf;
use tokio::time::Instant;

use crate::{Body, Endpoint, Tls};

/// How long a connection may stay unused. Go's servers commonly close theirs after 90 s.
const IDLE_WAIT: Duration = Duration::from_secs(30);
/// Idle connections per key.
const IDLE_MAX: usize = 32;

/// Only requests that trust the same servers and show the same certificate share a connection.
pub(crate) type Key = (Endpoint, Option<Tls>, Option<Arc<Leaf>>);

struct Idle {
    sender: Sender<Body>,
    since: Instant,
}

/// Clones share the connections.
#[derive(Clone, Default)]
pub(crate) struct Pool {
    /// Oldest first. Each key has one task that expires its connections, and then removes the key.
    idle: Arc<Mutex<HashMap<Key, Vec<Idle>>>>,
}

impl Pool {
    /// The open connection that was used last.
    pub(crate) fn take(&self, key: &Key) -> Option<Sender<Body>> {
        let mut idle = self.lock();
        let connections = idle.get_mut(key)?;
        std::iter::from_fn(|| connections.pop())
            .map(|connection| connection.sender)
            .find(Sender::is_ready)
    }

    /// Keeps a connection once its current response has been read, unless it closes or is upgraded.
    pub(crate) fn keep(&self, key: Key, mut sender: Sender<Body>) {
        let pool = self.clone();
        tokio::spawn(async move {
            if sender.ready().await.is_ok() && pool.insert(&key, sender) {
                while let Some(next) = pool.expire(&key) {
                    tokio::time::sleep_until(next).await;
                }
            }
        });
    }

    /// Returns whether the key is new.
    fn insert(&self, key: &Key, sender: Sender<Body>) -> bool {
        let mut idle = self.lock();
        let is_new = !idle.contains_key(key);
        let connections = idle.entry(key.clone()).or_default();
        if connections.len() < IDLE_MAX {
            let since = Instant::now();
            connections.push(Idle { sender, since });
        }
        is_new
    }

    /// Closes a key's old connections, and returns when the next one is due.
    fn expire(&self, key: &Key) -> Option<Instant> {
        let mut idle = self.lock();
        let connections = idle.get_mut(key)?;
        connections.retain(|connection| connection.since.elapsed() < IDLE_WAIT);
        let next = connections.first().map(|oldest| oldest.since + IDLE_WAIT);
        if next.is_none() {
            idle.remove(key);
        }
        next
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Key, Vec<Idle>>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
