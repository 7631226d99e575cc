//! A worker's connections that carry HTTP, so that it can end some when memory runs short.

use std::{
    cell::RefCell,
    rc::{Rc, Weak},
};

use super::session::Session;
use crate::shedding::{Load, MemoryLimit};

#[derive(Default)]
pub(crate) struct Sessions(RefCell<Vec<Weak<Session>>>);

impl Sessions {
    pub(super) fn add(&self, session: &Rc<Session>) {
        let mut all = self.0.borrow_mut();
        // Ended ones go only when the list is full, which costs each connection a constant time.
        if all.len() == all.capacity() {
            all.retain(|session| session.strong_count() > 0);
            let live = all.len();
            all.reserve(live);
        }
        all.push(Rc::downgrade(session));
    }

    /// Ends the connections that `limit` chooses, if the process exceeds it.
    pub(crate) fn shed(&self, limit: &MemoryLimit) {
        if !limit.is_exceeded() {
            return;
        }
        let sessions = Vec::from_iter(self.0.borrow().iter().filter_map(Weak::upgrade));
        let loads = Vec::from_iter(sessions.iter().map(|session| Load {
            peer: session.client.peer.ip(),
            requests: session.requests_open.get(),
            answers_waiting: session.answers_waiting.get(),
        }));
        let victims = limit.victims(&loads);
        let mut ports = Vec::new();
        for &index in &victims {
            sessions[index].is_shed.set(true);
            let port = &sessions[index].client.port;
            if !ports.iter().any(|known| Rc::ptr_eq(known, port)) {
                port.wake_all();
                ports.push(Rc::clone(port));
            }
        }
        if let Some(&first) = victims.first() {
            tracing::warn!(
                connections = victims.len(),
                largest_client = %loads[first].peer,
                "the proxy exceeds {} MiB, and ends the connections of the clients that hold the most",
                limit.kib >> 10
            );
        }
    }
}
