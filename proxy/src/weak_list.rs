//! A list that keeps nothing alive.

use std::{
    cell::RefCell,
    rc::{Rc, Weak},
};

pub(crate) struct WeakList<T>(RefCell<Vec<Weak<T>>>);

impl<T> Default for WeakList<T> {
    fn default() -> Self {
        Self(RefCell::default())
    }
}

impl<T> WeakList<T> {
    pub(crate) fn add(&self, item: &Rc<T>) {
        let mut all = self.0.borrow_mut();
        // Dropped ones go only when the list is full, which costs each item a constant time.
        if all.len() == all.capacity() {
            all.retain(|item| item.strong_count() > 0);
            let live = all.len();
            all.reserve(live);
        }
        all.push(Rc::downgrade(item));
    }

    pub(crate) fn live(&self) -> Vec<Rc<T>> {
        Vec::from_iter(self.0.borrow().iter().filter_map(Weak::upgrade))
    }
}
