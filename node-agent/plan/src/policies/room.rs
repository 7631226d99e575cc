//! Shares out the space of one map among subjects.

/// The space that is left. Subjects ask in the order of their size, so the largest go without.
pub(super) struct Room {
    /// After the plan.
    finally: usize,
    /// During the plan, which adds entries before it removes any.
    meanwhile: usize,
}

impl Room {
    /// The room in a map that holds `held` entries now.
    pub(super) fn new(capacity: usize, held: usize) -> Self {
        Self {
            finally: capacity,
            meanwhile: capacity.saturating_sub(held),
        }
    }

    /// Takes space for `count` entries, of which `new` are not in the map. Returns whether they may be
    /// written now. If only old entries are in their way, the space is kept for the next plan: a larger
    /// subject then yields it.
    pub(super) fn take(&mut self, count: usize, new: usize) -> bool {
        let Some(finally) = self.finally.checked_sub(count) else {
            return false;
        };
        self.finally = finally;
        let Some(meanwhile) = self.meanwhile.checked_sub(new) else {
            return false;
        };
        self.meanwhile = meanwhile;
        true
    }
}
