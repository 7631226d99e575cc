//! Limits each user's open WebSockets.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
};

use fairlead_access::User;
use fairlead_api::status::Status;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::response::too_many_requests;

/// A tab needs one.
const SOCKETS_MAX: usize = 64;

/// The free seats of the users who have a WebSocket at this member.
#[derive(Default)]
pub(crate) struct Seats(Mutex<HashMap<String, Arc<Semaphore>>>);

impl Seats {
    /// A seat that is free again once it is dropped, or 429.
    pub(crate) fn take(&self, user: &str) -> Result<OwnedSemaphorePermit, Status> {
        // Whoever edits a namespace can make any number of service accounts.
        let user = match User::parse_service_account(user) {
            Some((namespace, _)) => format!("system:serviceaccounts:{namespace}"),
            None => user.to_owned(),
        };
        let mut users = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        users.retain(|_, seats| seats.available_permits() < SOCKETS_MAX);
        let seats = users
            .entry(user)
            .or_insert_with(|| Arc::new(Semaphore::new(SOCKETS_MAX)));
        Arc::clone(seats).try_acquire_owned().map_err(|_| Status {
            message: format!("a user has at most {SOCKETS_MAX} live connections: close some tabs"),
            ..too_many_requests()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_user_waits_for_a_seat_and_hinders_no_other() {
        let seats = Seats::default();
        let mut taken = Vec::from_iter((0..SOCKETS_MAX).map(|_| seats.take("ann").unwrap()));
        assert_eq!(seats.take("ann").unwrap_err().code, 429);
        assert!(seats.take("bob").is_ok());
        taken.truncate(SOCKETS_MAX - 1);
        assert!(seats.take("ann").is_ok());
        assert_eq!(seats.0.lock().unwrap().len(), 1, "bob is forgotten");
    }

    #[test]
    fn accounts_of_a_namespace_share_their_seats() {
        let seats = Seats::default();
        let take = |number| seats.take(&format!("system:serviceaccount:shop:r{number}"));
        let taken = Vec::from_iter((0..100).filter_map(|number| take(number).ok()));
        assert_eq!(taken.len(), SOCKETS_MAX);
    }
}
