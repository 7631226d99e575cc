//! The store's record of the signing keys, and the decisions that change it. Times are seconds since 1970.
//!
//! Before a key signs a token, the record says that the key is needed until that token's end. A retired key can
//! therefore be dropped without ending any token early.

use fairlead_api::{Revision, RevisionedBytes, state::Record, status::Status};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::key::SigningKey;

/// Every read of the API begins with `/registry/`, so no request can reach this record.
pub(super) const KEY: &str = "/keys/service-accounts";

const DAY_S: i64 = 24 * 3600;
/// A key signs for this long.
const ROTATION_AGE_S: i64 = 90 * DAY_S;
/// A key is needed this much longer than a token asks for, so that the record changes about once a day.
const SLACK_S: i64 = DAY_S;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct KeyRecord {
    /// The key that signs.
    pub(super) pkcs8: String,
    /// Absent in records of versions without rotation.
    created_at: Option<i64>,
    /// Unknown in records of versions without rotation, so their key is kept.
    #[serde(default = "for_ever")]
    needed_until: i64,
    #[serde(default)]
    pub(super) retired: Vec<Retired>,
}

/// A key that only verifies.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Retired {
    pub(super) public: String,
    needed_until: i64,
}

impl KeyRecord {
    /// A record with one new key.
    pub(super) fn new(now: i64) -> Result<Self, Status> {
        Ok(Self {
            pkcs8: SigningKey::generate()?,
            created_at: Some(now),
            needed_until: now,
            retired: Vec::new(),
        })
    }

    /// Whether the key may sign a token that ends at `end`.
    pub(super) fn covers(&self, end: i64) -> bool {
        end <= self.needed_until
    }

    pub(super) fn cover(&mut self, end: i64) {
        if !self.covers(end) {
            self.needed_until = end.saturating_add(SLACK_S);
        }
    }

    /// Retires the key that signs, and generates the next.
    pub(super) fn rotate(&mut self, now: i64) -> Result<(), Status> {
        let mut next = Self::new(now)?;
        let key = SigningKey::decode(&self.pkcs8);
        next.retired.extend(key.map(|key| Retired {
            public: key.public.encode(),
            needed_until: self.needed_until,
        }));
        next.retired.append(&mut self.retired);
        *self = next;
        Ok(())
    }

    /// Rotates a key that is old enough, and drops the keys whose tokens have all ended.
    pub(super) fn age(&mut self, now: i64) -> Result<(), Status> {
        if now - *self.created_at.get_or_insert(now) >= ROTATION_AGE_S {
            self.rotate(now)?;
        }
        self.retired.retain(|key| now < key.needed_until);
        Ok(())
    }

    pub(super) fn encode(&self, replaces: Option<Revision>) -> Record {
        let members = json!(self).to_string();
        Record {
            key: KEY.to_owned(),
            replaces,
            value: RevisionedBytes {
                head: r#"{"resourceVersion":""#.into(),
                tail: format!(r#"",{}"#, &members[1..]).into(),
            },
        }
    }
}

fn for_ever() -> i64 {
    i64::MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_rotates_by_age_and_stays_until_its_tokens_end() {
        let mut record = KeyRecord::new(0).unwrap();
        record.cover(100 * DAY_S);
        let first = record.pkcs8.clone();
        for (day, is_first, retired) in [
            (89, true, 0),
            (90, false, 1),
            (100, false, 1),
            (101, false, 0),
        ] {
            record.age(day * DAY_S).unwrap();
            let found = (record.pkcs8 == first, record.retired.len());
            assert_eq!(found, (is_first, retired), "day {day}");
        }
    }

    #[test]
    fn key_of_an_earlier_version_signs_on_and_is_never_dropped() {
        let pkcs8 = SigningKey::generate().unwrap();
        let stored = json!({"resourceVersion": "7", "pkcs8": pkcs8});
        let mut record: KeyRecord = serde_json::from_value(stored).unwrap();
        record.age(1000 * DAY_S).unwrap();
        assert_eq!(record.pkcs8, pkcs8);
        record.age(90_000 * DAY_S).unwrap();
        assert_eq!(record.retired.len(), 1);
    }
}
