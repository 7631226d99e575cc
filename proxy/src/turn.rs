//! Orders the steps of one thread's requests.

use std::{future::poll_fn, mem, task::Poll};

/// Lets the tasks that are ready run first, without waiting for new events as tokio's `yield_now` does.
///
/// Before a write, this makes a busy thread first read and decide for all its requests, and then write for all. Each kind
/// of step finds its code in the CPU's caches, and a local receiver is woken once for many writes.
/// If no other request is `under_way`, that would only cost another pass through hyper.
pub(crate) async fn after_others(under_way: usize) {
    let mut has_waited = under_way == 0;
    poll_fn(|cx| {
        if mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
