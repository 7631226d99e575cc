//! One BGP session over one TCP connection (RFC 4271 §8), without I/O or a clock.

#[cfg(test)]
mod tests;
mod updates;

use std::{
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use fairlead_proto_bgp::{PeerStatus, State};
use netgauze_bgp_pkt::{
    BgpMessage,
    notification::{
        BgpNotificationMessage, CeaseError, FiniteStateMachineError, HoldTimerExpiredError,
    },
};

use self::updates::is_ipv6;
use crate::{
    Config,
    config::Terms,
    message::{
        self, Fault, Message,
        open::{self, Open},
    },
    protocol::SavedSession,
    route::{self, Routes},
};

/// The start of the error when the hold time has run out.
pub(crate) const SILENCE: &str = "the router sent nothing";
/// How long a router may take to send its OPEN.
const OPEN_WAIT: Duration = Duration::from_secs(30);

/// A session from the moment that its connection stands.
///
/// After an error it is over: its user writes the [pending](Self::pending) bytes, and closes the connection.
pub struct Session {
    terms: Terms,
    /// The connection's local address.
    address: IpAddr,
    state: State,
    open: Option<Open>,
    /// The start of a message.
    input: Vec<u8>,
    output: Vec<u8>,
    wanted: Arc<Routes>,
    /// The routes that have been put into `output`.
    sent: Routes,
    owed: Owed,
    heard_at: Instant,
    keepalive_at: Instant,
    updates_sent: u64,
    updates_received: u64,
}

/// The updates that the router is due, once `output` is empty. Each includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Owed {
    Nothing,
    Changes,
    Everything,
    EndOfRib,
}

/// Why we end a healthy session (RFC 4486, RFC 9384).
#[derive(Clone, Copy, Debug)]
pub(crate) enum Cease {
    Removed,
    Reconfigured,
    BfdDown,
}

impl Session {
    /// Sends the OPEN. `is_restart` tells the router that an earlier speaker has left its routes there.
    pub fn new(config: &Config, address: IpAddr, is_restart: bool, now: Instant) -> Self {
        let mut output = Vec::new();
        message::encode(
            &open::ours(&config.terms, address.is_ipv6(), is_restart),
            &mut output,
        );
        Self {
            terms: config.terms.clone(),
            address,
            state: State::OpenSent,
            open: None,
            input: Vec::new(),
            output,
            wanted: Arc::clone(&config.routes),
            sent: Routes::new(),
            owed: Owed::EndOfRib,
            heard_at: now,
            keepalive_at: now,
            updates_sent: 0,
            updates_received: 0,
        }
    }

    /// Continues an established session of another process.
    pub(crate) fn resume(
        config: &Config,
        address: IpAddr,
        saved: &SavedSession,
        now: Instant,
    ) -> Option<Self> {
        let (Message::Open(open), _) = message::decode(&saved.open).ok()?? else {
            return None;
        };
        Some(Self {
            state: State::Established,
            open: Some(open),
            input: saved.input.to_vec(),
            output: saved.output.to_vec(),
            sent: route::read_all(&saved.sent).0,
            owed: Owed::Changes,
            ..Self::new(config, address, false, now)
        })
    }

    /// All that [`resume`](Self::resume) needs. `None` unless the session is established.
    pub(crate) fn save(&mut self) -> Option<SavedSession> {
        if self.state != State::Established {
            return None;
        }
        self.send_updates();
        Some(SavedSession {
            open: self.open.as_ref()?.frame.clone(),
            input: Bytes::copy_from_slice(&self.input),
            output: Bytes::copy_from_slice(&self.output),
            sent: route::write_all(&self.sent),
        })
    }

    /// `Idle` once it is over.
    pub fn state(&self) -> State {
        self.state
    }

    /// Takes the routes of `config` as those to announce.
    pub fn announce(&mut self, config: &Config) {
        self.wanted = Arc::clone(&config.routes);
        self.owed = self.owed.max(Owed::Changes);
    }

    /// Takes bytes from the connection.
    ///
    /// # Errors
    /// The session is over, for the reason in this sentence.
    pub fn receive(&mut self, bytes: &[u8], now: Instant) -> Result<(), String> {
        self.input.extend_from_slice(bytes);
        self.take_messages(now).map_err(|fault| self.end(fault))
    }

    /// Acts on the timers that have expired.
    ///
    /// # Errors
    /// As for [`receive`](Self::receive).
    pub fn tick(&mut self, now: Instant) -> Result<(), String> {
        let Some(hold) = self.hold_time() else {
            return Ok(());
        };
        if now >= self.heard_at + hold {
            let error = HoldTimerExpiredError::Unspecific {
                sub_code: 0,
                value: Box::default(),
            };
            let reason = format!("{SILENCE} for {} s", hold.as_secs());
            return Err(self.end(Fault::new(
                reason,
                BgpNotificationMessage::HoldTimerExpiredError(error),
            )));
        }
        if self.open.is_some() && now >= self.keepalive_at {
            self.keepalive_at = now + hold / 3;
            // Any message keeps the session alive, and a router that does not read must not fill our memory.
            if self.output.is_empty() {
                message::encode(&BgpMessage::KeepAlive, &mut self.output);
            }
        }
        Ok(())
    }

    /// When [`tick`](Self::tick) is due.
    pub fn deadline(&self) -> Option<Instant> {
        let expiry = self.heard_at + self.hold_time()?;
        Some(if self.open.is_some() {
            expiry.min(self.keepalive_at)
        } else {
            expiry
        })
    }

    /// The bytes to write. Updates are made only once all earlier bytes are written, so a slow router skips states.
    pub fn pending(&mut self) -> &[u8] {
        if self.output.is_empty() && self.state == State::Established {
            self.send_updates();
        }
        &self.output
    }

    /// Drops the first `count` pending bytes.
    pub fn wrote(&mut self, count: usize) {
        self.output.drain(..count);
    }

    pub(crate) fn is_blocked(&self) -> bool {
        !self.output.is_empty()
    }

    /// Ends the session in a way that makes the router remove our routes at once.
    pub(crate) fn cease(&mut self, why: Cease) {
        let value = Box::<[u8]>::default();
        let error = match why {
            Cease::Removed => CeaseError::PeerDeConfigured { value },
            Cease::Reconfigured => CeaseError::OtherConfigurationChange { value },
            Cease::BfdDown => CeaseError::BfdDown { value },
        };
        self.end(Fault::new("", BgpNotificationMessage::CeaseError(error)));
    }

    /// Moves the counts of updates into `status`.
    pub(crate) fn count_into(&mut self, status: &mut PeerStatus) {
        status.updates_sent += std::mem::take(&mut self.updates_sent);
        status.updates_received += std::mem::take(&mut self.updates_received);
    }

    pub(crate) fn describe(&self, status: &mut PeerStatus) {
        status.set_state(self.state);
        let (State::Established, Some(open)) = (self.state, &self.open) else {
            return;
        };
        status.peer_as = open.peer_as;
        status.peer_router_id = open.id.into();
        status.hold_seconds = open.hold_seconds.min(self.terms.hold_seconds).into();
        status.graceful_restart = open.helps_restart && self.terms.restart_seconds > 0;
        status.announced = route::write_all(&self.sent);
        let mut families = self.wanted.keys().map(is_ipv6);
        if let Some(reason) = families.find_map(|is_ipv6| self.next_hop(open, is_ipv6).err()) {
            reason.clone_into(&mut status.withheld);
        }
    }

    /// `None` if the router wants no keepalives.
    fn hold_time(&self) -> Option<Duration> {
        let Some(open) = &self.open else {
            return Some(OPEN_WAIT);
        };
        let seconds = open.hold_seconds.min(self.terms.hold_seconds);
        (seconds > 0).then(|| Duration::from_secs(seconds.into()))
    }

    fn take_messages(&mut self, now: Instant) -> Result<(), Fault> {
        let mut taken = 0;
        while let Some((message, length)) = message::decode(&self.input[taken..])? {
            taken += length;
            self.heard_at = now;
            self.take(message, now)?;
        }
        self.input.drain(..taken);
        Ok(())
    }

    fn take(&mut self, message: Message, now: Instant) -> Result<(), Fault> {
        match (self.state, message) {
            (_, Message::Notification(reason)) => {
                return Err(Fault {
                    reason,
                    reply: None,
                });
            }
            (State::OpenSent, Message::Open(open)) => {
                open.check(&self.terms)?;
                self.open = Some(open);
                self.state = State::OpenConfirm;
                self.keepalive_at = now + self.hold_time().unwrap_or_default() / 3;
                message::encode(&BgpMessage::KeepAlive, &mut self.output);
            }
            (State::OpenConfirm | State::Established, Message::Keepalive) => {
                self.state = State::Established
            }
            (State::Established, Message::Update) => self.updates_received += 1,
            (State::Established, Message::RouteRefresh) => {
                self.owed = self.owed.max(Owed::Everything)
            }
            (_, _) => {
                let error = FiniteStateMachineError::Unspecific {
                    value: Box::default(),
                };
                let reply = BgpNotificationMessage::FiniteStateMachineError(error);
                return Err(Fault::new("the router sent a message out of order", reply));
            }
        }
        Ok(())
    }

    fn end(&mut self, fault: Fault) -> String {
        self.state = State::Idle;
        if let Some(reply) = fault.reply {
            message::encode(&BgpMessage::Notification(reply), &mut self.output);
        }
        fault.reason
    }
}
