//! The API server's responses, each for a limited time.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

const ENTRIES_MAX: usize = 1_024;

/// Values with the times at which they expire.
#[derive(Default)]
pub(super) struct Cache<V>(Mutex<HashMap<String, (V, Instant)>>);

impl<V: Clone> Cache<V> {
    pub(super) fn get(&self, key: &str) -> Option<V> {
        let entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (value, expires) = entries.get(key)?;
        (Instant::now() < *expires).then(|| value.clone())
    }

    /// A full cache takes nothing until an entry expires.
    pub(super) fn insert(&self, key: String, value: V, lifetime: Duration) {
        let now = Instant::now();
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|_, (_, expires)| now < *expires);
        if entries.len() < ENTRIES_MAX {
            entries.insert(key, (value, now + lifetime));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn entries_expire_and_free_capacity() {
        let (cache, lifetime) = (Cache::default(), Duration::from_secs(30));
        (0..=ENTRIES_MAX).for_each(|key| cache.insert(key.to_string(), key, lifetime));
        assert_eq!((cache.get("0"), cache.get("1024")), (Some(0), None));
        tokio::time::advance(lifetime).await;
        assert_eq!(cache.get("1"), None);
        cache.insert("new".to_owned(), 7, lifetime);
        assert_eq!(cache.get("new"), Some(7));
    }
}
