//! Spaces the states out. Each costs a message to every node and one back, however few changes it has.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use fairlead_api::Generation;
use tokio::time::{Instant, sleep_until};

/// The pause is this many times the wait of the median node, so sending takes about half of the time at most.
const MEDIAN_WAITS: u32 = 4;
/// The longest pause, in shortest pauses. It also ends the wait for nodes that read nothing.
const STRETCH_MAX: u32 = 5;

/// A leader that is slow to send a state waits longer before the next one. Writes then get its CPUs.
pub(crate) struct Pace {
    pause_per_node: Duration,
    round: Mutex<Option<Round>>,
}

/// The newest state on its way to the nodes.
struct Round {
    generation: Generation,
    published: Instant,
    earliest: Instant,
    latest: Instant,
    /// How many more sessions make half of them.
    awaited: usize,
    /// When half of them had it.
    half_served: Option<Instant>,
}

impl Pace {
    pub(crate) fn new(pause_per_node: Duration) -> Self {
        Self {
            pause_per_node,
            round: Mutex::default(),
        }
    }

    /// Notes a state that is about to be published. Its compilation started at `begun`.
    pub(crate) fn begin(
        &self,
        generation: Generation,
        begun: Instant,
        nodes: usize,
        sessions: usize,
    ) {
        let pause = self.pause_per_node * u32::try_from(nodes).unwrap_or(u32::MAX);
        let published = Instant::now();
        *self.round() = Some(Round {
            generation,
            published,
            earliest: begun + pause,
            latest: begun + pause * STRETCH_MAX,
            awaited: sessions.div_ceil(2),
            half_served: (sessions == 0).then_some(published),
        });
    }

    /// Notes that a session has passed a state on, or has found nothing in it for its node.
    pub(crate) fn served(&self, generation: Generation) {
        if let Some(round) = &mut *self.round()
            && round.generation == generation
            && round.awaited > 0
        {
            round.awaited -= 1;
            round.half_served = (round.awaited == 0).then(Instant::now);
        }
    }

    /// Waits until the next state may be compiled.
    pub(crate) async fn wait(&self) {
        while let Some(end) = self.end_of_pause().filter(|end| *end > Instant::now()) {
            sleep_until(end).await;
        }
    }

    /// As far as it is known now. It moves away while the sessions are still sending.
    fn end_of_pause(&self) -> Option<Instant> {
        let round = self.round();
        let round = round.as_ref()?;
        let waited = round.half_served.unwrap_or_else(Instant::now) - round.published;
        let end = round.published + waited * MEDIAN_WAITS;
        Some(end.clamp(round.earliest, round.latest))
    }

    fn round(&self) -> MutexGuard<'_, Option<Round>> {
        self.round.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The states of a minute of steady changes. The sessions get each one in turn, and the last after `sending`.
    async fn states_in_a_minute(nodes: u32, sending: Duration) -> u64 {
        const GROUPS: u32 = 10;
        let pace = Pace::new(Duration::from_micros(200));
        let (end, mut generation) = (Instant::now() + Duration::from_secs(60), 0);
        while Instant::now() < end {
            generation += 1;
            let count = nodes as usize;
            pace.begin(Generation(generation), Instant::now(), count, count);
            let serving = async {
                for _ in 0..GROUPS {
                    tokio::time::sleep(sending / GROUPS).await;
                    (0..nodes / GROUPS).for_each(|_| pace.served(Generation(generation)));
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                () = pace.wait() => {}
                () = serving => {}
            }
        }
        generation
    }

    #[tokio::test(start_paused = true)]
    async fn leader_that_sends_slowly_makes_fewer_states() {
        for (nodes, sending_ms, states) in [
            (1_000, 50, 300),
            (5_000, 500, 60),
            (5_000, 1_000, 30),
            (5_000, 2_000, 15),
            (5_000, 20_000, 12),
        ] {
            let made = states_in_a_minute(nodes, Duration::from_millis(sending_ms)).await;
            assert_eq!(made, states, "{nodes} nodes in {sending_ms} ms");
        }
    }
}
