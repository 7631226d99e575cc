//! Divides forwarded questions and connections among the namespaces of a node's pods.

use std::{
    net::IpAddr,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use fairlead_types::shares::Permits;
use fairlead_views::dns::Counter;

use crate::counters::Counters;

/// The time between two warnings about one limit.
const WARNING_PERIOD: Duration = Duration::from_secs(60);

/// Whose share a question, a connection or a cached response counts against.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Asker {
    Namespace(String),
    /// A client that is no known pod, such as a process of the node.
    Address(IpAddr),
    /// `netctl dns query`.
    Agent,
}

/// A limit on one kind of work at a time.
pub(crate) struct Shares {
    what: &'static str,
    most: usize,
    permits: Permits<Asker>,
    counters: Arc<Counters>,
    warned: Mutex<Option<Instant>>,
}

impl Shares {
    /// `what` names the work in the plural.
    pub(crate) fn new(what: &'static str, most: usize, counters: Arc<Counters>) -> Self {
        Self {
            what,
            most,
            permits: Permits::new(most),
            counters,
            warned: Mutex::default(),
        }
    }

    /// Runs `work`. Returns `None` if the limit is reached and `asker` holds the most, now or before the work ends.
    pub(crate) async fn run<T>(&self, asker: &Asker, work: impl Future<Output = T>) -> Option<T> {
        if let Some(permit) = self.permits.take(asker.clone())
            && let Some(done) = permit.hold(work).await
        {
            return Some(done);
        }
        self.counters.add(Counter::Overloaded);
        let mut warned = self.warned.lock().unwrap_or_else(PoisonError::into_inner);
        if warned.is_none_or(|at| at.elapsed() >= WARNING_PERIOD) {
            *warned = Some(Instant::now());
            let (most, what) = (self.most, self.what);
            tracing::warn!(
                ?asker,
                "the limit of {most} {what} at a time is reached, so the client with the most is turned away"
            );
        }
        None
    }
}
