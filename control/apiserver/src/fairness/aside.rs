//! Keeps long computations off the threads that serve everything else.
//!
//! Seats bound how many lists run, but a few dozen lists still fill every thread of the runtime. A lease's
//! update, an agent's heartbeat and raft's own messages would then wait behind all of them at each step.

use std::{
    hash::{BuildHasher, RandomState},
    num::NonZero,
    pin::{Pin, pin},
    sync::LazyLock,
    task::Poll,
    thread,
};

use fairlead_access::User;
use fairlead_api::status::Status;
use fairlead_registry::step_aside;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::task::AbortOnDropHandle;

const LANES: usize = 256;

/// More threads would finish no more lists, and would leave the runtime's threads less of the cores.
static CORES: LazyLock<Cores> =
    LazyLock::new(|| Cores::new(thread::available_parallelism().map_or(1, NonZero::get)));

/// A sender may use all cores. Its further requests wait in its own lane, so they are never ahead of another sender's.
struct Cores {
    all: Semaphore,
    lanes: Vec<Semaphore>,
    /// Random, so that nobody can choose whose lane to share.
    hasher: RandomState,
}

impl Cores {
    fn new(count: usize) -> Self {
        Self {
            all: Semaphore::new(count),
            lanes: (0..LANES).map(|_| Semaphore::new(count)).collect(),
            hasher: RandomState::new(),
        }
    }

    /// The service accounts of a namespace are one sender, because a user can make more of them.
    fn lane(&self, user: &str) -> usize {
        let namespace = User::parse_service_account(user).map(|(namespace, _)| namespace);
        self.hasher.hash_one(namespace.unwrap_or(user)) as usize % LANES
    }

    async fn take(&self, lane: usize) -> [Option<SemaphorePermit<'_>>; 2] {
        let turn = self.lanes[lane].acquire().await.ok();
        [self.all.acquire().await.ok(), turn]
    }
}

/// Runs `work` while another thread takes over this one's other tasks. It holds a core only while it
/// computes, so it may wait for anything, except for another call of this function.
pub(crate) async fn aside<F: Future>(user: &str, mut work: Pin<&mut F>) -> F::Output {
    let lane = CORES.lane(user);
    loop {
        let core = CORES.take(lane).await;
        let step =
            std::future::poll_fn(|context| Poll::Ready(step_aside(|| work.as_mut().poll(context))));
        if let Poll::Ready(output) = step.await {
            return output;
        }
        drop(core);
        // `work` wakes this task when it can go on.
        futures::pending!();
    }
}

/// As [`aside`], in a task of its own. A client can stop the polling of a response's body, which must not keep a core.
pub(crate) async fn detached<T: Send + 'static>(
    user: &str,
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T, Status> {
    let user = user.to_owned();
    let task = tokio::spawn(async move { aside(&user, pin!(work)).await });
    let done = AbortOnDropHandle::new(task).await;
    done.map_err(|error| Status::internal(error.to_string()))
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, time::Duration};

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_the_work_computes() {
        let work = async {
            tokio::task::yield_now().await;
            let (sender, receiver) = mpsc::channel();
            tokio::spawn(async move { sender.send(7) });
            receiver.recv_timeout(Duration::from_secs(20))
        };
        let done = tokio::spawn(async { aside("jane", pin!(work)).await });
        assert_eq!(done.await.unwrap(), Ok(7));
    }

    #[tokio::test]
    async fn waiting_requests_of_one_sender_are_not_ahead_of_another() {
        let cores = Cores::new(1);
        let [one, other] = ["a", "b"].map(|name| format!("system:serviceaccount:shop:{name}"));
        assert_eq!(cores.lane(&one), cores.lane(&other));
        let running = cores.take(0).await;
        let (mut queued, mut newcomer) = (pin!(cores.take(0)), pin!(cores.take(1)));
        assert!(futures::poll!(&mut queued).is_pending());
        assert!(futures::poll!(&mut newcomer).is_pending());
        drop(running);
        assert!(futures::poll!(&mut queued).is_pending());
        assert!(futures::poll!(&mut newcomer).is_ready());
    }
}
