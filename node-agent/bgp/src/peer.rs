//! One router: finding it, connecting again and again, and its BFD session. No call blocks.

mod bfd_link;
mod claim;
mod connection;
mod gateway;
mod refusal;
mod saving;
mod unnumbered;

use std::{
    io,
    net::{SocketAddr, TcpStream},
    os::fd::AsFd,
    time::{Duration, Instant, SystemTime},
};

use fairlead_proto::octets;
use fairlead_proto_bgp::{BfdState, PeerStatus, State};
use fairlead_types::BackOff;
use nix::poll::{PollFd, PollFlags};

use self::{bfd_link::BfdLink, claim::Claim, refusal::Refusal, unnumbered::Discovery};
use crate::{
    Config, bfd,
    config::Router,
    protocol::SavedBfd,
    session::{Cease, SILENCE, Session},
    sys,
};

/// The most reads from one socket in one turn, so that a talkative router delays no other.
const READS_MAX: usize = 32;
const CONNECT_WAIT: Duration = Duration::from_secs(5);
/// The pause between attempts doubles, until a session has lasted for `STEADY`.
const PAUSE: BackOff = BackOff::from_millis(250, 5_000);
const STEADY: Duration = Duration::from_secs(10);
/// While BFD or another peer blocks it, the peer checks this often whether it may connect.
const BLOCKED_PAUSE: Duration = Duration::from_millis(500);

pub(crate) struct Peer {
    config: Config,
    /// The name, the counters, the times and the last error.
    history: PeerStatus,
    link: Link,
    /// Those of the last connection. BFD runs between them, also while BGP is down.
    ends: Option<Ends>,
    bfd: Option<BfdLink>,
    /// Runs while an unnumbered router has no session.
    discovery: Option<Discovery>,
    discovered: Option<SocketAddr>,
    /// Whether the router may still hold an earlier speaker's routes.
    is_restart: bool,
    established_at: Option<Instant>,
    pause: Duration,
    refusal: Refusal,
}

enum Link {
    Waiting {
        until: Instant,
    },
    Connecting {
        stream: TcpStream,
        until: Instant,
    },
    Open {
        stream: TcpStream,
        session: Box<Session>,
    },
}

/// The local port is always 0.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Ends {
    local: SocketAddr,
    remote: SocketAddr,
}

impl Peer {
    pub(crate) fn new(name: &str, config: Config, now: Instant) -> Self {
        Self {
            config,
            history: PeerStatus {
                name: name.to_owned(),
                since: unix_seconds(),
                ..PeerStatus::default()
            },
            link: Link::Waiting { until: now },
            ends: None,
            bfd: None,
            discovery: None,
            discovered: None,
            is_restart: false,
            established_at: None,
            pause: PAUSE.first,
            refusal: Refusal::default(),
        }
    }

    pub(crate) fn configure(&mut self, config: Config, now: Instant) {
        if config.terms != self.config.terms {
            (self.pause, self.refusal) = (PAUSE.first, Refusal::default());
            self.leave(Cease::Reconfigured, now);
            (self.ends, self.discovery, self.discovered) = (None, None, None);
        }
        self.config = config;
        match (&mut self.bfd, self.config.bfd) {
            (Some(link), Some(timers)) => link.bfd.set_timers(timers),
            (_, _) => self.open_bfd(None, now),
        }
        if let Link::Open { session, .. } = &mut self.link {
            session.announce(&self.config);
        }
    }

    /// Ends both sessions, so that the router removes the routes at once.
    pub(crate) fn leave(&mut self, why: Cease, now: Instant) {
        self.disconnect(Some(why), now);
        if let Some(link) = self.bfd.take() {
            link.close();
        }
    }

    /// Does all that is possible or due. `claims` are those of the peers that go before this one.
    pub(crate) fn work(&mut self, claims: &[Claim], now: Instant) {
        if let Some(ends) = self.ends
            && let Some(rival) = self.rival(claims, ends.local.ip(), ends.remote)
        {
            self.give_way(rival, now);
        }
        if let Some(Err(failure)) = self.bfd.as_mut().map(|link| link.work(now))
            && matches!(self.link, Link::Open { .. })
        {
            self.fail(failure.to_string(), Some(Cease::BfdDown), now);
        }
        if let Some(mut router) = self.discovery.as_ref().and_then(Discovery::heard) {
            router.set_port(self.config.terms.port);
            let is_new = self.discovered.replace(router.into()) != Some(router.into());
            if let (true, Link::Waiting { until }) = (is_new, &mut self.link) {
                *until = now;
            }
        }
        if let Err(reason) = self.advance(claims, now) {
            self.fail(reason, None, now);
        }
    }

    /// When [`work`](Self::work) is due, unless a socket becomes ready before.
    pub(crate) fn deadline(&self, now: Instant) -> Option<Instant> {
        let own = match &self.link {
            Link::Waiting { until } | Link::Connecting { until, .. } => Some(*until),
            Link::Open { session, .. } => session.deadline(),
        };
        own.into_iter()
            .chain(self.bfd.as_ref().and_then(|link| link.bfd.deadline(now)))
            .min()
    }

    pub(crate) fn sockets(&self) -> impl Iterator<Item = PollFd<'_>> {
        let stream = match &self.link {
            Link::Waiting { .. } => None,
            Link::Connecting { stream, .. } => {
                Some(PollFd::new(stream.as_fd(), PollFlags::POLLOUT))
            }
            Link::Open { stream, session } => {
                let mut events = PollFlags::POLLIN;
                events.set(PollFlags::POLLOUT, session.is_blocked());
                Some(PollFd::new(stream.as_fd(), events))
            }
        };
        let datagrams = [
            self.bfd.as_ref().map(BfdLink::fd),
            self.discovery.as_ref().map(Discovery::fd),
        ];
        let datagrams = datagrams.into_iter().flatten();
        datagrams
            .map(|fd| PollFd::new(fd, PollFlags::POLLIN))
            .chain(stream)
    }

    pub(crate) fn status(&self) -> PeerStatus {
        let mut status = self.history.clone();
        if let Some(ends) = self.ends {
            status.address = octets(ends.remote.ip());
            if matches!(self.link, Link::Open { .. }) {
                status.local_address = octets(ends.local.ip());
            }
        }
        if let Some(invalid) = &self.config.bad_route {
            status.withheld = invalid.to_string();
        }
        status.set_bfd(match self.bfd.as_ref().map(|link| link.bfd.state()) {
            None if self.config.bfd.is_none() => BfdState::Off,
            None | Some(bfd::State::AdminDown | bfd::State::Down) => BfdState::Down,
            Some(bfd::State::Init) => BfdState::Init,
            Some(bfd::State::Up) => BfdState::Up,
        });
        match &self.link {
            Link::Waiting { .. } => status.set_state(State::Idle),
            Link::Connecting { .. } => status.set_state(State::Connect),
            Link::Open { session, .. } => session.describe(&mut status),
        }
        status
    }

    fn advance(&mut self, claims: &[Claim], now: Instant) -> Result<(), String> {
        let advice = connection::advice_on_hops(&self.config.terms);
        let cannot_connect = |error: io::Error| match error.kind() {
            // This is also the error if a packet's TTL runs out.
            io::ErrorKind::HostUnreachable => {
                format!("cannot reach the router: check its address and its link{advice}")
            }
            _ => format!("cannot connect to the router: {error}"),
        };
        if matches!(self.link, Link::Waiting { until } if now >= until) {
            self.dial(claims, now).map_err(cannot_connect)?;
        }
        if let (Link::Connecting { stream, until }, Some(ends)) = (&self.link, self.ends) {
            if connection::is_connected(stream).map_err(cannot_connect)? {
                let stream = stream.try_clone().map_err(cannot_connect)?;
                let session = Box::new(Session::new(
                    &self.config,
                    ends.local.ip(),
                    self.is_restart,
                    now,
                ));
                self.link = Link::Open { stream, session };
            } else if now >= *until {
                return Err(format!(
                    "the router does not answer: check its address, its firewall and the password{advice}"
                ));
            }
        }
        let Link::Open { stream, session } = &mut self.link else {
            return Ok(());
        };
        let outcome = connection::exchange(stream, session, now);
        session.count_into(&mut self.history);
        if session.state() == State::Established && self.established_at.is_none() {
            tracing::info!(peer = self.history.name, "the BGP session is established");
            self.established_at = Some(now);
            self.history.since = unix_seconds();
            self.history.times_established += 1;
            self.is_restart = false;
            self.discovery = None;
        }
        if self.established_at.is_some() {
            self.refusal = Refusal::default();
            return outcome;
        }
        outcome.map_err(|mut reason| {
            // A router without TTL security may accept with a TTL of 255, and send its OPEN with less.
            if self.config.terms.has_ttl_security && reason.starts_with(SILENCE) {
                reason.push_str(advice);
            }
            self.refusal.explain(session.state(), reason)
        })
    }

    fn dial(&mut self, claims: &[Claim], now: Instant) -> io::Result<()> {
        let terms = &self.config.terms;
        let remote = match &terms.router {
            Router::Address(address, interface) => {
                sys::scoped(*address, terms.port, interface.as_deref())?
            }
            Router::Gateway { is_ipv6 } => gateway::find(*is_ipv6, terms.port)?,
            Router::Unnumbered(interface) => {
                let failed =
                    |error| io::Error::other(format!("cannot look for it on {interface}: {error}"));
                self.discovery = Some(Discovery::start(interface).map_err(failed)?);
                let unheard = || {
                    io::Error::other(format!(
                        "it has sent no router advertisement on {interface} yet"
                    ))
                };
                self.discovered.ok_or_else(unheard)?
            }
        };
        if let Some(local) = connection::source(terms, remote)
            && let Some(rival) = self.rival(claims, local, remote)
        {
            self.give_way(rival, now);
            return Ok(());
        }
        // A failure says nothing about another router, such as a new gateway.
        if self.ends.is_some_and(|ends| ends.remote == remote)
            && self
                .bfd
                .as_ref()
                .is_some_and(|link| link.bfd.blocks_bgp(now))
        {
            self.link = Link::Waiting {
                until: now + BLOCKED_PAUSE,
            };
            return Ok(());
        }
        let stream = connection::dial(terms, remote)?;
        let mut local = stream.local_addr()?;
        local.set_port(0);
        let ends = Some(Ends { local, remote });
        if std::mem::replace(&mut self.ends, ends) != ends || self.bfd.is_none() {
            self.open_bfd(None, now);
        }
        self.link = Link::Connecting {
            stream,
            until: now + CONNECT_WAIT,
        };
        Ok(())
    }

    /// Replaces the BFD session by the one that the settings ask for, if any.
    fn open_bfd(&mut self, saved: Option<SavedBfd>, now: Instant) {
        if let Some(link) = self.bfd.take() {
            link.close();
        }
        let (Some(ends), Some(timers)) = (self.ends, self.config.bfd) else {
            return;
        };
        match BfdLink::open(ends, self.config.terms.is_multihop, timers, saved, now) {
            Ok(link) => self.bfd = Some(link),
            Err(error) => self.note(format!("cannot open the sockets for BFD: {error}")),
        }
    }

    fn fail(&mut self, reason: String, why: Option<Cease>, now: Instant) {
        if self.established_at.is_some_and(|at| now >= at + STEADY) {
            self.pause = PAUSE.first;
        }
        self.note(reason);
        self.disconnect(why, now);
        self.pause = PAUSE.next(self.pause);
    }

    fn disconnect(&mut self, why: Option<Cease>, now: Instant) {
        let waiting = Link::Waiting {
            until: now + self.pause,
        };
        if let Link::Open {
            stream,
            mut session,
        } = std::mem::replace(&mut self.link, waiting)
        {
            if let Some(why) = why {
                session.cease(why);
            }
            let _may_be_broken = connection::flush(&stream, &mut session);
        }
        if self.established_at.take().is_some() {
            self.history.since = unix_seconds();
        }
    }

    /// Logs an error, unless it only repeats the last attempt's.
    fn note(&mut self, error: String) {
        if error != self.history.last_error || self.established_at.is_some() {
            tracing::warn!(
                peer = self.history.name,
                error,
                "BGP has trouble with a router"
            );
        }
        self.history.last_error = error;
        self.history.last_error_at = unix_seconds();
    }
}

pub(crate) fn unix_seconds() -> u64 {
    SystemTime::UNIX_EPOCH
        .elapsed()
        .map_or(0, |time| time.as_secs())
}
