//! A listener on one worker: its connections, and how they end.

use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Poll, Waker},
    time::Duration,
};

use tokio::time::{Instant, sleep};

use crate::state::State;

pub(crate) struct Port {
    /// The listener's key.
    pub(crate) listener: Arc<str>,
    /// When it stopped accepting.
    draining_since: Cell<Option<Instant>>,
    has_ended: Cell<bool>,
    /// The last state that had the listener, once it is gone.
    last_state: RefCell<Option<Rc<State>>>,
    /// The connections' tasks. They register once, so a drain costs a request nothing.
    tasks: RefCell<Vec<Option<Waker>>>,
    vacant: RefCell<Vec<usize>>,
}

/// A task's slot in [`Port::tasks`].
struct Slot<'a>(&'a Port, usize);

impl Port {
    pub(crate) fn new(listener: Arc<str>) -> Self {
        Self {
            listener,
            draining_since: Cell::new(None),
            has_ended: Cell::new(false),
            last_state: RefCell::new(None),
            tasks: RefCell::default(),
            vacant: RefCell::default(),
        }
    }

    /// A connection's task is woken when this changes.
    pub(crate) fn draining_since(&self) -> Option<Instant> {
        self.draining_since.get()
    }

    pub(crate) fn last_state(&self) -> Option<Rc<State>> {
        self.last_state.borrow().clone()
    }

    /// Asks the connections to finish, and ends those that are left after `time_max`.
    pub(crate) fn drain(self: &Rc<Self>, last_state: Option<Rc<State>>, time_max: Duration) {
        self.last_state.replace(last_state);
        self.draining_since.set(Some(Instant::now()));
        self.wake_all();
        let port = Rc::downgrade(self);
        tokio::task::spawn_local(async move {
            sleep(time_max).await;
            if let Some(port) = port.upgrade() {
                port.end();
            }
        });
    }

    /// Ends the drain at once, if it keeps a state before `serial` alive.
    pub(crate) fn shed_state_before(&self, serial: u64) {
        if self.last_state().is_some_and(|state| state.serial < serial) {
            self.last_state.replace(None);
            self.end();
        }
    }

    fn end(&self) {
        self.has_ended.set(true);
        self.wake_all();
    }

    /// Runs a connection until it or the port ends. It must be the outermost future of its task.
    pub(crate) async fn run(&self, mut connection: Pin<&mut impl Future<Output = ()>>) {
        let mut slot = None;
        poll_fn(|cx| {
            slot.get_or_insert_with(|| self.register(cx.waker()));
            if self.has_ended.get() {
                return Poll::Ready(());
            }
            connection.as_mut().poll(cx)
        })
        .await;
    }

    fn register(&self, waker: &Waker) -> Slot<'_> {
        let mut tasks = self.tasks.borrow_mut();
        let at = self.vacant.borrow_mut().pop().unwrap_or_else(|| {
            tasks.push(None);
            tasks.len() - 1
        });
        tasks[at] = Some(waker.clone());
        Slot(self, at)
    }

    pub(crate) fn wake_all(&self) {
        (self.tasks.borrow().iter().flatten()).for_each(Waker::wake_by_ref);
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.0.tasks.borrow_mut()[self.1] = None;
        self.0.vacant.borrow_mut().push(self.1);
    }
}
