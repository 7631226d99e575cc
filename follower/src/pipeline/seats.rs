//! Bounds the threads that work for one namespace.
//!
//! A thread notices the end of its pipeline only between two rounds, and a namespace can make a round take hours. It
//! could otherwise collect such threads by replacing its pipelines.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use fairlead_proto_follower::Pipeline;

/// Twice the pipelines that a namespace may have on a node.
const SEATS: usize = 16;

/// By namespace.
static TAKEN: Mutex<BTreeMap<String, usize>> = Mutex::new(BTreeMap::new());

/// The right of a thread to work for a namespace.
pub(super) struct Seat(String);

/// `None` for a ClusterLogPipeline.
pub(super) fn namespace_of(pipeline: &Pipeline) -> Option<&str> {
    let own = pipeline.name.strip_prefix("LogPipeline ")?;
    Some(own.split_once('/')?.0)
}

impl Seat {
    /// The error is for the pipeline's status.
    pub(super) fn take(namespace: &str) -> Result<Self, String> {
        let mut all = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
        let taken = all.entry(namespace.to_owned()).or_default();
        if *taken == SEATS {
            return Err(format!(
                "{SEATS} pipelines of this namespace are at work on the node, counting deleted ones: wait until those have ended"
            ));
        }
        *taken += 1;
        Ok(Self(namespace.to_owned()))
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut all = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(taken) = all.remove(&self.0).filter(|taken| *taken > 1) {
            all.insert(self.0.clone(), taken - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespace_waits_for_its_own_threads_only() {
        let mut seats = Vec::from_iter((0..SEATS).map(|_| Seat::take("full").unwrap()));
        assert!(Seat::take("full").is_err() && Seat::take("other").is_ok());
        seats.pop();
        assert!(Seat::take("full").is_ok());
    }
}
