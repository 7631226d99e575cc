//! Sessions and one-time links. They are records of the store, so each holds on every member, and ends on all at once.

use std::sync::Arc;

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use fairlead_api::status::Status;
use fairlead_credentials::Trust;
use fairlead_store::{
    CommitError, Entry, Expect, Key, Op, RevisionedBytes, Snapshot, Store, Transaction,
};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{
    Secret,
    secret::{derive, random_text},
};

/// A session lasts at most this long: a working day.
const SESSION_LIFE: SignedDuration = SignedDuration::from_hours(12);
const LINK_LIFE: SignedDuration = SignedDuration::from_mins(5);
/// A user has at most this many sessions, and as many links. A further one ends the oldest.
const OF_ONE_USER_MAX: usize = 16;
/// The same for all service accounts of a namespace together. Whoever edits a namespace can make any number of them.
const OF_ONE_NAMESPACE_MAX: usize = 128;

/// Every read of the API begins with `/registry/`, so no request can reach these records.
const RECORDS: &str = "/console/";
const SESSIONS: &str = "/console/sessions/";
const LINKS: &str = "/console/links/";
const VERSION: u32 = 1;

/// Whose rights a session has.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Credential {
    /// A bearer token. Each request verifies it again, so its revocation ends the session.
    Token(String),
    /// The user of a certificate, or one whom the OpenID Connect provider has signed in.
    User {
        /// The user's name.
        name: String,
        /// The groups at the time of signing in.
        groups: Vec<String>,
    },
}

/// The content of a session or a link.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Grant {
    /// Whose rights it gives.
    pub credential: Credential,
    /// The end of the certificate or token. No session outlasts it.
    pub credential_end: Option<Timestamp>,
}

/// Whose quota a session or a link counts against.
#[derive(Clone, Copy)]
pub struct Owner<'a> {
    /// The user's name.
    pub user: &'a str,
    /// The namespace, if the user is a service account.
    pub namespace: Option<&'a str>,
}

/// A new session's secrets.
pub struct Opened {
    /// For the browser.
    pub cookie: String,
    /// For the page.
    pub key: String,
    /// When the session ends.
    pub expires: Timestamp,
}

#[derive(Serialize, Deserialize)]
struct Record {
    version: u32,
    /// A hash of the user's name.
    owner: String,
    /// A hash of a service account's namespace. The records of 0.2.0 have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    namespace: Option<String>,
    expires: Timestamp,
    /// The [`Grant`], encrypted with the record's [`Secret`].
    sealed: String,
}

/// Opens a session for `owner`. If it comes from a `link`, the same transaction spends the link.
///
/// # Errors
/// 401 if the link was spent meanwhile, or 503.
pub async fn open(
    store: &Store,
    owner: Owner<'_>,
    grant: &Grant,
    link: Option<&Secret>,
    now: Timestamp,
) -> Result<Opened, Status> {
    let (cookie, key) = (random_text(), random_text());
    let secret = Secret::of_session(&cookie, &key);
    let record = Record::new(&secret, owner, grant, now + SESSION_LIFE);
    let mut ops = add(&store.snapshot(), SESSIONS, &secret, &record, now);
    ops.extend(link.map(|link| Op::Delete {
        key: key_of(LINKS, link),
        expect: Expect::Present,
    }));
    commit(store, ops).await?;
    Ok(Opened {
        cookie,
        key,
        expires: record.expires,
    })
}

/// Ends a session, if there is one.
///
/// # Errors
/// 503.
pub async fn close(store: &Store, secret: &Secret) -> Result<(), Status> {
    commit(store, vec![delete(key_of(SESSIONS, secret))]).await
}

/// Returns a session's grant and its end.
///
/// # Errors
/// 401.
pub fn find(
    snapshot: &Snapshot,
    secret: &Secret,
    now: Timestamp,
) -> Result<(Grant, Timestamp), Status> {
    read(snapshot, SESSIONS, secret, now)
        .ok_or_else(|| refusal("the session has ended: sign in again"))
}

/// Makes a link for `owner`, and returns its code and its end.
///
/// # Errors
/// 503.
pub async fn make_link(
    store: &Store,
    owner: Owner<'_>,
    grant: &Grant,
    now: Timestamp,
) -> Result<(String, Timestamp), Status> {
    let code = random_text();
    let secret = Secret::of_link(&code);
    let record = Record::new(&secret, owner, grant, now + LINK_LIFE);
    let ops = add(&store.snapshot(), LINKS, &secret, &record, now);
    commit(store, ops).await?;
    Ok((code, record.expires))
}

/// Returns a link's grant, without spending the link.
///
/// # Errors
/// 401.
pub fn find_link(snapshot: &Snapshot, link: &Secret, now: Timestamp) -> Result<Grant, Status> {
    let found = read(snapshot, LINKS, link, now);
    found.map(|(grant, _)| grant).ok_or_else(spent_link)
}

/// Counts the sessions and links, up to `most`. A new one is compared with all of its kind.
pub fn count(snapshot: &Snapshot, most: usize) -> usize {
    snapshot.range(RECORDS, None).take(most).count()
}

/// A 401 that says why.
pub fn refusal(message: impl Into<String>) -> Status {
    Status {
        message: message.into(),
        ..Status::unauthorized()
    }
}

impl Record {
    fn new(secret: &Secret, owner: Owner<'_>, grant: &Grant, latest_end: Timestamp) -> Self {
        Self {
            version: VERSION,
            owner: BASE64.encode(derive("owner", owner.user)),
            namespace: (owner.namespace).map(|it| BASE64.encode(derive("namespace", it))),
            expires: grant.credential_end.unwrap_or(latest_end).min(latest_end),
            sealed: secret.seal(json!(grant).to_string().into_bytes()),
        }
    }

    fn decode(entry: &Entry) -> Option<Self> {
        let record: Self = serde_json::from_slice(&entry.value).ok()?;
        (record.version == VERSION).then_some(record)
    }
}

fn read(
    snapshot: &Snapshot,
    prefix: &str,
    secret: &Secret,
    now: Timestamp,
) -> Option<(Grant, Timestamp)> {
    let entry = snapshot.get(&key_of(prefix, secret))?;
    // Whoever had a leaked certificate may have signed in before its authority was retired.
    let trust = Trust::stored(snapshot).ok()?;
    if trust.is_some_and(|trust| entry.revision.0 <= trust.retired_at) {
        return None;
    }
    let record = Record::decode(entry).filter(|record| now < record.expires)?;
    let grant = serde_json::from_slice(&secret.open(&record.sealed)?).ok()?;
    Some((grant, record.expires))
}

/// Stores a record, and removes the outdated ones beside it. No timer is needed for those.
fn add(
    snapshot: &Snapshot,
    prefix: &str,
    secret: &Secret,
    new: &Record,
    now: Timestamp,
) -> Vec<Op> {
    let stored = snapshot.range(prefix, None);
    let stored = stored.filter_map(|entry| Some((entry, Record::decode(entry)?)));
    let mut stored = Vec::from_iter(stored);
    stored.sort_by_key(|(entry, _)| entry.revision);
    let outdated = outdated(stored, new, now).into_iter();
    let mut ops = Vec::from_iter(outdated.map(|entry| delete(entry.key.clone())));
    ops.push(Op::Put {
        key: key_of(prefix, secret),
        expect: Expect::Absent,
        value: RevisionedBytes {
            head: r#"{"revision":"#.into(),
            tail: format!(",{}", &json!(new).to_string()[1..]).into(),
        },
        index: Arc::default(),
    });
    ops
}

/// Chooses the expired records, and those that must make way for `new`. `stored` begins with the oldest.
fn outdated<K>(stored: Vec<(K, Record)>, new: &Record, now: Timestamp) -> Vec<K> {
    let (mut outdated, mut of_user, mut of_namespace) = (Vec::new(), 1, 1);
    for (key, record) in stored.into_iter().rev() {
        let is_of_user = record.owner == new.owner;
        let is_of_namespace = new.namespace.is_some() && record.namespace == new.namespace;
        if record.expires <= now
            || (is_of_user && of_user >= OF_ONE_USER_MAX)
            || (is_of_namespace && of_namespace >= OF_ONE_NAMESPACE_MAX)
        {
            outdated.push(key);
        } else {
            of_user += usize::from(is_of_user);
            of_namespace += usize::from(is_of_namespace);
        }
    }
    outdated
}

async fn commit(store: &Store, ops: Vec<Op>) -> Result<(), Status> {
    let checks = Vec::new();
    match store.commit(Transaction { checks, ops }).await {
        Ok(_) => Ok(()),
        // New names are random, so only a link's condition can fail.
        Err(CommitError::Conflict { .. }) => Err(spent_link()),
        Err(error) => Err(Status::unavailable(error.to_string())),
    }
}

fn key_of(prefix: &str, secret: &Secret) -> Key {
    Key::raw(format!("{prefix}{}", secret.id()))
}

fn delete(key: Key) -> Op {
    let expect = Expect::Any;
    Op::Delete { key, expect }
}

fn spent_link() -> Status {
    refusal("this link was used already, or has expired: run `netctl console` for a new one")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn record(user: &str, credential_end: Option<i64>) -> Record {
        let grant = Grant {
            credential: Credential::Token("the-token".to_owned()),
            credential_end: credential_end.map(at),
        };
        let namespace = user.split_once('/').map(|(namespace, _)| namespace);
        let owner = Owner { user, namespace };
        Record::new(&Secret::of_link("code"), owner, &grant, at(100))
    }

    #[test]
    fn record_ends_with_its_credential_and_hides_it() {
        for (credential_end, expected) in [(None, 100), (Some(50), 50), (Some(500), 100)] {
            assert_eq!(record("jane", credential_end).expires, at(expected));
        }
        let stored = json!(record("jane", None)).to_string();
        assert!(!stored.contains("the-token") && !stored.contains("jane"));
    }

    #[test]
    fn expired_records_and_a_users_oldest_make_way() {
        let jane = record("jane", None);
        for (of_jane, expected) in [(15, vec![0]), (16, vec![2, 0]), (17, vec![3, 2, 0])] {
            let mut stored = vec![record("joe", Some(10)), record("joe", None)];
            stored.extend((0..of_jane).map(|_| record("jane", None)));
            let stored = stored.into_iter().enumerate().collect();
            assert_eq!(outdated(stored, &jane, at(10)), expected, "{of_jane}");
        }
    }

    #[test]
    fn accounts_of_a_namespace_share_a_quota() {
        let of_0_2 = json!({"version": 1, "owner": "x", "expires": at(100), "sealed": ""});
        let mut stored = vec![
            serde_json::from_value(of_0_2).unwrap(),
            record("other/a", None),
        ];
        stored.extend((0..128).map(|number| record(&format!("shop/{number}"), None)));
        let stored = stored.into_iter().enumerate().collect();
        assert_eq!(outdated(stored, &record("shop/new", None), at(10)), [2]);
    }
}
