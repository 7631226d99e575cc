//! The node's objects as one pod sees them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::{Objects, ReferenceError};

/// Leads to the latest version of the node's objects. All clones lead to the same one.
///
/// A pod's worker can wait for minutes. If each kept a version meanwhile, a namespace that rewrites its objects would
/// make the node hold one copy for each of its pods.
#[derive(Clone, Debug)]
pub struct LatestObjects(Arc<Mutex<Option<Arc<Objects>>>>);

/// Only clones are equal.
impl PartialEq for LatestObjects {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl LatestObjects {
    /// Begins with this version.
    pub fn new(objects: Arc<Objects>) -> Self {
        Self(Arc::new(Mutex::new(Some(objects))))
    }

    /// The latest version. Do not keep it while waiting for anything.
    ///
    /// # Errors
    /// The pod has been removed from the node.
    pub fn get(&self) -> Result<Arc<Objects>, ReferenceError> {
        self.version().clone().ok_or(ReferenceError::Removed)
    }

    /// Moves on to the version of `newer`. Returns whether that is another one.
    pub fn follow(&self, newer: &Self) -> bool {
        let next = newer.get().ok();
        let mut version = self.version();
        let differs = version.as_ref().map(Arc::as_ptr) != next.as_ref().map(Arc::as_ptr);
        *version = next;
        differs
    }

    /// Lets go of the objects of a removed pod. Later versions lack what it refers to.
    pub fn forget(&self) {
        *self.version() = None;
    }

    fn version(&self) -> MutexGuard<'_, Option<Arc<Objects>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_worker_keeps_no_old_version() {
        let (old, new) = (Arc::<Objects>::default(), Arc::<Objects>::default());
        let of_node = LatestObjects::new(Arc::clone(&old));
        let of_worker = of_node.clone();
        assert!(!of_node.follow(&LatestObjects::new(Arc::clone(&old))));
        assert!(of_node.follow(&LatestObjects::new(Arc::clone(&new))));
        assert_eq!(Arc::strong_count(&old), 1);
        assert!(Arc::ptr_eq(&of_worker.get().unwrap(), &new));
        of_node.forget();
        assert_eq!(Arc::strong_count(&new), 1);
        assert_eq!(of_worker.get(), Err(ReferenceError::Removed));
    }
}
