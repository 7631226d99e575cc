//! Asks the kernel of a silent leader whether that leader still exists.
//!
//! The dials overlap, so a lost packet costs one dial, and a distant leader has the whole time to answer. They are
//! counted, not timed: a follower that gets no CPU sends none, and so comes no nearer to a verdict.

use std::{fmt, io::ErrorKind};

use futures::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::{
    net::TcpStream,
    time::{Interval, MissedTickBehavior, interval},
};
use tonic::transport::Uri;

use crate::Timing;

const DIALS_PER_HEARTBEAT: u32 = 2;

/// The dials during one silence. Dropping it ends those that have no response.
pub(super) struct Dials<'a> {
    endpoint: &'a str,
    timing: &'a Timing,
    turns: Interval,
    under_way: FuturesUnordered<BoxFuture<'a, Result<(), ErrorKind>>>,
    findings: Findings,
}

/// How a leader has gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    Process,
    Machine,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Sent,
    Ended(Result<(), ErrorKind>),
}

#[derive(Debug, Default)]
struct Findings {
    /// The dials that were sent since the last response.
    unanswered: u32,
    /// Nothing undoes it: a process that listens there later has been restarted, and does not lead.
    was_refused: bool,
}

impl<'a> Dials<'a> {
    pub(super) fn new(endpoint: &'a str, timing: &'a Timing) -> Self {
        let mut turns = interval(timing.heartbeat / DIALS_PER_HEARTBEAT);
        turns.set_missed_tick_behavior(MissedTickBehavior::Skip);
        Self {
            endpoint,
            timing,
            turns,
            under_way: FuturesUnordered::new(),
            findings: Findings::default(),
        }
    }

    /// Waits until a dial ends or the next is due. It can be cancelled.
    pub(super) async fn advance(&mut self) {
        let event = tokio::select! {
            biased;
            Some(outcome) = self.under_way.next() => Event::Ended(outcome),
            _ = self.turns.tick() => {
                self.under_way.push(Box::pin(dial(self.endpoint)));
                Event::Sent
            }
        };
        self.findings.see(event);
    }

    /// `None` while the leader may be alive.
    pub(super) fn loss(&self) -> Option<Loss> {
        self.findings.loss(self.timing)
    }
}

impl Findings {
    fn see(&mut self, event: Event) {
        match event {
            Event::Sent => self.unanswered += 1,
            Event::Ended(Err(ErrorKind::ConnectionRefused)) => self.was_refused = true,
            Event::Ended(Err(
                ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable | ErrorKind::TimedOut,
            )) => {}
            // Other errors are this member's own, such as a lack of descriptors.
            Event::Ended(Ok(()) | Err(_)) => self.unanswered = 0,
        }
    }

    fn loss(&self, timing: &Timing) -> Option<Loss> {
        let waited = timing.heartbeat / DIALS_PER_HEARTBEAT * self.unanswered;
        match self.was_refused {
            true => Some(Loss::Process),
            false => (waited > timing.election + timing.heartbeat).then_some(Loss::Machine),
        }
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Process => "the leader's process has ended",
            Self::Machine => "the leader's machine does not answer",
        })
    }
}

async fn dial(endpoint: &str) -> Result<(), ErrorKind> {
    let uri = endpoint.parse::<Uri>().ok();
    let address = uri.as_ref().and_then(Uri::authority);
    let address = address.ok_or(ErrorKind::InvalidInput)?;
    let connected = TcpStream::connect(address.as_str()).await;
    connected.map(drop).map_err(|error| error.kind())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn leader_is_lost_by_one_refusal_or_many_unanswered_dials() {
        let (refused, unreachable) = (ErrorKind::ConnectionRefused, ErrorKind::HostUnreachable);
        // The dials before one ends, how it ends, the dials after it, and the verdict.
        for (before, outcome, after, expected) in [
            (0, None, 12, None),
            (0, None, 13, Some(Loss::Machine)),
            (1, Some(Err(refused)), 0, Some(Loss::Process)),
            (1, Some(Err(unreachable)), 11, None),
            (1, Some(Err(unreachable)), 12, Some(Loss::Machine)),
            // A lossy link, and a machine that is back.
            (12, Some(Ok(())), 12, None),
            (20, Some(Ok(())), 0, None),
            // A leader that was busy before its machine died.
            (1, Some(Ok(())), 13, Some(Loss::Machine)),
            (12, Some(Err(ErrorKind::AddrNotAvailable)), 12, None),
        ] {
            let mut findings = Findings::default();
            let sent = |count| std::iter::repeat_n(Event::Sent, count);
            let events = sent(before).chain(outcome.map(Event::Ended));
            events.chain(sent(after)).for_each(|it| findings.see(it));
            let loss = findings.loss(&Timing::default());
            assert_eq!(loss, expected, "{before} {outcome:?} {after}");
        }
    }

    #[test]
    fn restarted_leader_stays_lost() {
        let mut findings = Findings::default();
        findings.see(Event::Ended(Err(ErrorKind::ConnectionRefused)));
        findings.see(Event::Ended(Ok(())));
        assert_eq!(findings.loss(&Timing::default()), Some(Loss::Process));
    }

    #[test]
    fn longer_election_timeout_gives_the_machine_longer() {
        let timing = Timing {
            election: Duration::from_secs(5),
            ..Timing::default()
        };
        for (unanswered, expected) in [(102, None), (103, Some(Loss::Machine))] {
            let findings = Findings {
                unanswered,
                was_refused: false,
            };
            assert_eq!(findings.loss(&timing), expected, "{unanswered}");
        }
    }
}
