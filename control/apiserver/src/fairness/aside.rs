//! Keeps long computations off the threads that serve everything else.
//!
//! Seats bound how many lists run, but a few dozen lists still fill every thread of the runtime. A lease's
//! update, an agent's heartbeat and raft's own messages would then wait behind all of them at each step.

use std::{num::NonZero, pin::Pin, sync::LazyLock, task::Poll, thread};

use fairlead_registry::step_aside;
use tokio::sync::Semaphore;

/// More threads would finish no more lists, and would leave the runtime's threads less of the cores.
static CORES: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(thread::available_parallelism().map_or(1, NonZero::get)));

/// Runs `work` while another thread takes over this one's other tasks. It holds a core only while it
/// computes, so it may wait for anything.
pub(super) async fn aside<F: Future>(mut work: Pin<&mut F>) -> F::Output {
    loop {
        let core = CORES.acquire().await;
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

#[cfg(test)]
mod tests {
    use std::{pin::pin, sync::mpsc, time::Duration};

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_the_work_computes() {
        let work = async {
            tokio::task::yield_now().await;
            let (sender, receiver) = mpsc::channel();
            tokio::spawn(async move { sender.send(7) });
            receiver.recv_timeout(Duration::from_secs(20))
        };
        let done = tokio::spawn(async { aside(pin!(work)).await });
        assert_eq!(done.await.unwrap(), Ok(7));
    }
}
