//! Commits a decision together with the quotas that it charges.
//!
//! Of the transactions that charge the same revision of a quota, only one can succeed. This process's writes to a
//! namespace therefore take turns, and those that have queued up meanwhile share one transaction. The leader merges the
//! charges of different members. Both only save attempts: the transaction's conditions keep a quota correct.

mod group;

use std::hash::{DefaultHasher, Hash, Hasher};

use fairlead_api::status::Status;
use fairlead_registry::{Charges, Context, Decision};
use fairlead_store::{CommitError, Committed, Store, Transaction};
use tokio::sync::{Mutex, oneshot};

use self::group::{Group, Verdict};
use crate::store_quota;

/// How often a write loses to other members' writes before the caller sees the conflict.
const ATTEMPTS_MAX: usize = 64;

/// Each lock serves some namespaces in the order of arrival. It holds their transactions that still take writes.
static TURNS: [Turn; 64] = [const { Mutex::const_new(Vec::new()) }; 64];

type Turn = Mutex<Vec<Open>>;

/// A transaction that is queued for its turn.
struct Open {
    store: Store,
    namespace: String,
    charges: Charges,
    group: Group,
    replies: Vec<oneshot::Sender<Verdict>>,
}

/// Commits the `transaction` that carries out `decision`. The inner result is the store's. Its entries are those of
/// `transaction`, but its revision may be that of a later write.
///
/// # Errors
/// `Forbidden` if the write would exceed a quota, that of a namespace or the store's.
pub async fn commit(
    store: &Store,
    context: &Context<'_>,
    decision: &Decision,
    transaction: Transaction,
) -> Result<Result<Committed, CommitError>, Status> {
    store_quota::check(store, context, decision, &transaction)?;
    if decision
        .charges(context, store, context.snapshot)?
        .is_empty()
    {
        return Ok(store.commit(transaction).await);
    }
    let mut attempts = 1;
    loop {
        let verdict = enlist(store, context, decision, &transaction).await?.await;
        let stopped = || CommitError::Unavailable("this member has stopped".to_owned());
        match verdict.unwrap_or_else(|_| Verdict::Final(Err(stopped()))) {
            Verdict::Final(result) => return Ok(result),
            Verdict::Again(conflict) if attempts == ATTEMPTS_MAX => return Ok(Err(conflict)),
            // The store has applied the conflicting write by now.
            Verdict::Again(_) => attempts += 1,
        }
    }
}

/// Adds a write to the next transaction of its namespace that can take it.
async fn enlist(
    store: &Store,
    context: &Context<'_>,
    decision: &Decision,
    transaction: &Transaction,
) -> Result<oneshot::Receiver<Verdict>, Status> {
    let namespace = context.subject.namespace.unwrap_or_default();
    let mut hasher = DefaultHasher::new();
    namespace.hash(&mut hasher);
    let turn = &TURNS[hasher.finish() as usize % TURNS.len()];
    let (reply, verdict) = oneshot::channel();
    loop {
        let mut queued = turn.lock().await;
        let snapshot = store.snapshot();
        let Some(open) = queued.iter_mut().find(|it| it.is_of(store, namespace)) else {
            queued.push(Open {
                store: store.clone(),
                namespace: namespace.to_owned(),
                charges: decision.charges(context, store, &snapshot)?,
                group: Group::of(transaction.clone()),
                replies: vec![reply],
            });
            // A task of its own, because the others depend on it even if this write's client goes away.
            tokio::spawn(close(turn, store.clone(), namespace.to_owned()));
            return Ok(verdict);
        };
        if open.group.can_take(transaction)
            && let Some(charges) = decision.charges_after(context, &snapshot, &open.charges)
        {
            open.charges = charges;
            open.group.add(transaction.clone());
            open.replies.push(reply);
            return Ok(verdict);
        }
        drop(queued);
        // Lets the task that closes this transaction get into the queue first.
        tokio::task::yield_now().await;
    }
}

/// Commits the open transaction of a namespace, once the writes that are ahead in the queue have joined it.
async fn close(turn: &Turn, store: Store, namespace: String) {
    let mut queued = turn.lock().await;
    let open = queued
        .extract_if(.., |it| it.is_of(&store, &namespace))
        .next();
    let open = open.expect("only this task removes it");
    let mut transaction = open.group.transaction(open.charges.ops(&store.snapshot()));
    for quota in open.charges.additive() {
        transaction.allow_merge(quota);
    }
    let result = store.commit(transaction).await;
    for (reply, verdict) in open.replies.into_iter().zip(open.group.verdicts(result)) {
        // The client may have gone.
        let _ = reply.send(verdict);
    }
}

impl Open {
    fn is_of(&self, store: &Store, namespace: &str) -> bool {
        self.store.is_same(store) && self.namespace == namespace
    }
}
