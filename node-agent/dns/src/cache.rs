//! What others answered, for as long as they allow.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

use hickory_proto::{
    op::{Message, Query, ResponseCode},
    rr::{LowerName, Name, RData, Record, RecordType},
    serialize::binary::{BinEncodable, BinEncoder},
};

use crate::{resolution::Reply, shares::Asker};

/// How many responses are kept: of 1 KiB each, 10 MiB.
pub(crate) const RESPONSES_MAX: usize = 10_000;
/// A larger response is not kept: the cache is bounded in bytes as well.
const RECORDS_MAX: usize = 64;
/// The same on the wire. One record can have 64 KiB there, and many times that in memory.
const BYTES_MAX: usize = 2048;
/// Nothing is kept for longer than an hour, whatever it says.
pub(crate) const TTL_MAX: u32 = 3_600;
/// Nor that something does not exist, for longer than this: what is about to be made is asked for.
const NEGATIVE_TTL_MAX: u32 = 300;

/// What a response depends on.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Key {
    name: LowerName,
    kind: RecordType,
    wants_signatures: bool,
    checks_itself: bool,
}

impl Key {
    pub(crate) fn new(query: &Query, wants_signatures: bool, checks_itself: bool) -> Self {
        Self {
            name: query.name().into(),
            kind: query.query_type(),
            wants_signatures,
            checks_itself,
        }
    }
}

struct Entry {
    reply: Reply,
    taken: Instant,
    /// Its key in [`Cache::by_expiry`].
    expiry: (Instant, u64),
    /// Whose question has fetched it.
    owner: Asker,
    /// Its key among its owner's entries.
    used: u64,
}

/// Responses by question. A full cache drops an expired response, or else the least recently used one of the owner that
/// has the most.
#[derive(Default)]
pub(crate) struct Cache {
    entries: HashMap<Arc<Key>, Entry>,
    by_expiry: BTreeMap<(Instant, u64), Arc<Key>>,
    /// No owner is listed without an entry.
    of_owners: BTreeMap<Asker, BTreeMap<u64, Arc<Key>>>,
    /// Counts insertions and hits.
    uses: u64,
}

impl Cache {
    /// The response, with the time it may still be kept for.
    pub(crate) fn get(&mut self, key: &Key, now: Instant) -> Option<Reply> {
        let entry = self.entries.get_mut(key)?;
        if now >= entry.expiry.0 {
            self.remove(key);
            return None;
        }
        let own = self.of_owners.get_mut(&entry.owner)?;
        let shared = own.remove(&entry.used)?;
        self.uses += 1;
        entry.used = self.uses;
        own.insert(entry.used, shared);
        let age = now.saturating_duration_since(entry.taken);
        let mut reply = entry.reply.clone();
        let age = u32::try_from(age.as_secs()).unwrap_or(u32::MAX);
        let records = reply.answers.iter_mut().chain(&mut reply.authorities);
        for record in records.chain(&mut reply.additionals) {
            record.ttl = record.ttl.min(TTL_MAX).saturating_sub(age);
        }
        Some(reply)
    }

    /// The replies for the names that `is_wanted`, even expired ones, each as its name, answers and age.
    pub(crate) fn answers(
        &self,
        is_wanted: impl Fn(&Name) -> bool,
        now: Instant,
    ) -> Vec<(Name, Vec<Record>, Duration)> {
        let all = self.entries.iter();
        let wanted = all.filter(|(key, _)| is_wanted(&key.name));
        let answers = wanted.map(|(key, entry)| {
            let age = now.saturating_duration_since(entry.taken);
            (Name::from(&key.name), entry.reply.answers.clone(), age)
        });
        answers.collect()
    }

    /// Keeps a response, if it says for how long.
    pub(crate) fn insert(&mut self, owner: &Asker, key: Key, reply: &Reply, now: Instant) {
        let seconds = lifetime(reply).filter(|seconds| *seconds > 0 && is_small(reply));
        let Some(seconds) = seconds else {
            return;
        };
        self.remove(&key);
        if self.entries.len() >= RESPONSES_MAX
            && let Some(victim) = self.victim(now)
        {
            self.remove(&victim);
        }
        self.uses += 1;
        let entry = Entry {
            reply: reply.clone(),
            taken: now,
            expiry: (now + Duration::from_secs(seconds.into()), self.uses),
            owner: owner.clone(),
            used: self.uses,
        };
        let key = Arc::new(key);
        let own = self.of_owners.entry(owner.clone()).or_default();
        own.insert(entry.used, Arc::clone(&key));
        self.by_expiry.insert(entry.expiry, Arc::clone(&key));
        self.entries.insert(key, entry);
    }

    /// How many responses it holds, old ones included.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    fn victim(&self, now: Instant) -> Option<Arc<Key>> {
        let ((expires, _), first) = self.by_expiry.first_key_value()?;
        if now >= *expires {
            return Some(Arc::clone(first));
        }
        let largest = self.of_owners.values().max_by_key(|own| own.len())?;
        largest.values().next().cloned()
    }

    fn remove(&mut self, key: &Key) {
        let Some(entry) = self.entries.remove(key) else {
            return;
        };
        self.by_expiry.remove(&entry.expiry);
        if let Some(own) = self.of_owners.get_mut(&entry.owner) {
            own.remove(&entry.used);
            if own.is_empty() {
                self.of_owners.remove(&entry.owner);
            }
        }
    }
}

fn is_small(reply: &Reply) -> bool {
    let sections = [&reply.answers, &reply.authorities, &reply.additionals];
    let records = || sections.into_iter().flatten();
    let mut bytes = Vec::new();
    let mut encoder = BinEncoder::new(&mut bytes);
    records().count() <= RECORDS_MAX
        && records().all(|record| record.emit(&mut encoder).is_ok())
        && bytes.len() <= BYTES_MAX
}

/// That nobody could answer, or not in full, is kept for as short as may be (RFC 9520 §3.2).
const FAILURE_TTL: u32 = 1;

/// For how long a response may be kept, seconds. `None`: not at all (RFC 2308 §5: a negative one
/// without the start of its zone).
fn lifetime(reply: &Reply) -> Option<u32> {
    if reply.is_cut {
        return Some(FAILURE_TTL);
    }
    let all = reply.answers.iter().chain(&reply.authorities);
    let shortest = all.chain(&reply.additionals).map(|record| record.ttl).min();
    let is_positive = reply.code == ResponseCode::NoError
        && reply
            .answers
            .iter()
            .any(|record| record.record_type() != RecordType::CNAME);
    if is_positive {
        return shortest.map(|ttl| ttl.min(TTL_MAX));
    }
    if !matches!(reply.code, ResponseCode::NoError | ResponseCode::NXDomain) {
        return Some(FAILURE_TTL);
    }
    let minimum = reply
        .authorities
        .iter()
        .find_map(|record| match &record.data {
            RData::SOA(start) => Some(start.minimum),
            _ => None,
        });
    Some(minimum?.min(shortest?).min(NEGATIVE_TTL_MAX))
}

impl From<Message> for Reply {
    fn from(message: Message) -> Self {
        Self {
            code: message.response_code,
            is_authoritative: false,
            is_proven: message.authentic_data,
            is_cut: message.truncation,
            answers: message.answers,
            authorities: message.authorities,
            additionals: message.additionals,
        }
    }
}

#[cfg(test)]
mod tests;
