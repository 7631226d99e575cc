//! Limits how often counts of pods are written.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use fairlead_objects::ObjectName;
use tokio::time::Instant;

/// The shortest time between two writes that change only counts.
const PERIOD: Duration = Duration::from_secs(1);

/// When each object was written last.
#[derive(Default)]
pub(super) struct Pace(Mutex<HashMap<ObjectName, Instant>>);

impl Pace {
    /// How long a write of counts has to wait; `None` if it may be made now.
    pub(super) fn wait(&self, name: &ObjectName) -> Option<Duration> {
        let written = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let left = PERIOD.checked_sub(written.get(name)?.elapsed())?;
        (!left.is_zero()).then_some(left)
    }

    /// Notes a write.
    pub(super) fn wrote(&self, name: &ObjectName) {
        let mut written = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        written.retain(|_, at| at.elapsed() < PERIOD);
        written.insert(name.clone(), Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn counts_wait_for_a_second_after_the_last_write() {
        let (pace, name) = (Pace::default(), ObjectName::cluster("shop"));
        assert_eq!(pace.wait(&name), None);
        pace.wrote(&name);
        assert_eq!(pace.wait(&name), Some(PERIOD));
        assert_eq!(pace.wait(&ObjectName::cluster("bank")), None);
        tokio::time::advance(PERIOD).await;
        assert_eq!(pace.wait(&name), None);
    }
}
