//! Limits the webhooks whose body is still arriving. A new one displaces an old one, so slow senders keep nobody out.

use std::{
    cmp::Reverse,
    net::IpAddr,
    sync::{Mutex, PoisonError},
};

use tokio::sync::oneshot;

pub(super) struct Arrivals {
    /// The oldest is first.
    slots: Mutex<Vec<(IpAddr, oneshot::Sender<()>)>>,
    slots_max: usize,
}

impl Arrivals {
    pub(super) const fn new(slots_max: usize) -> Self {
        Self {
            slots: Mutex::new(Vec::new()),
            slots_max,
        }
    }

    /// Takes a slot until the result is dropped. The result completes if the request is displaced, which happens to
    /// the oldest one of the source that has the most.
    pub(super) fn enter(&self, source: IpAddr) -> oneshot::Receiver<()> {
        let (sender, displaced) = oneshot::channel();
        let mut slots = self.slots.lock().unwrap_or_else(PoisonError::into_inner);
        slots.retain(|(_, sender)| !sender.is_closed());
        slots.push((source, sender));
        if slots.len() > self.slots_max {
            let share = |index: usize| slots.iter().filter(|it| it.0 == slots[index].0).count();
            let oldest = (0..slots.len()).min_by_key(|index| Reverse(share(*index)));
            slots.remove(oldest.unwrap_or_default());
        }
        displaced
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    #[test]
    fn busiest_source_loses_its_oldest_slot() {
        let arrivals = Arrivals::new(3);
        let enter = |host: u8| arrivals.enter(IpAddr::from([192, 0, 2, host]));
        let first = enter(1);
        drop(enter(1));
        let all = [first, enter(2), enter(2), enter(2), enter(3)];
        let displaced = all.map(|mut it| it.try_recv() == Err(TryRecvError::Closed));
        assert_eq!(displaced, [false, true, true, false, false]);
    }
}
