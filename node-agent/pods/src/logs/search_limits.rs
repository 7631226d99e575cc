//! The limits on searches of logs.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::Semaphore;

/// All searches together take at most this many processors.
const THREADS: usize = 2;

pub(super) const SEARCHES_PER_NAMESPACE: usize = 16;

/// The limits that a node's searches share.
pub(super) struct Limits {
    pub(super) threads: Arc<Semaphore>,
    /// The namespace of each search.
    running: Mutex<Vec<Weak<str>>>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            threads: Arc::new(Semaphore::new(THREADS)),
            running: Mutex::default(),
        }
    }
}

impl Limits {
    /// The search counts until the result is dropped.
    pub(super) fn admit(&self, namespace: &str) -> Result<Arc<str>, String> {
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        running.retain(|search| search.strong_count() > 0);
        let all = running.iter().filter_map(Weak::upgrade);
        if all.filter(|other| **other == *namespace).count() >= SEARCHES_PER_NAMESPACE {
            return Err(format!(
                "{SEARCHES_PER_NAMESPACE} searches of namespace {namespace} are running: try again when one has ended"
            ));
        }
        let admitted: Arc<str> = namespace.into();
        running.push(Arc::downgrade(&admitted));
        Ok(admitted)
    }
}
