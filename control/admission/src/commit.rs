//! Commits a decision together with the quotas that it charges.
//!
//! Of the transactions that charge the same revision of a quota, only one can succeed. This process's writes to a
//! namespace therefore take turns, and those that have queued up meanwhile share one transaction. If they were many, the
//! next one waits briefly for as many. The leader merges the charges of different members.
//!
//! These steps only save attempts: the transaction's conditions keep a quota correct.

mod group;

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    iter,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use fairlead_api::status::Status;
use fairlead_registry::{Charges, Context, Decision};
use fairlead_store::{CommitError, Committed, Crowd, Store, Transaction, WaitPolicy};
use tokio::sync::{Mutex, mpsc, oneshot};

use self::group::{Group, Verdict};
use crate::{node_reports, object_size, store_quota};

/// How often a write loses to other members' writes before the caller sees the conflict.
const ATTEMPTS_MAX: usize = 64;

const WAIT_POLICY: WaitPolicy = WaitPolicy {
    clients_min: 3,
    wait_per_client: Duration::from_micros(400),
    batches_without_wait: 2,
};

static TURNS: [Turn; 64] = [const {
    Turn {
        queue: Mutex::const_new(Queue {
            open: Vec::new(),
            crowd: Crowd::new(WAIT_POLICY),
        }),
        writes: AtomicUsize::new(0),
    }
}; 64];

type Reply = oneshot::Sender<Verdict>;

/// Serves some namespaces in the order of arrival.
struct Turn {
    queue: Mutex<Queue>,
    /// The writes that have no final verdict yet.
    writes: AtomicUsize,
}

struct Queue {
    open: Vec<Open>,
    crowd: Crowd,
}

/// Counts a write in its turn until it is dropped.
struct Permit(&'static Turn);

/// A transaction that is queued for its turn.
struct Open {
    store: Store,
    namespace: String,
    charges: Charges,
    group: Group,
    /// `None` once it takes no more writes.
    replies: Option<mpsc::UnboundedSender<Reply>>,
}

/// Commits the `transaction` that carries out `decision`. The inner result is the store's. Its entries are those of
/// `transaction`, but its revision may be that of a later write.
///
/// # Errors
/// `Forbidden` if the write would exceed a quota, that of a namespace or the store's. 413 if the object gets too large,
/// and 422 for a faulty value in a node's report.
pub async fn commit(
    store: &Store,
    context: &Context<'_>,
    decision: &Decision,
    transaction: Transaction,
) -> Result<Result<Committed, CommitError>, Status> {
    object_size::check(context, &transaction)?;
    node_reports::check(context, decision, &transaction, store.quota_bytes())?;
    store_quota::check(store, context, decision, &transaction)?;
    if decision
        .charges(context, store, context.snapshot)?
        .is_empty()
    {
        return Ok(store.commit(transaction).await);
    }
    let permit = Permit::take(context.subject.namespace.unwrap_or_default());
    let mut attempts = 1;
    loop {
        let enlisted = enlist(permit.0, store, context, decision, &transaction);
        let verdict = enlisted.await?.await;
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
    turn: &'static Turn,
    store: &Store,
    context: &Context<'_>,
    decision: &Decision,
    transaction: &Transaction,
) -> Result<oneshot::Receiver<Verdict>, Status> {
    let namespace = context.subject.namespace.unwrap_or_default();
    let (reply, verdict) = oneshot::channel();
    loop {
        let mut queue = turn.queue.lock().await;
        let snapshot = store.snapshot();
        let Some(open) = queue.open.iter_mut().find(|it| it.is_of(store, namespace)) else {
            let (replies, later) = mpsc::unbounded_channel();
            queue.open.push(Open {
                store: store.clone(),
                namespace: namespace.to_owned(),
                charges: decision.charges(context, store, &snapshot)?,
                group: Group::of(transaction.clone()),
                replies: Some(replies),
            });
            let (store, namespace) = (store.clone(), namespace.to_owned());
            let crowd = queue.crowd.clone();
            // A task of its own, because the others depend on it even if this write's client goes away.
            tokio::spawn(close(turn, store, namespace, crowd, reply, later));
            return Ok(verdict);
        };
        if let Some(replies) = &open.replies
            && open.group.can_take(transaction)
            && let Some(charges) = decision.charges_after(context, &snapshot, &open.charges)
        {
            open.charges = charges;
            open.group.add(transaction.clone());
            // If the task has gone, the verdict's channel says so.
            let _ = replies.send(reply);
            return Ok(verdict);
        }
        // This ends the transaction's wait for more writes.
        open.replies = None;
        drop(queue);
        // Lets the task that closes this transaction get into the queue first.
        tokio::task::yield_now().await;
    }
}

/// Commits the open transaction of a namespace, once its `crowd` and the writes that are ahead in the queue have
/// joined it.
async fn close(
    turn: &Turn,
    store: Store,
    namespace: String,
    mut crowd: Crowd,
    first: Reply,
    mut later: mpsc::UnboundedReceiver<Reply>,
) {
    let mut replies = vec![first];
    // Without followers, a transaction costs too little to wait for a larger one.
    if store.members().len() > 1 {
        crowd.gather(&mut replies, &mut later, |_| 1).await;
    }
    let mut queue = turn.queue.lock().await;
    replies.extend(iter::from_fn(|| later.try_recv().ok()));
    let is_own = |open: &mut Open| open.is_of(&store, &namespace);
    let open = queue.open.extract_if(.., is_own).next();
    let open = open.expect("only this task removes it");
    let mut transaction = open.group.transaction(open.charges.ops(&store.snapshot()));
    for quota in open.charges.additive() {
        transaction.allow_merge(quota);
    }
    let result = store.commit(transaction).await;
    crowd.expect(turn.writes.load(Relaxed));
    queue.crowd = crowd;
    for (reply, verdict) in replies.into_iter().zip(open.group.verdicts(result)) {
        // The client may have gone.
        let _ = reply.send(verdict);
    }
}

impl Permit {
    fn take(namespace: &str) -> Self {
        let mut hasher = DefaultHasher::new();
        namespace.hash(&mut hasher);
        let turn = &TURNS[hasher.finish() as usize % TURNS.len()];
        turn.writes.fetch_add(1, Relaxed);
        Self(turn)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.writes.fetch_sub(1, Relaxed);
    }
}

impl Open {
    fn is_of(&self, store: &Store, namespace: &str) -> bool {
        self.store.is_same(store) && self.namespace == namespace
    }
}
