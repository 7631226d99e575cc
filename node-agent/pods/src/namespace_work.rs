//! Keeps a tenant's work off the threads that serve the node's session and the other pods, and bounds how much of it
//! runs at once.
//!
//! A tenant's worker is polled [`aside`], so whatever blocks in it holds up only that pod. Its costly parts also wait
//! for the namespace's turn. A whole worker must not wait for turns, because it takes locks that all pods share.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::Poll;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Mutex as AsyncMutex, OwnedSemaphorePermit, Semaphore};

/// A tenant's `exec` and `attach` sessions on one node.
const SESSIONS_MAX: usize = 32;
/// Its open logs and its connections to pods' ports on one node.
const STREAMS_MAX: usize = 256;

/// The [`NamespaceWork`] of each namespace that has a pod here.
#[derive(Default)]
pub(crate) struct Namespaces(Mutex<BTreeMap<String, Weak<NamespaceWork>>>);

/// The work in progress for one namespace. Only a tenant's pods use it.
pub(crate) struct NamespaceWork {
    computing: Mutex<()>,
    reading: AsyncMutex<()>,
    probing: AsyncMutex<()>,
    sessions: Arc<Semaphore>,
    streams: Arc<Semaphore>,
}

impl Namespaces {
    pub(crate) fn of(&self, namespace: &str) -> Arc<NamespaceWork> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = all.get(namespace).and_then(Weak::upgrade) {
            return known;
        }
        all.retain(|_, work| work.strong_count() > 0);
        let work = Arc::new(NamespaceWork {
            computing: Mutex::default(),
            reading: AsyncMutex::default(),
            probing: AsyncMutex::default(),
            sessions: Arc::new(Semaphore::new(SESSIONS_MAX)),
            streams: Arc::new(Semaphore::new(STREAMS_MAX)),
        });
        all.insert(namespace.to_owned(), Arc::downgrade(&work));
        work
    }
}

impl NamespaceWork {
    /// Runs `work` while no other pod of the namespace runs any.
    pub(crate) fn compute<T>(&self, work: impl FnOnce() -> T) -> T {
        step_aside(|| {
            let _turn = self.computing.lock();
            work()
        })
    }

    /// Runs the reading of a log. All readings of the namespace together use one thread.
    pub(crate) async fn read(&self, work: impl Future<Output = ()>) {
        in_turns(&self.reading, work).await;
    }

    /// Runs the probes of a container. All probes of the namespace together use one thread.
    pub(crate) async fn probe(&self, work: impl Future<Output = ()>) {
        in_turns(&self.probing, work).await;
    }

    /// A permit for an `exec` or an `attach`, or a sentence for the client.
    pub(crate) fn session(&self) -> Result<OwnedSemaphorePermit, String> {
        take(&self.sessions, SESSIONS_MAX, "exec and attach sessions")
    }

    /// A permit for a log or a connection to a port, or a sentence for the client.
    pub(crate) fn stream(&self) -> Result<OwnedSemaphorePermit, String> {
        take(
            &self.streams,
            STREAMS_MAX,
            "open logs and forwarded connections",
        )
    }
}

/// Polls `work` only while it holds `turns`.
async fn in_turns(turns: &AsyncMutex<()>, work: impl Future<Output = ()>) {
    let mut work = pin!(work);
    loop {
        let turn = turns.lock().await;
        let polled = poll_fn(|task| Poll::Ready(step_aside(|| work.as_mut().poll(task)))).await;
        drop(turn);
        if polled.is_ready() {
            return;
        }
        // `work` has the task's waker.
        let mut has_waited = false;
        let woken = poll_fn(|_| {
            if std::mem::replace(&mut has_waited, true) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        });
        woken.await;
    }
}

fn take(permits: &Arc<Semaphore>, most: usize, what: &str) -> Result<OwnedSemaphorePermit, String> {
    let taken = Arc::clone(permits).try_acquire_owned();
    taken.map_err(|_| format!("a tenant has at most {most} {what} on one node: close some"))
}

/// Runs `work`. Each time that it is polled, another thread takes over this thread's other tasks.
pub(crate) async fn aside<T>(mut work: impl Future<Output = T> + Unpin) -> T {
    poll_fn(|task| step_aside(|| Pin::new(&mut work).poll(task))).await
}

/// Runs `work`, while another thread takes over this thread's other tasks.
pub(crate) fn step_aside<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        Ok(_) | Err(_) => work(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use tokio::sync::oneshot;

    use super::*;

    const WAIT_MAX: Duration = Duration::from_secs(30);

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn blocked_tenant_holds_up_no_other_task() {
        let namespaces = Namespaces::default();
        let (began, beginning) = oneshot::channel();
        let (release, released) = mpsc::channel();
        let blocked = tokio::spawn(aside(Box::pin(async move {
            began.send(()).unwrap();
            released.recv_timeout(WAIT_MAX)
        })));
        beginning.await.unwrap();
        let other = namespaces.of("other");
        tokio::spawn(async move { other.compute(|| release.send(()).unwrap()) });
        blocked.await.unwrap().unwrap();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn reading_that_waits_gives_up_its_turn() {
        let work = Namespaces::default().of("tenant");
        let ((ping, pinged), (pong, ponged)) = (oneshot::channel(), oneshot::channel());
        let shared = Arc::clone(&work);
        let first = tokio::spawn(async move {
            let asking = async {
                ping.send(()).unwrap();
                tokio::task::yield_now().await;
                ponged.await.unwrap()
            };
            shared.read(asking).await;
        });
        pinged.await.unwrap();
        tokio::spawn(async move { work.read(async { pong.send(()).unwrap() }).await });
        let ended = tokio::time::timeout(WAIT_MAX, first).await;
        ended.unwrap().unwrap();
    }
}
