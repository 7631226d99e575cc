//! Searches the logs of the node's pods, those that have left it included.
//!
//! A search advances in short steps on blocking threads, and only while its reply is being read. So a slow client holds
//! no thread, and the search ends when it is dropped.

mod merge;
mod progress;
mod reader;
mod selection;

use std::sync::Arc;
use std::time::Duration;

use fairlead_views::logs::{Item, Search};
use jiff::Timestamp;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use self::progress::{Next, Progress};
use super::store::LogStore;
use super::{CHUNK_BYTES, FOLLOW_INTERVAL};

/// A search without a line says this often that it goes on.
const ALIVE_INTERVAL: Duration = Duration::from_secs(2);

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
    pub async fn new(store: Arc<LogStore>, search: Search) -> Result<Self, String> {
        let admitted = store.searches.admit(&search.namespace)?;
        let threads = Arc::clone(&store.searches.threads);
        // Compiling an expression can take a second.
        let thread = Arc::clone(&threads).acquire_owned().await;
        let begun = spawn_blocking(move || {
            let _thread = thread;
            Progress::new(store, search, Timestamp::now())
        });
        Ok(Self {
            progress: Some(begun.await.map_err(|_| broken())??),
            _admitted: admitted,
            threads,
            next: Next::Now,
        })
    }

    /// The next encoded items, or `None` at the end.
    ///
    /// # Errors
    /// A step has panicked.
    pub async fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, String> {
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

fn broken() -> String {
    "the search has failed: the agent's log says why".to_owned()
}

#[cfg(test)]
mod tests;
