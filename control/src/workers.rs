//! The threads of the controllers and the scheduler.
//!
//! Their plans compute without yielding, for a time that grows with the cluster. On threads of their own, they cannot
//! delay raft, the nodes' sessions or the API.

use std::io;

use tokio::{runtime::Runtime, task::JoinHandle};

use crate::heap;

/// A second runtime. Its tasks end when it is dropped.
pub(crate) struct Workers(Option<Runtime>);

impl Workers {
    pub(crate) fn start() -> io::Result<Self> {
        let runtime = heap::runtime().thread_name("controllers").build()?;
        Ok(Self(Some(runtime)))
    }

    /// Runs `task`, and all that it spawns, on these threads.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        let runtime = self.0.as_ref().expect("only `drop` takes it");
        runtime.spawn(task)
    }
}

impl Drop for Workers {
    /// A plain drop would wait for the threads, which async code must not do.
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, time::Duration};

    use super::*;

    #[tokio::test]
    async fn task_that_never_yields_holds_up_no_other_runtime() {
        let workers = Workers::start().unwrap();
        let (sender, receiver) = mpsc::channel();
        let blocked = workers.spawn(async move {
            receiver.recv_timeout(Duration::from_secs(20)).unwrap();
        });
        tokio::spawn(async move { sender.send(()) });
        blocked.await.unwrap();
    }
}
