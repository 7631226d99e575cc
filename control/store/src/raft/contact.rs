//! Logs when another member stops or resumes answering, instead of each of several failures a second.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use tonic::Status;
use tracing::{info, warn};

use crate::{MemberId, names::Names};

/// Shorter failures are not logged. They come from a busy machine or a restart.
const SILENT_AFTER: Duration = Duration::from_secs(1);

/// The reachability of each member that got a request.
#[derive(Debug, Default)]
pub(super) struct Contacts(Mutex<HashMap<MemberId, Contact>>);

/// The reachability of one member.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Contact {
    #[default]
    Reachable,
    /// It has not answered since this time. Nothing is logged yet.
    Fails(Instant),
    /// It has not answered for so long that this was logged.
    Silent,
}

/// A change to log.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Change {
    Lost,
    Back,
}

impl Contact {
    fn see(&mut self, answered: bool, now: Instant) -> Option<Change> {
        let (next, change) = match (*self, answered) {
            (Self::Silent, true) => (Self::Reachable, Some(Change::Back)),
            (_, true) => (Self::Reachable, None),
            (Self::Reachable, false) => (Self::Fails(now), None),
            (Self::Fails(since), false) if now.duration_since(since) >= SILENT_AFTER => {
                (Self::Silent, Some(Change::Lost))
            }
            (same, false) => (same, None),
        };
        *self = next;
        change
    }
}

impl Contacts {
    /// Records the outcome of a request to a member.
    pub(super) fn saw<T>(&self, member: MemberId, outcome: &Result<T, Status>, names: &Names) {
        let mut contacts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let contact = contacts.entry(member).or_default();
        let change = contact.see(outcome.is_ok(), Instant::now());
        drop(contacts);
        match (change, outcome) {
            (Some(Change::Lost), Err(status)) => {
                warn!(member = %names.of(member), reason = status.message(), "a member does not answer");
            }
            (Some(_), _) => info!(member = %names.of(member), "a member answers again"),
            (None, _) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_is_reported_once_when_lost_and_once_when_back() {
        let mut contact = Contact::default();
        let begin = Instant::now();
        // (milliseconds, whether it answered, the logged change)
        for (at, answered, told) in [
            (0, true, None),
            (100, false, None),
            (900, false, None),
            (1000, true, None),
            (1100, false, None),
            (2000, false, None),
            (2100, false, Some(Change::Lost)),
            (2200, false, None),
            (60_000, false, None),
            (60_100, true, Some(Change::Back)),
            (60_200, true, None),
            (60_300, false, None),
        ] {
            let now = begin + Duration::from_millis(at);
            assert_eq!(contact.see(answered, now), told, "at {at} ms");
        }
    }
}
