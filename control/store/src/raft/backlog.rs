//! Lets the news of a commit travel with the next entries.
//!
//! openraft tells a follower of each commit at once, in a request without entries. Under load, the next batch follows
//! within a fraction of a millisecond, and would wait for that request's answer.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::{Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use tokio::time::timeout;

use crate::raft_types::TypeConfig;

/// How long a commit's news waits for the next batch, which never comes if this member has ceased to lead.
const DELAY_MAX: Duration = Duration::from_millis(2);

type Request = AppendEntriesRequest<TypeConfig>;

/// Counts the commands that wait for the leader's next batch.
#[derive(Clone, Debug, Default)]
pub(crate) struct Backlog(Arc<AtomicUsize>);

impl Backlog {
    pub(crate) fn add_one(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn remove(&self, commands: usize) {
        self.0.fetch_sub(commands, Ordering::Relaxed);
    }

    /// While commands wait, replaces an empty request to a follower by its successor. The successor begins at the
    /// same entry and has at least the same commit, so openraft takes its answer for both.
    pub(super) fn thin_out(
        self,
        requests: impl Stream<Item = Request> + Unpin,
    ) -> impl Stream<Item = Request> {
        stream::unfold(
            (self, requests.fuse()),
            |(backlog, mut requests)| async move {
                let mut request = requests.next().await?;
                if request.entries.is_empty()
                    && backlog.0.load(Ordering::Relaxed) > 0
                    && let Ok(Some(next)) = timeout(DELAY_MAX, requests.next()).await
                {
                    request = next;
                }
                Some((request, (backlog, requests)))
            },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{log::tests::entry, raft_types::Vote};

    fn request(entries: u64) -> Request {
        Request {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            leader_commit: None,
            entries: Vec::from_iter((0..entries).map(|index| entry(1, index, 1))),
        }
    }

    #[tokio::test]
    async fn empty_request_is_left_out_only_for_one_that_comes() {
        // The waiting commands; the entries of each request; those of each request that is sent.
        let cases: [(usize, &[u64], &[usize]); 3] = [
            (0, &[1, 0, 2], &[1, 0, 2]),
            (1, &[1, 0, 2, 3], &[1, 2, 3]),
            (1, &[1, 0], &[1, 0]),
        ];
        for (waiting, made, expected) in cases {
            let made = || stream::iter(made.iter().copied().map(request));
            for requests in [made().boxed(), made().chain(stream::pending()).boxed()] {
                let backlog = Backlog(Arc::new(waiting.into()));
                let sent = backlog.thin_out(requests).take(expected.len());
                let sent: Vec<_> = sent.map(|it| it.entries.len()).collect().await;
                assert_eq!(sent, expected, "{waiting} waiting");
            }
        }
    }
}
