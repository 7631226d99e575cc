//! A worker's kept connections to endpoints.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

use tokio::{sync::Mutex, time::Instant};

use super::{Endpoint, http1, http2};

/// Less than the 60 s after which many servers and firewalls drop a connection.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// For a Service that may sleep, because an open connection keeps it awake.
const SLEEPERS_IDLE_MAX: Duration = Duration::from_secs(1);
/// For each endpoint.
const HTTP1_KEPT_MAX: usize = 1024;

/// By the endpoint's id. A request first chooses its endpoint, so a removed one's connections are never used again.
#[derive(Default)]
pub(crate) struct Pool(RefCell<BTreeMap<u64, Kept>>);

struct Kept {
    endpoint: Arc<Endpoint>,
    /// The most recently used is last, so those that a burst left over expire.
    #[allow(
        clippy::vec_box,
        reason = "connections move in and out for each request"
    )]
    http1: Vec<Box<http1::Connection>>,
    http2: Vec<http2::Connection>,
    http2_dialling: Rc<Mutex<()>>,
}

impl Pool {
    /// Closes the connections that are dead, unused, or lead to removed endpoints. Requests in progress go on.
    pub(crate) fn sweep(&self) {
        let now = Instant::now();
        self.0.borrow_mut().retain(|_, kept| {
            let idle_max = if kept.endpoint.may_sleep() {
                SLEEPERS_IDLE_MAX
            } else {
                IDLE_MAX
            };
            let is_recent = |since: Instant| now < since + idle_max;
            (kept.http1).retain_mut(|one| is_recent(one.idle_since) && one.is_ready());
            (kept.http2).retain(|one| one.is_open() && one.idle_since().is_none_or(is_recent));
            let is_used = !kept.http1.is_empty()
                || !kept.http2.is_empty()
                || Rc::strong_count(&kept.http2_dialling) > 1;
            is_used && !kept.endpoint.is_removed()
        });
    }

    /// A connection that has been idle for less than `idle_max` at `now`.
    pub(crate) fn take_http1(
        &self,
        endpoint: &Endpoint,
        now: Instant,
        idle_max: Duration,
    ) -> Option<Box<http1::Connection>> {
        let mut all = self.0.borrow_mut();
        let kept = &mut all.get_mut(&endpoint.id)?.http1;
        loop {
            let mut connection = kept.pop_if(|newest| now - newest.idle_since < idle_max)?;
            if connection.is_ready() {
                return Some(connection);
            }
        }
    }

    pub(super) fn put_http1(&self, endpoint: &Arc<Endpoint>, mut one: Box<http1::Connection>) {
        one.idle_since = Instant::now();
        self.change(endpoint, |kept| {
            if kept.http1.len() < HTTP1_KEPT_MAX {
                kept.http1.push(one);
            }
        });
    }

    pub(crate) fn http2_slot(&self, endpoint: &Endpoint) -> Option<http2::Slot> {
        let all = self.0.borrow();
        let mut kept = all.get(&endpoint.id)?.http2.iter();
        kept.find(|one| one.has_capacity())
            .map(http2::Connection::slot)
    }

    pub(crate) fn put_http2(&self, endpoint: &Arc<Endpoint>, one: http2::Connection) {
        self.change(endpoint, |kept| kept.http2.push(one));
    }

    /// Its holder dials, and the other requests wait to share that connection.
    pub(crate) fn http2_dialling(&self, endpoint: &Arc<Endpoint>) -> Rc<Mutex<()>> {
        self.change(endpoint, |kept| Rc::clone(&kept.http2_dialling))
    }

    fn change<T>(&self, endpoint: &Arc<Endpoint>, change: impl FnOnce(&mut Kept) -> T) -> T {
        let new = || Kept {
            endpoint: Arc::clone(endpoint),
            http1: Vec::new(),
            http2: Vec::new(),
            http2_dialling: Rc::default(),
        };
        change(self.0.borrow_mut().entry(endpoint.id).or_insert_with(new))
    }
}
