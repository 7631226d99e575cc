//! Searches the logs of the node's pods, those that have left it included.
//!
//! A search advances in short steps on blocking threads, and only while its reply is being read. So a slow client holds
//! no thread, and the search ends when it is dropped.

mod merge;
mod progress;
mod reader;
mod selection;

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use fairlead_views::logs::{Item, Search};
use jiff::Timestamp;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use self::progress::{Next, Progress};
use super::store::LogStore;
use super::{CHUNK_BYTES, FOLLOW_INTERVAL};

/// All searches together take at most this many processors.
const THREADS: usize = 2;
const SEARCHES_PER_NAMESPACE: usize = 16;
/// A search without a line says this often that it goes on.
const ALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// The limits that a node's searches share.
pub(super) struct Limits {
    threads: Arc<Semaphore>,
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
    fn admit(&self, namespace: &str) -> Result<Arc<str>, String> {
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

/// A running search.
pub struct LogSearch {
    /// `None` after a step has panicked or was abandoned.
    progress: Option<Progress>,
    next: Next,
    threads: Arc<Semaphore>,
    _admitted: Arc<str>,
}

impl LogSearch {
    /// Begins a search.
    ///
    /// # Errors
    /// A sentence for the user if the search is malformed, or its namespace has too many.
    pub fn new(store: Arc<LogStore>, search: Search) -> Result<Self, String> {
        Ok(Self {
            _admitted: store.searches.admit(&search.namespace)?,
            threads: Arc::clone(&store.searches.threads),
            progress: Some(Progress::new(store, search, Timestamp::now())?),
            next: Next::Now,
        })
    }

    /// The next encoded items, or `None` at the end.
    ///
    /// # Errors
    /// A step has panicked.
    pub async fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, String> {
        let broken = || "the search has failed: the agent's log says why".to_owned();
        let (begun, mut chunk) = (Instant::now(), Vec::new());
        loop {
            let mut progress = self.progress.take().ok_or_else(broken)?;
            while chunk.len() < CHUNK_BYTES
                && let Some(item) = progress.ready.pop_front()
            {
                item.encode(&mut chunk);
            }
            if chunk.is_empty() && self.next != Next::Never && begun.elapsed() >= ALIVE_INTERVAL {
                Item::Alive.encode(&mut chunk);
            }
            if !chunk.is_empty() || self.next == Next::Never {
                self.progress = Some(progress);
                return Ok(Some(chunk).filter(|chunk| !chunk.is_empty()));
            }
            if self.next == Next::Later {
                sleep(FOLLOW_INTERVAL).await;
            }
            let thread = Arc::clone(&self.threads).acquire_owned().await;
            let stepped = spawn_blocking(move || {
                let _thread = thread;
                (progress.step(Timestamp::now()), Some(progress))
            });
            (self.next, self.progress) = stepped.await.map_err(|_| broken())?;
        }
    }
}

#[cfg(test)]
mod tests;
