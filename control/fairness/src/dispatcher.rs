//! Hands out seats. It has no clock and does not wait: a caller reports arrivals and ends.
//!
//! A level can always use its nominal seats. Beyond those it borrows what other levels can lend and
//! do not use now. A lender that needs its seats takes them at once, so the total can exceed the
//! server's seats until the borrower's requests end.
//!
//! Within a level, the queue that has had the least seat time goes first.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use serde::Deserialize;

/// What a queue is charged per seat when a request starts. The real time replaces it at the end.
const ESTIMATE_US: u64 = 3_000;
/// One request takes at most this much of its level, so that several can run at once.
const WIDTH_PERCENT_MAX: u32 = 15;

/// The seats of a level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Limits {
    pub(crate) nominal: u32,
    /// The part of `nominal` that other levels may use while this one does not.
    pub(crate) lendable: u32,
    /// How many it may use beyond `nominal`.
    pub(crate) borrowable: u32,
    /// `None` rejects what cannot run at once.
    pub(crate) queuing: Option<Queuing>,
}

/// A `QueuingConfiguration`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Queuing {
    pub(crate) queues: u32,
    pub(crate) hand_size: u32,
    pub(crate) queue_length_limit: usize,
}

/// Why a request did not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// Its level is full and has no queues.
    ConcurrencyLimit,
    /// All the queues of its flow are full.
    QueueFull,
    /// It waited too long.
    TimeOut,
    /// Its client left while it waited.
    Cancelled,
}

/// The seats of a running request, to be given to [`Dispatcher::finish`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Ticket {
    level: Arc<str>,
    /// `None` if the request did not wait.
    queue: Option<u32>,
    pub(crate) width: u32,
}

/// The outcome for a new request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Arrival {
    Runs(Ticket),
    Waits(Slot),
    Rejected(Rejection),
}

/// Identifies a waiting request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Slot {
    level: Arc<str>,
    queue: u32,
    pub(crate) id: u64,
}

/// The waiting requests that may run now, by the id of their [`Slot`].
pub(crate) type Started = Vec<(u64, Ticket)>;

/// The state of all levels.
#[derive(Debug, Default)]
pub(crate) struct Dispatcher {
    levels: BTreeMap<Arc<str>, Level>,
    next_id: u64,
}

#[derive(Debug, Default)]
struct Level {
    limits: Limits,
    used: u32,
    waiting: usize,
    /// Only those with waiting or running requests.
    queues: BTreeMap<u32, Queue>,
    /// The work of the queue that was served last. A queue that becomes active starts here, so it
    /// cannot save up while it is idle.
    virtual_time_us: u64,
}

#[derive(Debug, Default)]
struct Queue {
    /// Ids and widths.
    waiting: VecDeque<(u64, u32)>,
    running: u32,
    /// Seats times microseconds.
    work_us: u64,
}

impl Dispatcher {
    /// Sets the levels. A level that is gone still serves its requests, but lends nothing.
    pub(crate) fn configure(&mut self, levels: &BTreeMap<Arc<str>, Limits>) -> Started {
        self.levels.retain(|name, level| {
            if !levels.contains_key(name) {
                level.limits.lendable = 0;
            }
            level.used > 0 || level.waiting > 0
        });
        for (name, limits) in levels {
            self.levels.entry(Arc::clone(name)).or_default().limits = *limits;
        }
        self.dispatch()
    }

    /// A request of the flow with this hash asks for `width` seats.
    pub(crate) fn arrive(&mut self, name: &Arc<str>, flow: u64, width: u32) -> Arrival {
        let Some(level) = self.levels.get(name) else {
            // It was classified just before its level was deleted. Its retry finds another.
            return Arrival::Rejected(Rejection::ConcurrencyLimit);
        };
        let width = level.narrowed(width);
        let runs = level.waiting == 0 && self.fits(level, width);
        let level = self.levels.get_mut(name).expect("found above");
        if runs {
            level.used += width;
            return Arrival::Runs(Ticket {
                level: Arc::clone(name),
                queue: None,
                width,
            });
        }
        let Some(queuing) = level.limits.queuing else {
            return Arrival::Rejected(Rejection::ConcurrencyLimit);
        };
        let length = |index: &u32| {
            level
                .queues
                .get(index)
                .map_or(0, |queue| queue.waiting.len())
        };
        let shortest = hand(flow, queuing).into_iter().min_by_key(length);
        let Some(index) = shortest.filter(|index| length(index) < queuing.queue_length_limit)
        else {
            return Arrival::Rejected(Rejection::QueueFull);
        };
        self.next_id += 1;
        let queue = level.queues.entry(index).or_default();
        if queue.waiting.is_empty() {
            queue.work_us = queue.work_us.max(level.virtual_time_us);
        }
        queue.waiting.push_back((self.next_id, width));
        level.waiting += 1;
        Arrival::Waits(Slot {
            level: Arc::clone(name),
            queue: index,
            id: self.next_id,
        })
    }

    /// A request has ended after holding its seats for `held`.
    pub(crate) fn finish(&mut self, ticket: &Ticket, held: Duration) -> Started {
        if let Some(level) = self.levels.get_mut(&ticket.level) {
            level.used -= ticket.width;
            if let Some(index) = ticket.queue {
                let width = u64::from(ticket.width);
                level.change_queue(index, |queue| {
                    queue.running -= 1;
                    queue.work_us += width * held.as_micros() as u64;
                    queue.work_us = queue.work_us.saturating_sub(width * ESTIMATE_US);
                });
            }
        }
        self.dispatch()
    }

    /// A waiting request gives up.
    pub(crate) fn leave(&mut self, slot: &Slot) -> Started {
        if let Some(level) = self.levels.get_mut(&slot.level) {
            let mut removed = 0;
            level.change_queue(slot.queue, |queue| {
                let before = queue.waiting.len();
                queue.waiting.retain(|(id, _)| *id != slot.id);
                removed = before - queue.waiting.len();
            });
            level.waiting -= removed;
        }
        self.dispatch()
    }

    /// Starts every waiting request that fits. Levels take turns, so they share what they borrow.
    fn dispatch(&mut self) -> Started {
        let mut started = Vec::new();
        loop {
            let heads = self.levels.iter().filter_map(|(name, level)| {
                // If the head does not fit, narrower requests wait too: they would starve it.
                let (index, width) = level.head().filter(|(_, width)| self.fits(level, *width))?;
                Some((level.borrowed(), name, index, width))
            });
            let Some((_, name, index, width)) = heads.min() else {
                return started;
            };
            let name = Arc::clone(name);
            let level = self.levels.get_mut(&name).expect("found above");
            let queue = level.queues.get_mut(&index).expect("it has the head");
            let (id, _) = queue.waiting.pop_front().expect("it has the head");
            level.virtual_time_us = level.virtual_time_us.max(queue.work_us);
            queue.work_us += u64::from(width) * ESTIMATE_US;
            queue.running += 1;
            level.waiting -= 1;
            level.used += width;
            let ticket = Ticket {
                level: name,
                queue: Some(index),
                width,
            };
            started.push((id, ticket));
        }
    }

    fn fits(&self, level: &Level, width: u32) -> bool {
        let beyond = (level.used + width).saturating_sub(level.limits.nominal);
        if beyond == 0 {
            return true;
        }
        let others = || {
            self.levels
                .values()
                .filter(|other| !std::ptr::eq(*other, level))
        };
        let offered: u32 = others().map(Level::offered).sum();
        let taken: u32 = others().map(Level::borrowed).sum();
        beyond <= level.limits.borrowable && taken + beyond <= offered
    }
}

impl Level {
    fn narrowed(&self, width: u32) -> u32 {
        let most = (self.limits.nominal * WIDTH_PERCENT_MAX).div_ceil(100);
        width.min(most).max(1)
    }

    /// The queue that goes next, and the width of its first request.
    fn head(&self) -> Option<(u32, u32)> {
        let heads = self.queues.iter().filter_map(|(index, queue)| {
            let (id, width) = queue.waiting.front()?;
            // The level may have shrunk since the request arrived.
            let width = self.narrowed(*width);
            let end_us = queue.work_us + u64::from(width) * ESTIMATE_US;
            Some((end_us, *id, *index, width))
        });
        heads.min().map(|(_, _, index, width)| (index, width))
    }

    fn borrowed(&self) -> u32 {
        self.used.saturating_sub(self.limits.nominal)
    }

    fn offered(&self) -> u32 {
        let idle = self.limits.nominal.saturating_sub(self.used);
        idle.min(self.limits.lendable)
    }

    fn change_queue(&mut self, index: u32, change: impl FnOnce(&mut Queue)) {
        if let Some(queue) = self.queues.get_mut(&index) {
            change(queue);
            if queue.running == 0 && queue.waiting.is_empty() {
                self.queues.remove(&index);
            }
        }
    }
}

/// Shuffle sharding: the distinct queues that a flow may use. Two flows rarely have the same hand, so
/// a flow that fills its queues leaves the other one a free queue.
fn hand(mut flow: u64, queuing: Queuing) -> Vec<u32> {
    let mut dealt: Vec<u32> = Vec::new();
    for left in (1..=queuing.queues).rev().take(queuing.hand_size as usize) {
        // The card's rank among those that are left becomes its number in the whole deck.
        let mut card = (flow % u64::from(left)) as u32;
        flow /= u64::from(left);
        for taken in &dealt {
            card += u32::from(card >= *taken);
        }
        dealt.insert(dealt.partition_point(|taken| *taken < card), card);
    }
    dealt
}
