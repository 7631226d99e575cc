//! Spreads a long computation over a few threads, while a client waits for it.
//!
//! There is no pool. Such work is rare, and on Linux a new thread inherits the caller's priority.

#![forbid(unsafe_code)]

use std::{panic, thread};

const THREADS_MAX: usize = 4;

/// Cuts `all` into parts of about `items_min` or more, and does the `work` for each on a thread of its own.
/// The calling thread takes the first part. Returns the results in order.
pub fn in_parts<E: Sync, T: Send>(
    all: &[E],
    items_min: usize,
    work: impl Fn(&[E]) -> T + Sync,
) -> Vec<T> {
    let wanted = (all.len() / items_min.max(1)).min(THREADS_MAX);
    if wanted < 2 {
        return vec![work(all)];
    }
    let threads = wanted.min(thread::available_parallelism().map_or(1, usize::from));
    let size = all.len().div_ceil(threads);
    let (first, rest) = all.split_at(size);
    thread::scope(|scope| {
        let others = Vec::from_iter(rest.chunks(size).map(|part| scope.spawn(|| work(part))));
        let others = others.into_iter().map(|other| other.join());
        let others = others.map(|done| done.unwrap_or_else(|why| panic::resume_unwind(why)));
        [work(first)].into_iter().chain(others).collect()
    })
}
