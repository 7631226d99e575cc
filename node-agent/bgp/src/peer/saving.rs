//! Carries a peer from one process to the next.

use std::{
    net::{SocketAddr, TcpStream},
    os::fd::{AsFd, BorrowedFd},
    time::Instant,
};

use super::{BfdLink, Ends, Link, Peer};
use crate::{config::is_link_local, protocol::SavedPeer, session::Session};

impl Peer {
    /// Continues where an earlier speaker has stopped. `stream` belongs to the saved session.
    pub(crate) fn resume(&mut self, saved: SavedPeer, stream: Option<TcpStream>, now: Instant) {
        self.history = saved.history;
        self.is_restart = true;
        let (Ok(local), Ok(remote)) = (saved.local.parse(), saved.remote.parse::<SocketAddr>())
        else {
            return;
        };
        let ends = Ends { local, remote };
        self.ends = Some(ends);
        self.discovered = is_link_local(remote.ip()).then_some(remote);
        self.open_bfd(saved.bfd, now);
        if let (true, Some(link)) = (saved.awaits_bfd, &mut self.bfd) {
            link.bfd.resume_failure(now);
        }
        let session = saved
            .session
            .and_then(|saved| Session::resume(&self.config, ends.local.ip(), &saved, now));
        if let Some((stream, session)) = stream.zip(session) {
            self.link = Link::Open {
                stream,
                session: Box::new(session),
            };
            self.established_at = Some(now);
            self.is_restart = false;
        }
    }

    /// The state that survives a crash.
    pub(crate) fn save(&self) -> SavedPeer {
        SavedPeer {
            history: self.history.clone(),
            local: self
                .ends
                .map(|ends| ends.local.to_string())
                .unwrap_or_default(),
            remote: self
                .ends
                .map(|ends| ends.remote.to_string())
                .unwrap_or_default(),
            bfd: self.bfd.as_ref().and_then(BfdLink::save),
            session: None,
            awaits_bfd: self.established_at.is_none()
                && self.bfd.as_ref().is_some_and(|link| link.bfd.has_failed()),
        }
    }

    /// The state for a successor, and the socket of an established session.
    pub(crate) fn hand_over(&mut self) -> (SavedPeer, Option<BorrowedFd<'_>>) {
        let mut saved = self.save();
        let Link::Open { stream, session } = &mut self.link else {
            return (saved, None);
        };
        saved.session = session.save();
        let socket = saved.session.is_some().then_some(TcpStream::as_fd(stream));
        (saved, socket)
    }
}
