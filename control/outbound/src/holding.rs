//! Releases a task's guard before the task waits for another server.

use std::cell::Cell;

tokio::task_local! {
    static HELD: Cell<Option<Box<dyn Send>>>;
}

/// Runs `work`, and drops `guard` when `work` ends or first calls a webhook. A webhook that calls the
/// API server back may need what its caller holds, and both would wait until the call times out.
pub fn holding<F: Future>(guard: impl Send + 'static, work: F) -> impl Future<Output = F::Output> {
    HELD.scope(Cell::new(Some(Box::new(guard))), work)
}

/// Drops the guard of the present task, before any other long wait.
pub fn release_held() {
    let _nothing_held = HELD.try_with(Cell::take);
}
