use std::sync::Arc;

use fairlead_types::Revision;

use crate::{
    Event, RevisionError, WatchError,
    published::{Cursor, Published},
};

/// Follows the mutations of a prefix, in the order of revisions and without a gap. It is a cursor into a ring that
/// all watches share, so a slow reader costs no memory.
#[derive(Debug)]
pub struct Watch {
    published: Arc<Published>,
    cursor: Cursor,
    prefix: String,
    /// The newest mutation that the cursor has passed.
    passed: Revision,
    /// Whether the cursor was at the ring's end after the last wake-up that it has seen.
    is_drained: bool,
}

impl Watch {
    pub(crate) fn new(
        published: Arc<Published>,
        prefix: &str,
        after: Revision,
    ) -> Result<Self, RevisionError> {
        Ok(Self {
            cursor: published.cursor(prefix, after)?,
            published,
            prefix: prefix.to_owned(),
            passed: after,
            is_drained: false,
        })
    }

    /// The next mutation; waits for it. Cancel safe: a mutation is passed only when it is returned.
    ///
    /// # Errors
    /// Once it has failed it fails for ever.
    pub async fn next(&mut self) -> Result<Event, WatchError> {
        loop {
            if let Some(event) = self.try_next()? {
                return Ok(event);
            }
            let woken = self.cursor.woken.changed().await;
            self.is_drained = false;
            woken.expect("rings live as long as the view that this watch shares");
        }
    }

    /// All mutations up to this revision have been returned. Bookmarks carry it.
    pub fn revision(&self) -> Revision {
        let view = self.published.read();
        let ring = view.ring(self.cursor.resource.as_deref());
        if self.cursor.position == ring.tail() {
            self.passed.max(view.revision())
        } else {
            self.passed
        }
    }

    /// As [`next`](Self::next), but returns `None` instead of waiting.
    pub fn try_next(&mut self) -> Result<Option<Event>, WatchError> {
        // Every request asks several watches, so this takes no lock. A ring wakes its readers before a mutation is
        // published.
        if self.is_drained && matches!(self.cursor.woken.has_changed(), Ok(false)) {
            return Ok(None);
        }
        self.is_drained = false;
        // Mark before reading, so that any later mutation is noticed.
        self.cursor.woken.mark_unchanged();
        let view = self.published.read();
        if view.closed() {
            return Err(WatchError::Closed);
        }
        let ring = view.ring(self.cursor.resource.as_deref());
        for event in ring.from(self.cursor.position).ok_or(WatchError::Expired)? {
            self.cursor.position += 1;
            self.passed = event.revision;
            if event.key().as_str().starts_with(&self.prefix) {
                return Ok(Some((**event).clone()));
            }
        }
        self.is_drained = true;
        Ok(None)
    }
}
