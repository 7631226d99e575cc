//! Keeps long computations off the threads that serve raft, the nodes' sessions and health checks.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `work` while another thread takes over this thread's other tasks. That costs a few microseconds.
pub fn step_aside<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        Ok(_) | Err(_) => work(),
    }
}

/// [`step_aside`] if `is_long`. Otherwise runs `work` at no extra cost.
pub fn step_aside_if<T>(is_long: bool, work: impl FnOnce() -> T) -> T {
    if is_long { step_aside(work) } else { work() }
}
