//! Records that leave in their order. Those on which a working receiver always fails are dropped.

use tokio::time::Instant;

use super::{
    Carrier, NOTICE, new_id, notice,
    search::{Next, Outcome, Search, Step},
};
use crate::{
    output::{
        Failure, Receipt, Sign,
        batch::{ATTEMPT_MAX, Batch},
    },
    record::{Id, Record},
};

/// A rate limit admits a record now and then. After so many 429s in a row, which take minutes, the record is suspected.
pub(super) const LIMITS_MAX: u32 = 100;

pub(super) struct Queue {
    pub(super) batch: Batch,
    search: Search,
    /// The notices about one record share it, so that a receiver can store just one.
    notice_id: Id,
    /// The responses of 429 since a record has left, or since another failure.
    limits: u32,
}

impl Queue {
    pub(super) fn new(batch: Batch) -> Self {
        Self {
            batch,
            search: Search::default(),
            notice_id: new_id(),
            limits: 0,
        }
    }

    pub(super) async fn attempt(&mut self, carrier: &mut impl Carrier) -> Result<Receipt, Failure> {
        let (began, mut last) = (Instant::now(), Failure::from(String::new()));
        while !self.batch.items.is_empty() {
            let (step, waiting) = (self.search.step(), self.batch.items.len());
            self.batch.is_searched = step != Step::All;
            let (tried, result) = match step {
                Step::All => (waiting, carrier.carry(&mut self.batch).await),
                Step::First(count) => {
                    let count = count.min(waiting);
                    let rest = self.batch.items.split_off(count);
                    let result = carrier.carry(&mut self.batch).await;
                    self.batch.items.extend(rest);
                    (count, result)
                }
                Step::Notice => (1, self.send_notice(carrier, last.sign).await),
            };
            let sign = result.as_ref().err().map(|failure| failure.sign);
            if self.batch.items.len() < waiting || sign.is_some_and(|it| it != Sign::Limit) {
                self.limits = 0;
            }
            let outcome = match sign {
                None => Outcome::Passed,
                Some(Sign::Away | Sign::Busy) => Outcome::Away,
                Some(Sign::Limit) if self.limits < LIMITS_MAX => {
                    self.limits += 1;
                    Outcome::Away
                }
                Some(Sign::Limit | Sign::Refusal | Sign::Silence) => Outcome::Refused(tried),
            };
            let next = self.search.note(outcome);
            if let Err(failure) = result {
                // The search keeps its position over a pause. It never pauses before a notice.
                let is_late = began.elapsed() > ATTEMPT_MAX && self.search.step() != Step::Notice;
                if next == Next::Pause || is_late {
                    return Err(failure);
                }
                last = failure;
            } else if next == Next::DropFirst {
                self.batch.items.remove(0);
                let reason = format!("{}; other records pass", last.reason);
                self.batch.refuse(1, reason);
                (self.notice_id, self.limits) = (new_id(), 0);
            }
        }
        (self.search, self.limits) = (Search::default(), 0);
        Ok(self.batch.finish())
    }

    /// The notice has the first record's source and time, so it goes to the same stream, index or partition. If only
    /// that part of the receiver is down, the notice fails too. After a silence it also has the record's size.
    async fn send_notice(&self, carrier: &mut impl Carrier, after: Sign) -> Result<(), Failure> {
        let (first, mut batch) = (&self.batch.items[0], Batch::default());
        let origin = self.batch.origin(first);
        batch.is_searched = true;
        let size = if after == Sign::Silence {
            first.size()
        } else {
            0
        };
        let message = NOTICE.to_owned() + &" ".repeat(size);
        let notice = Record {
            message: &message,
            ..notice(&origin, self.notice_id, first.time_ns)
        };
        carrier.push(&mut batch, &notice);
        carrier.carry(&mut batch).await
    }
}
