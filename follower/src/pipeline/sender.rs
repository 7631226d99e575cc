//! A pipeline's output, and its attempts to send one batch.

use std::{
    future::pending,
    mem,
    time::{Duration, Instant},
};

use fairlead_proto_follower as follower;
use fairlead_proto_follower::NO_LOG_OUTPUT;
use fairlead_types::BackOff;
use futures::future::LocalBoxFuture;

use crate::output::{self, Failure, Output, RETRY_AFTER_MAX, Receipt};

const PAUSE: BackOff = BackOff::from_millis(100, 10_000);

type Attempt = LocalBoxFuture<'static, (Box<dyn Output>, Result<Receipt, Failure>)>;

pub(super) struct Sender {
    state: State,
    /// Since the last receipt.
    failures: u32,
}

enum State {
    /// The output is opened at this time.
    Closed(Instant),
    Idle(Box<dyn Output>),
    Sending(Attempt),
}

impl Sender {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            state: State::Closed(now),
            failures: 0,
        }
    }

    pub(super) fn is_failing(&self) -> bool {
        self.failures > 0
    }

    pub(super) fn open_at(&self) -> Option<Instant> {
        match self.state {
            State::Closed(at) => Some(at),
            State::Idle(_) | State::Sending(_) => None,
        }
    }

    /// Opens the output if that is due.
    pub(super) fn open(&mut self, spec: &follower::Pipeline, now: Instant) -> Result<(), String> {
        if self.open_at().is_none_or(|at| at > now) {
            return Ok(());
        }
        match open(spec) {
            Ok(output) => (self.state, self.failures) = (State::Idle(output), 0),
            Err(reason) => {
                self.failures += 1;
                self.state = State::Closed(now + pause(self.failures, None));
                return Err(reason);
            }
        }
        Ok(())
    }

    /// The output, if it can take a new batch.
    pub(super) fn idle(&mut self) -> Option<&mut Box<dyn Output>> {
        match &mut self.state {
            State::Idle(output) => Some(output),
            State::Closed(_) | State::Sending(_) => None,
        }
    }

    /// Begins to send the idle output's batch.
    pub(super) fn send(&mut self) {
        self.state = match mem::replace(&mut self.state, State::Closed(Instant::now())) {
            State::Idle(output) => State::Sending(attempt(output, Duration::ZERO)),
            other => other,
        };
    }

    /// Waits for the end of an attempt. After a failure the next is under way. The wait may be cancelled.
    pub(super) async fn attempted(&mut self) -> Result<Receipt, String> {
        let State::Sending(current) = &mut self.state else {
            return pending().await;
        };
        match current.await {
            (output, Ok(receipt)) => {
                (self.state, self.failures) = (State::Idle(output), 0);
                Ok(receipt)
            }
            (output, Err(failure)) => {
                self.failures += 1;
                let pause = pause(self.failures, failure.retry_after);
                self.state = State::Sending(attempt(output, pause));
                Err(failure.reason)
            }
        }
    }
}

fn open(spec: &follower::Pipeline) -> Result<Box<dyn Output>, String> {
    let output = spec.output.as_ref().ok_or(NO_LOG_OUTPUT)?;
    let network = spec.network.clone().unwrap_or_default();
    output::open(output, &network)
}

fn attempt(mut output: Box<dyn Output>, pause: Duration) -> Attempt {
    Box::pin(async move {
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        let result = output.send().await;
        (output, result)
    })
}

/// Doubles with each failure. Chance shortens it by up to a quarter, so that nodes do not return all at once.
fn pause(failures: u32, asked: Option<Duration>) -> Duration {
    let own = PAUSE.after(failures).mul_f64(1.0 - fastrand::f64() / 4.0);
    own.max(asked.unwrap_or_default().min(RETRY_AFTER_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_grows_and_obeys_the_receiver_within_bounds() {
        for (failures, asked_seconds, expected_ms) in [
            (1, None, 75..=100),
            (4, None, 600..=800),
            (u32::MAX, None, 7_500..=10_000),
            (1, Some(30), 30_000..=30_000),
            (1, Some(u64::MAX), 60_000..=60_000),
        ] {
            let pause = pause(failures, asked_seconds.map(Duration::from_secs));
            assert!(expected_ms.contains(&pause.as_millis()), "{pause:?}");
        }
    }
}
