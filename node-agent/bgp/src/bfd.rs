//! One BFD session in asynchronous mode (RFC 5880), without I/O or a clock.

mod packet;
#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

pub use self::packet::{Packet, State};

/// §6.8.3: the shortest interval of a session that is not up.
const SLOW: Duration = Duration::from_secs(1);

/// After a failure, a router that keeps its session is heard within this time, if the path works. Other routers begin
/// BFD only once BGP is established, so a longer wait would only prolong their outage.
const SILENCE_WAIT: Duration = Duration::from_secs(5);

/// The diagnostic codes of §4.1.
const NO_FAULT: u8 = 0;
const TIME_EXPIRED: u8 = 1;
const NEIGHBOR_DOWN: u8 = 3;
const ADMIN_DOWN: u8 = 7;

/// A session's pace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timers {
    /// For sending and for receiving.
    pub interval: Duration,
    /// The router gives up after this many intervals without a packet.
    pub multiplier: u8,
}

/// The path to the router has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The detection time has passed.
    #[error("BFD went down, because the router's packets stopped")]
    Silence,
    /// The router has reported it.
    #[error("BFD went down, because the router missed this node's packets")]
    Reported,
}

/// Our end of a session.
#[derive(Debug)]
pub struct Bfd {
    timers: Timers,
    state: State,
    diagnostic: u8,
    mine: u32,
    yours: u32,
    /// The router's required interval. 0 forbids periodic packets.
    remote_rx: Duration,
    /// Whether the router is up and in demand mode, which forbids them too.
    is_on_demand: bool,
    /// During a poll sequence, the interval before it. It counts wherever it is the safer one (§6.8.3).
    polling_from: Option<Duration>,
    owes_final: bool,
    /// Whether `Up` is only a predecessor's word, so that its end is no news about the path.
    is_hearsay: bool,
    /// `None` while the router is silent.
    expires_at: Option<Instant>,
    /// The last failure, until the session is up again or the router shuts it down.
    failed_at: Option<Instant>,
    /// `None` makes a packet due at once.
    sent_at: Option<Instant>,
    /// The next pause, as a share of the interval (§6.8.7).
    pause_percent: u32,
}

impl Bfd {
    /// `discriminator` must not be 0.
    pub fn new(timers: Timers, discriminator: u32) -> Self {
        Self {
            timers,
            state: State::Down,
            diagnostic: NO_FAULT,
            mine: discriminator,
            yours: 0,
            remote_rx: Duration::from_micros(1),
            is_on_demand: false,
            polling_from: None,
            owes_final: false,
            is_hearsay: false,
            expires_at: None,
            failed_at: None,
            sent_at: None,
            pause_percent: 90,
        }
    }

    /// Continues a session that was up in another process. The router notices nothing within its detection time.
    pub(crate) fn resume(timers: Timers, (mine, yours): (u32, u32), now: Instant) -> Self {
        Self {
            state: State::Up,
            yours,
            polling_from: Some(timers.interval),
            is_hearsay: true,
            expires_at: Some(now + timers.interval.max(SLOW) * u32::from(timers.multiplier)),
            ..Self::new(timers, mine)
        }
    }

    /// Ours and the router's, if the session is up.
    pub(crate) fn discriminators(&self) -> Option<(u32, u32)> {
        (self.state == State::Up).then_some((self.mine, self.yours))
    }

    /// Our state.
    pub fn state(&self) -> State {
        self.state
    }

    /// Whether BGP must not connect, because the path has failed and both ends still want a session (RFC 5882 §4.1).
    pub(crate) fn blocks_bgp(&self, now: Instant) -> bool {
        self.failed_at
            .is_some_and(|at| self.expires_at.is_some() || now < at + SILENCE_WAIT)
    }

    /// Whether the session has failed, and has been neither up nor shut down since.
    pub(crate) fn has_failed(&self) -> bool {
        self.failed_at.is_some()
    }

    /// Continues to wait for a session that has failed in another process.
    pub(crate) fn resume_failure(&mut self, now: Instant) {
        self.failed_at = Some(now);
    }

    /// Changes the pace without ending the session.
    pub(crate) fn set_timers(&mut self, timers: Timers) {
        if self.state == State::Up && timers != self.timers {
            self.polling_from.get_or_insert(self.timers.interval);
        }
        self.timers = timers;
    }

    /// §6.8.6.
    ///
    /// # Errors
    /// The session was up, and the router reports a failure.
    pub fn receive(&mut self, packet: &Packet, now: Instant) -> Result<(), Failure> {
        if packet.yours != 0 && packet.yours != self.mine {
            return Ok(());
        }
        self.yours = packet.mine;
        self.remote_rx = packet.required_rx;
        self.is_on_demand = packet.is_demand && packet.state == State::Up;
        self.owes_final |= packet.is_poll;
        if packet.is_final {
            self.polling_from = None;
        }
        if packet.state == State::AdminDown {
            self.failed_at = None;
        }
        let required = self
            .timers
            .interval
            .max(self.polling_from.unwrap_or_default());
        self.expires_at =
            Some(now + required.max(packet.desired_tx) * u32::from(packet.multiplier));
        match (self.state, packet.state) {
            // RFC 5882 §3.2: this is no failure of the path.
            (State::Init | State::Up, State::AdminDown) => self.enter(State::Down, NEIGHBOR_DOWN),
            (State::Up, State::Down) => return self.fail(NEIGHBOR_DOWN, Failure::Reported, now),
            (State::Down, State::Down) => self.enter(State::Init, self.diagnostic),
            (State::Down | State::Init, State::Init) | (State::Init, State::Up) => {
                self.enter(State::Up, NO_FAULT)
            }
            (_, _) => self.is_hearsay = false,
        }
        Ok(())
    }

    /// §6.8.4.
    ///
    /// # Errors
    /// The session was up, and the detection time has passed.
    pub fn tick(&mut self, now: Instant) -> Result<(), Failure> {
        if self.expires_at.take_if(|at| now >= *at).is_none() {
            return Ok(());
        }
        self.yours = 0;
        self.remote_rx = Duration::from_micros(1);
        if self.state == State::Down {
            return Ok(());
        }
        self.fail(TIME_EXPIRED, Failure::Silence, now)
    }

    /// The packet that is due, if any. `random` spreads the pauses.
    pub fn transmit(&mut self, now: Instant, random: u32) -> Option<Packet> {
        // A packet may not be both a poll and a final one, and a final one leaves the schedule alone.
        if std::mem::take(&mut self.owes_final) {
            return Some(Packet {
                is_poll: false,
                is_final: true,
                ..self.packet()
            });
        }
        self.due_at(now).filter(|at| now >= *at)?;
        self.sent_at = Some(now);
        self.pause_percent = 75 + random % 16;
        Some(self.packet())
    }

    /// When [`tick`](Self::tick) or [`transmit`](Self::transmit) is due.
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        self.due_at(now).into_iter().chain(self.expires_at).min()
    }

    /// The last packet of a session that ends on purpose.
    pub(crate) fn farewell(&self) -> Packet {
        Packet {
            state: State::AdminDown,
            diagnostic: ADMIN_DOWN,
            is_poll: false,
            ..self.packet()
        }
    }

    fn due_at(&self, now: Instant) -> Option<Instant> {
        let is_up = self.state == State::Up;
        if self.remote_rx.is_zero() || (is_up && self.is_on_demand && self.polling_from.is_none()) {
            return None;
        }
        let interval = self
            .desired_tx()
            .min(self.polling_from.unwrap_or(Duration::MAX));
        let pause = interval.max(self.remote_rx) * self.pause_percent / 100;
        Some(self.sent_at.map_or(now, |at| at + pause))
    }

    fn desired_tx(&self) -> Duration {
        match self.state {
            State::Up => self.timers.interval,
            State::AdminDown | State::Down | State::Init => self.timers.interval.max(SLOW),
        }
    }

    fn packet(&self) -> Packet {
        Packet {
            diagnostic: self.diagnostic,
            state: self.state,
            is_poll: self.polling_from.is_some(),
            is_final: false,
            is_demand: false,
            multiplier: self.timers.multiplier,
            mine: self.mine,
            yours: self.yours,
            desired_tx: self.desired_tx(),
            required_rx: self.timers.interval,
        }
    }

    fn fail(&mut self, diagnostic: u8, failure: Failure, now: Instant) -> Result<(), Failure> {
        let was_up = self.state == State::Up && !self.is_hearsay;
        self.enter(State::Down, diagnostic);
        if !was_up {
            return Ok(());
        }
        self.failed_at = Some(now);
        Err(failure)
    }

    fn enter(&mut self, state: State, diagnostic: u8) {
        self.state = state;
        self.diagnostic = diagnostic;
        self.is_hearsay = false;
        self.sent_at = None;
        if state == State::Up {
            self.failed_at = None;
        }
        // Leaving the slow pace is a change of timers.
        self.polling_from = (state == State::Up).then_some(self.timers.interval);
    }
}
