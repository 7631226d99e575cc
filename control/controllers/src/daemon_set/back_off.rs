//! Slows down the replacement of pods that a node keeps rejecting.

use std::{collections::HashMap, time::Duration};

use jiff::Timestamp;

use crate::workload::{Alarm, after};

const WAIT: fairlead_api::BackOff = fairlead_api::BackOff::from_secs(1, 900);

/// By node, the last failed pod that was replaced.
#[derive(Debug, Default)]
pub(super) struct BackOff(HashMap<String, Replacement>);

#[derive(Debug)]
struct Replacement {
    uid: String,
    time: Timestamp,
    /// How long the next one has to wait.
    wait: Duration,
}

impl BackOff {
    /// Whether the failed pod `uid` may be replaced now. The first may, and the wait doubles with each further one.
    pub(super) fn allows(
        &mut self,
        node: &str,
        uid: &str,
        alarm: &mut Alarm,
        now: Timestamp,
    ) -> bool {
        let end = |last: &Replacement, wait: Duration| after(last.time, wait.as_secs() as i64);
        self.0.retain(|_, last| end(last, 2 * WAIT.max) > now);
        let wait = match self.0.get(node) {
            None => WAIT.first,
            Some(last) if last.uid == uid => return true,
            Some(last) if alarm.is_due(end(last, last.wait), now) => WAIT.next(last.wait),
            Some(_) => return false,
        };
        self.0.insert(
            node.to_owned(),
            Replacement {
                uid: uid.to_owned(),
                time: now,
                wait,
            },
        );
        true
    }
}
