//! A worker's connections that carry HTTP, so that it can end some when memory runs short.

use std::rc::Rc;

use super::session::Session;
use crate::{
    shedding::{Load, MemoryLimit},
    small_frames::Pace,
    weak_list::WeakList,
};

#[derive(Default)]
pub(crate) struct Sessions(WeakList<Session>);

impl Sessions {
    pub(super) fn add(&self, session: &Rc<Session>) {
        self.0.add(session);
    }

    /// Ends the connections that `limit` chooses, if the process exceeds it.
    pub(crate) fn shed(&self, limit: &MemoryLimit) {
        if !limit.is_exceeded() {
            return;
        }
        let sessions = self.0.live();
        let loads = Vec::from_iter(sessions.iter().map(|session| Load {
            peer: session.client.peer.ip(),
            requests: session.requests_open.get(),
            responses_waiting: session.responses_waiting.get(),
            unsent_kib: session.pace.get().map_or(0, Pace::unsent_kib),
        }));
        let victims = limit.victims(&loads);
        end(victims.iter().map(|&index| &sessions[index]));
        if let Some(&first) = victims.first() {
            tracing::warn!(
                connections = victims.len(),
                largest_client = %loads[first].peer,
                "the proxy exceeds {} MiB, and ends the connections of the clients that hold the most",
                limit.kib >> 10
            );
        }
    }

    /// Ends the connections whose requests keep a state before `serial` alive.
    pub(crate) fn shed_states_before(&self, serial: u64) {
        let mut sessions = self.0.live();
        sessions.retain(|session| session.holds_state_before(serial));
        end(sessions.iter());
        if !sessions.is_empty() {
            tracing::warn!(
                connections = sessions.len(),
                "the proxy far exceeds its memory, and ends the requests that keep old routes alive"
            );
        }
    }
}

fn end<'a>(sessions: impl Iterator<Item = &'a Rc<Session>>) {
    let mut ports = Vec::new();
    for session in sessions {
        session.is_shed.set(true);
        let port = &session.client.port;
        if !ports.iter().any(|known| Rc::ptr_eq(known, port)) {
            port.wake_all();
            ports.push(Rc::clone(port));
        }
    }
}
