//! Keeps a panic to the piece of work that it happened in.
//!
//! Objects are stored, so one that makes a part panic does so again after every restart, and on every member.

use std::{
    fmt::Display,
    panic::{AssertUnwindSafe, catch_unwind},
};

use futures::FutureExt;
use tracing::error;

/// Runs `work`. If it panics, logs the `part` and the `object` that it worked on, and returns `None`.
pub fn contain<T>(part: &str, object: &dyn Display, work: impl FnOnce() -> T) -> Option<T> {
    let result = catch_unwind(AssertUnwindSafe(work));
    result.map_err(|_| report(part, object)).ok()
}

/// As [`contain`], for a future.
pub async fn contain_async<T>(
    part: &str,
    object: &(dyn Display + Sync),
    work: impl Future<Output = T>,
) -> Option<T> {
    let result = AssertUnwindSafe(work).catch_unwind().await;
    result.map_err(|_| report(part, object)).ok()
}

/// The panic's hook has printed its message and its location.
fn report(part: &str, object: &dyn Display) {
    error!(part, %object, "panicked over one object; the others go on. Report this bug");
}
