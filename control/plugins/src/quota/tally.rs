//! Exact usage for writes that a quota's status would refuse. A full quota refuses many writes in a row, so a count
//! is kept and follows the changes of the objects.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use fairlead_api::{Revision, metadata, state::Stored};
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use super::{total, usage_of};
use crate::{
    Write,
    amounts::{self, Amounts},
};

/// A deleted pod stops counting by time alone, which only a new count notices.
const AGE_MAX: SignedDuration = SignedDuration::from_secs(10);

/// Receives an object before and after one change.
pub type Visitor<'a> = dyn FnMut(Option<Stored<'_>>, Option<Stored<'_>>) + 'a;

/// The past of the objects that have a write's kind and namespace.
pub trait History {
    /// The revision of the write's state.
    fn revision(&self) -> Revision;

    /// Visits each change after `after`, up to the write's state. `None` if some of them are forgotten.
    fn replay(&self, after: Revision, visit: &mut Visitor<'_>) -> Option<()>;
}

/// Recent counts, by the uid of the quota and the counted kind.
#[derive(Default)]
pub struct Tallies(Mutex<BTreeMap<[String; 3], Tally>>);

#[derive(Clone)]
struct Tally {
    spec: Value,
    /// All objects are judged at this time, so that each releases what it has added.
    counted_at: Timestamp,
    revision: Revision,
    total: Amounts,
}

impl Tallies {
    /// No counts.
    pub const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// The usage of a quota by the objects of the write's kind, in the write's state or a newer one.
    pub(super) fn total(&self, write: &Write<'_>, history: &dyn History, quota: &Value) -> Amounts {
        let kind = write.kind();
        let uid = metadata::text(quota, "uid").unwrap_or_default();
        let key = [uid, kind.0, kind.1].map(str::to_owned);
        let is_fresh = |tally: &Tally| write.now.duration_since(tally.counted_at).abs() < AGE_MAX;
        let known = self.lock().get(&key).cloned();
        let tally = known
            .filter(|tally| is_fresh(tally) && tally.spec == quota["spec"])
            .and_then(|tally| tally.catch_up(write, history, quota))
            .unwrap_or_else(|| {
                self.lock().retain(|_, tally| is_fresh(tally));
                Tally {
                    spec: quota["spec"].clone(),
                    counted_at: write.now,
                    revision: history.revision(),
                    total: total(write.state, quota, kind, write.now),
                }
            });
        self.lock().insert(key, tally.clone());
        tally.total
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<[String; 3], Tally>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tally {
    fn catch_up(mut self, write: &Write<'_>, history: &dyn History, quota: &Value) -> Option<Self> {
        if self.revision < history.revision() {
            history.replay(self.revision, &mut |before, after| {
                let usage = |stored: Option<Stored<'_>>| {
                    let usage = stored.map(|it| usage_of(it, quota, write.kind(), self.counted_at));
                    usage.unwrap_or_default()
                };
                amounts::subtract(&mut self.total, &usage(before));
                amounts::add(&mut self.total, &usage(after));
            })?;
            self.revision = history.revision();
        }
        Some(self)
    }
}
