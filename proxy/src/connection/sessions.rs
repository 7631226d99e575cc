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
            answers_waiting: session.answers_waiting.get(),
            unsent_kib: session.pace.get().map_or(0, Pace::unsent_kib),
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
