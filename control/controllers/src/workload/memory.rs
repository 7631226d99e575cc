//! What a controller keeps about an object from one pass to the next.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use fairlead_objects::{Object, ObjectName};

/// A value for each object. A new leader starts with the default, and so does a new object of the same name.
#[derive(Default)]
pub(crate) struct Memory<T>(Mutex<HashMap<ObjectName, (String, T)>>);

impl<T: Default> Memory<T> {
    /// Lends out the value of `owner`. No lock is held meanwhile: the queue gives an object to one worker at a time.
    pub(crate) fn with<R>(&self, owner: &impl Object, plan: impl FnOnce(&mut T) -> R) -> R {
        let name = owner.object_name();
        let known = self
            .values()
            .remove(&name)
            .filter(|(uid, _)| uid == owner.uid());
        let (uid, mut value) = known.unwrap_or_else(|| (owner.uid().to_owned(), T::default()));
        let planned = plan(&mut value);
        self.values().insert(name, (uid, value));
        planned
    }

    /// Drops the value of an object that is gone.
    pub(crate) fn forget(&self, name: &ObjectName) {
        self.values().remove(name);
    }

    fn values(&self) -> MutexGuard<'_, HashMap<ObjectName, (String, T)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
