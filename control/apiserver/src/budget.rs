//! Bounds what a sender's open requests hold before, or without, a seat: the memory of their bodies and responses, and
//! connections to other servers.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use fairlead_access::User;
use fairlead_api::status::Status;

use crate::response::too_many_requests;

/// The memory that a parsed selector can take for each byte of its text.
pub(crate) const SELECTOR_GROWTH: usize = 128;

/// Who is charged for a request.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum Payer {
    User(String),
    /// All its service accounts together, because whoever edits a namespace can make any number of them.
    Namespace(String),
    /// A sender that is not known yet.
    Address(IpAddr),
}

/// The amounts that a [`Budget`] allows.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) of_one: usize,
    /// Beyond this sum, a sender may hold only `assured`.
    pub(crate) of_all: usize,
    pub(crate) assured: usize,
    /// Words an amount for a refusal.
    pub(crate) describe: fn(usize) -> String,
}

/// The amounts that the senders hold. Clones share them.
#[derive(Clone)]
pub(crate) struct Budget {
    limits: Limits,
    held: Arc<Mutex<Held>>,
}

#[derive(Default)]
struct Held {
    of_all: usize,
    of_payers: HashMap<Payer, usize>,
}

/// Gives its amount back when it is dropped.
pub(crate) struct Charge {
    held: Arc<Mutex<Held>>,
    payer: Payer,
    amount: usize,
}

impl Payer {
    /// `None` for an administrator, whom fairness exempts too.
    pub(crate) fn of(user: &User) -> Option<Self> {
        if user.is_administrator() {
            return None;
        }
        Some(match User::parse_service_account(&user.name) {
            Some((namespace, _)) => Self::Namespace(namespace.to_owned()),
            None => Self::User(user.name.clone()),
        })
    }
}

impl Budget {
    pub(crate) fn new(limits: Limits) -> Self {
        let held = Arc::default();
        Self { limits, held }
    }

    /// Answers 429 if the payer has no capacity left.
    pub(crate) fn charge(&self, payer: Payer, amount: usize) -> Result<Charge, Status> {
        self.charge_with_extra(payer, amount, 0)
    }

    /// As [`charge`](Self::charge), but the limits of one payer and of all are higher by `extra`.
    pub(crate) fn charge_with_extra(
        &self,
        payer: Payer,
        amount: usize,
        extra: usize,
    ) -> Result<Charge, Status> {
        let mut held = lock(&self.held);
        self.fit(&held, &payer, amount, extra)?;
        Ok(self.add(&mut held, payer, amount))
    }

    /// Answers 429 if the payer is beyond its limit already.
    pub(crate) fn check(&self, payer: &Payer) -> Result<(), Status> {
        self.fit(&lock(&self.held), payer, 0, 0)
    }

    /// Charges an amount that exists already, whatever the limits.
    pub(crate) fn force(&self, payer: Payer, amount: usize) -> Charge {
        self.add(&mut lock(&self.held), payer, amount)
    }

    fn fit(&self, held: &Held, payer: &Payer, amount: usize, extra: usize) -> Result<(), Status> {
        let own = held.of_payers.get(payer).copied().unwrap_or(0) + amount;
        let (limit, when) = if held.of_all + amount > self.limits.of_all + extra {
            (self.limits.assured, " while the member is short of room")
        } else {
            (self.limits.of_one + extra, "")
        };
        if own <= limit {
            return Ok(());
        }
        Err(Status {
            message: format!(
                "one user, or all service accounts of one namespace, may have {}{when}: send fewer requests at once",
                (self.limits.describe)(limit)
            ),
            ..too_many_requests()
        })
    }

    fn add(&self, held: &mut Held, payer: Payer, amount: usize) -> Charge {
        held.of_all += amount;
        *held.of_payers.entry(payer.clone()).or_default() += amount;
        Charge {
            held: Arc::clone(&self.held),
            payer,
            amount,
        }
    }
}

impl Charge {
    /// Bytes that keep the charge for as long as a connection queues them.
    pub(crate) fn attach(self: Arc<Self>, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Piece {
            bytes,
            _charge: self,
        })
    }

    pub(crate) fn lower_to(&mut self, amount: usize) {
        if amount >= self.amount {
            return;
        }
        let freed = std::mem::replace(&mut self.amount, amount) - amount;
        let mut held = lock(&self.held);
        held.of_all -= freed;
        if let Some(own) = held.of_payers.get_mut(&self.payer) {
            *own -= freed;
            if *own == 0 {
                held.of_payers.remove(&self.payer);
            }
        }
    }
}

struct Piece {
    bytes: Bytes,
    _charge: Arc<Charge>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.lower_to(0);
    }
}

fn lock(held: &Mutex<Held>) -> MutexGuard<'_, Held> {
    held.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_senders_give_way_and_a_small_one_always_has_capacity() {
        let budget = Budget::new(Limits {
            of_one: 10,
            of_all: 25,
            assured: 2,
            describe: |amount| amount.to_string(),
        });
        let mut charges = Vec::new();
        for (namespace, expected) in [("a", 10), ("b", 10), ("c", 5), ("d", 2)] {
            let accounts = (0..20).map(|it| User::service_account(namespace, &format!("r{it}")));
            let charged = accounts.filter_map(|user| budget.charge(Payer::of(&user)?, 1).ok());
            let charged = Vec::from_iter(charged);
            assert_eq!(charged.len(), expected, "{namespace}");
            charges.extend(charged);
        }
        drop(charges);
        let held = lock(&budget.held);
        assert!(held.of_all == 0 && held.of_payers.is_empty());
    }
}
