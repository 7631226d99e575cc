//! Moves the entries of a [former table](fairlead_dataplane_common::flow_table#growth) to its larger
//! successor, while the programs use both.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard, PoisonError};

use fairlead_dataplane_common::TrackEntry;
use fairlead_dataplane_common::flow_table::FlowCell;

use super::{Flows, key_in, whole};

/// The tags of a bucket that takes no entry. Programs never write this word, because its tags repeat.
const CLOSED: u64 = u64::MAX;

impl Flows {
    /// Prepares this empty table for the time in which some hooks still have the programs of `former`
    /// alone. The new programs then put their entries into `flows`, where the old ones look too.
    pub(crate) fn stand_by(&self, former: &Self) {
        for tags in self.tags.u64s() {
            tags.store(CLOSED, Ordering::Release);
        }
        self.mark_all_spilled();
        former.mark_all_spilled();
    }

    /// Ends [`Self::stand_by`]. No program may still add entries to `former`.
    pub(crate) fn succeed(&self, former: Self) {
        for tags in self.tags.u64s() {
            let _ = tags.compare_exchange(CLOSED, 0, Ordering::AcqRel, Ordering::Acquire);
        }
        *self.former() = Some(former);
    }

    /// Moves the entries of the former table here, if there is one, or waits for the thread that does.
    pub(crate) fn move_in(&self) -> io::Result<()> {
        let mut guard = self.former();
        let Some(former) = guard.as_ref() else {
            return Ok(());
        };
        // Reading through `self` would wait for this very move.
        let target = Self {
            former: Arc::default(),
            ..self.clone()
        };
        let cells = whole::<FlowCell>(&former.cells, former.capacity)?;
        let (mut lost, mut result) = (0_usize, Ok(()));
        former.for_each_cell(|index, key, entry| {
            match target.receive(key, entry, key_in(&cells, index)) {
                Ok(()) => {}
                // Only a sweep frees capacity in `flows`, and sweeps wait for this move.
                Err(error) if error.raw_os_error() == Some(libc::E2BIG) => lost += 1,
                Err(error) => result = Err(error),
            }
        })?;
        result?;
        if lost > 0 {
            tracing::warn!(lost, "flow entries found no room in the larger table");
        }
        *guard = None;
        Ok(())
    }

    /// Adds `entry`, and then clears `held`, its key in the former table. As between two CPUs, a count or
    /// a change of state may be lost in between, and the flow's next packet repeats the change.
    fn receive(&self, key: u64, entry: &TrackEntry, held: &AtomicU64) -> io::Result<()> {
        // An entry here is a new connection's, or a copy by an agent that exited.
        let known = self.get(key)?;
        if known.is_none_or(|known| known.seen_jiffies < entry.seen_jiffies) {
            self.insert(key, *entry)?;
        }
        if held.swap(0, Ordering::AcqRel) != key {
            // A program has removed the entry since it was read.
            self.remove_if(key, |copy| copy == entry)?;
        }
        Ok(())
    }

    fn former(&self) -> MutexGuard<'_, Option<Self>> {
        self.former.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
