//! Bounds the memory of request bodies for each sender, from before a body is read until its request is answered.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use fairlead_access::User;
use fairlead_api::status::Status;
use hyper::body::{Body, Incoming};

use crate::{
    response::too_many_requests,
    whole_body::{self, SIZE_BYTES_MAX},
};

const MIB: usize = 1 << 20;
const OF_ONE_BYTES_MAX: usize = 128 * MIB;
/// Beyond this sum, a sender may hold only [`ASSURED_BYTES`].
const OF_ALL_BYTES_MAX: usize = 512 * MIB;
/// Enough for a body of any size.
const ASSURED_BYTES: usize = 4 * MIB;
/// A request takes memory even if its body is tiny.
const CHARGE_BYTES_MIN: usize = 8 << 10;

/// Who is charged for a body.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum Payer {
    User(String),
    /// All its service accounts together, because whoever edits a namespace can make any number of them.
    Namespace(String),
    /// A sender that is not known yet.
    Address(IpAddr),
}

/// The bytes that the senders hold.
#[derive(Default)]
pub(crate) struct BodyBudget(Mutex<Held>);

#[derive(Default)]
struct Held {
    of_all: usize,
    of_payers: HashMap<Payer, usize>,
}

/// Gives its bytes back when it is dropped.
pub(crate) struct Charge<'a> {
    budget: &'a BodyBudget,
    payer: Payer,
    bytes: usize,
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

impl BodyBudget {
    /// As [`whole_body::read`], but answers 429 at once if the payer has no room. A request without a body costs nothing.
    pub(crate) async fn read(
        &self,
        payer: impl FnOnce() -> Option<Payer>,
        body: Incoming,
        timeout: Option<Duration>,
    ) -> Result<(Bytes, Option<Charge<'_>>), Status> {
        if body.is_end_stream() {
            return Ok((Bytes::new(), None));
        }
        let declared = body.size_hint().upper().unwrap_or(u64::MAX);
        let bytes = declared.min(SIZE_BYTES_MAX as u64) as usize;
        let mut charge = payer().map(|it| self.charge(it, bytes)).transpose()?;
        let body = whole_body::read(body, timeout).await?;
        if let Some(charge) = &mut charge {
            charge.lower_to(body.len().max(CHARGE_BYTES_MIN));
        }
        Ok((body, charge))
    }

    fn charge(&self, payer: Payer, bytes: usize) -> Result<Charge<'_>, Status> {
        let bytes = bytes.max(CHARGE_BYTES_MIN);
        let mut held = self.lock();
        let own = held.of_payers.get(&payer).copied().unwrap_or(0) + bytes;
        let (limit, when) = if held.of_all + bytes > OF_ALL_BYTES_MAX {
            (ASSURED_BYTES, " while the member is short of room")
        } else {
            (OF_ONE_BYTES_MAX, "")
        };
        if own > limit {
            return Err(Status {
                message: format!(
                    "the open requests of one user, or of one namespace's service accounts, may have {} MiB of bodies{when}: \
                     send fewer requests at once",
                    limit / MIB
                ),
                ..too_many_requests()
            });
        }
        held.of_all += bytes;
        held.of_payers.insert(payer.clone(), own);
        Ok(Charge {
            budget: self,
            payer,
            bytes,
        })
    }

    fn lock(&self) -> MutexGuard<'_, Held> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Charge<'_> {
    fn lower_to(&mut self, bytes: usize) {
        if bytes >= self.bytes {
            return;
        }
        let freed = std::mem::replace(&mut self.bytes, bytes) - bytes;
        let mut held = self.budget.lock();
        held.of_all -= freed;
        if let Some(own) = held.of_payers.get_mut(&self.payer) {
            *own -= freed;
            if *own == 0 {
                held.of_payers.remove(&self.payer);
            }
        }
    }
}

impl Drop for Charge<'_> {
    fn drop(&mut self) {
        self.lower_to(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_senders_give_way_and_a_small_one_always_has_room() {
        let budget = BodyBudget::default();
        let mut charges = Vec::new();
        for (namespace, expected) in [("a", 128), ("b", 128), ("c", 128), ("d", 128), ("e", 4)] {
            let accounts = (0..200).map(|it| User::service_account(namespace, &format!("r{it}")));
            let charged = accounts.filter_map(|user| budget.charge(Payer::of(&user)?, MIB).ok());
            let charged = Vec::from_iter(charged);
            assert_eq!(charged.len(), expected, "{namespace}");
            charges.extend(charged);
        }
        drop(charges);
        let held = budget.lock();
        assert!(held.of_all == 0 && held.of_payers.is_empty());
    }
}
