//! Bounds the connections of a gate, so that clients cannot use up the member's file descriptors.

use std::{
    future::pending,
    io,
    net::{IpAddr, Ipv6Addr},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use fairlead_types::shares::{Permit, Permits};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::AbortHandle,
};

use super::connection::Switch;

const WARNING_PERIOD: Duration = Duration::from_secs(60);
/// For the descriptors of connections that have lost their permit, and are not closed yet.
const SLACK_MIN: usize = 16;

/// At the limit, a new connection ends the oldest one of the source that has the most. A source has no limit of its
/// own, because any number of clients may be behind one address.
pub(super) struct Limit {
    capacity: usize,
    /// Follows the capacity in a message.
    advice: &'static str,
    permits: Permits<Source>,
    descriptors: Arc<Semaphore>,
    warned: Mutex<Option<Instant>>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    Address(IpAddr),
    /// The user of a verified certificate. An agent thus does not share the fate of the pods behind its address.
    User(String),
}

/// A connection's part of the limit during its handshake.
pub(super) struct Entry {
    pub(super) permit: Permit<Source>,
    descriptor: OwnedSemaphorePermit,
}

/// An open connection's part of the limit.
pub(super) struct Stay {
    /// The task that holds the permit. Looking at a permit takes a lock that all connections share.
    holder: AbortHandle,
    _descriptor: OwnedSemaphorePermit,
}

impl Limit {
    pub(super) fn new(capacity: usize) -> Self {
        let descriptors = capacity.saturating_add(SLACK_MIN.max(capacity / 16));
        Self {
            capacity,
            advice: "connections: find the client that opens so many, or raise LimitNOFILE of its unit",
            permits: Permits::new(capacity),
            descriptors: Arc::new(Semaphore::new(descriptors.min(Semaphore::MAX_PERMITS))),
            warned: Mutex::default(),
        }
    }

    /// A smaller limit, which bounds the memory of clients that are not known yet.
    pub(super) fn of_strangers(capacity: usize) -> Arc<Self> {
        Arc::new(Self {
            advice: "connections of this kind without credentials: find the client that opens so many",
            ..Self::new(capacity)
        })
    }

    pub(super) fn enter(&self, address: IpAddr) -> io::Result<Entry> {
        let descriptor = Arc::clone(&self.descriptors).try_acquire_owned();
        let descriptor = descriptor.map_err(|_| self.overflow(&Source::of(address)))?;
        let permit = self.take(Source::of(address))?;
        Ok(Entry { permit, descriptor })
    }

    /// Keeps the entry's permit, or takes one of `user`. If the permit is lost, `switch` is cut.
    pub(super) fn stay(
        self: Arc<Self>,
        entry: Entry,
        address: IpAddr,
        user: Option<String>,
        switch: Arc<Switch>,
    ) -> io::Result<Stay> {
        let Entry { permit, descriptor } = entry;
        let (permit, source) = match user.map(Source::User) {
            Some(source) => {
                drop(permit);
                (self.take(source.clone())?, source)
            }
            None => (permit, Source::of(address)),
        };
        let holding = tokio::spawn(async move {
            permit.hold(pending::<()>()).await;
            switch.cut();
            self.overflow(&source);
        });
        Ok(Stay {
            holder: holding.abort_handle(),
            _descriptor: descriptor,
        })
    }

    /// Tells the log now and then that a connection of `source` found no capacity, and returns the error.
    pub(super) fn overflow(&self, source: &Source) -> io::Error {
        let message = format!("the member holds at most {} {}", self.capacity, self.advice);
        let mut warned = self.warned.lock().unwrap_or_else(PoisonError::into_inner);
        if warned.is_none_or(|at| at.elapsed() >= WARNING_PERIOD) {
            *warned = Some(Instant::now());
            tracing::warn!(?source, "a connection was ended, because {message}");
        }
        io::Error::other(message)
    }

    fn take(&self, source: Source) -> io::Result<Permit<Source>> {
        let permit = self.permits.take_anyway(source.clone());
        permit.ok_or_else(|| self.overflow(&source))
    }
}

impl Source {
    /// One machine may have a whole /64.
    pub(super) fn of(address: IpAddr) -> Self {
        Self::Address(match address.to_canonical() {
            IpAddr::V4(address) => address.into(),
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        })
    }
}

impl Drop for Stay {
    fn drop(&mut self) {
        self.holder.abort();
    }
}
