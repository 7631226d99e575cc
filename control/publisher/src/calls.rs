//! Counts each node's open calls, because each holds some of a member's memory.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use tonic::Status;

/// The HTTP/2 streams that a node's connection needs. They exceed its calls, so it gets a refusal instead of a wait.
pub const STREAMS_MAX: u32 = 10_240;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Kind {
    /// Any call until its response begins.
    Unanswered,
    /// A replaced session counts until its reports are written.
    Session,
    Tunnel,
}

impl Kind {
    fn limit(self) -> (usize, &'static str) {
        match self {
            Self::Unanswered => (1024, "unanswered calls"),
            Self::Session => (8, "sessions"),
            // More than the API server lets its users open.
            Self::Tunnel => (8192, "tunnels"),
        }
    }
}

type Counts = HashMap<(String, Kind), usize>;

#[derive(Clone, Default)]
pub(crate) struct Calls(Arc<Mutex<Counts>>);

/// Counts until it is dropped.
pub(crate) struct Call {
    calls: Calls,
    key: (String, Kind),
}

impl Calls {
    pub(crate) fn enter(&self, node: &str, kind: Kind) -> Result<Call, Status> {
        let ((most, what), key) = (kind.limit(), (node.to_owned(), kind));
        let mut counts = self.counts();
        let count = counts.entry(key.clone()).or_default();
        if *count >= most {
            return Err(Status::resource_exhausted(format!(
                "node {node} has {most} {what} at this member: try again when some have ended"
            )));
        }
        *count += 1;
        let calls = self.clone();
        Ok(Call { calls, key })
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let mut counts = self.calls.counts();
        match counts.get_mut(&self.key) {
            Some(count) if *count > 1 => *count -= 1,
            Some(_) | None => drop(counts.remove(&self.key)),
        }
    }
}

/// Makes a call count for as long as `stream` exists.
pub(crate) fn holding<S: futures::Stream>(
    call: Arc<Call>,
    stream: S,
) -> impl futures::Stream<Item = S::Item> {
    futures::StreamExt::inspect(stream, move |_| {
        let _held = &call;
    })
}
