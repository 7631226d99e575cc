//! Commits a decision together with the quotas that it charges.

use std::hash::{DefaultHasher, Hash, Hasher};

use fairlead_api::status::Status;
use fairlead_registry::{Context, Decision};
use fairlead_store::{CommitError, Committed, Op, Store, Transaction};
use tokio::sync::Mutex;

use crate::store_quota;

/// How often a write competes for a quota with other members before the caller sees the conflict.
const ATTEMPTS_MAX: usize = 64;

/// Of the writes that charge the same revision of a quota, only one can succeed. This process's writes to a
/// namespace therefore take turns. The locks save attempts; the transaction's conditions alone keep a quota correct.
static TURNS: [Mutex<()>; 64] = [const { Mutex::const_new(()) }; 64];

/// Commits the `transaction` that carries out `decision`. The inner result is the store's.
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
    let mut hasher = DefaultHasher::new();
    context.subject.namespace.hash(&mut hasher);
    let _turn = TURNS[hasher.finish() as usize % TURNS.len()].lock().await;
    let (mut snapshot, mut attempts) = (store.snapshot(), 1);
    loop {
        let charges = decision.charges(context, store, &snapshot)?;
        let mut charged = transaction.clone();
        charged.ops.extend_from_slice(&charges);
        let result = store.commit(charged).await;
        let has_lost_race = charges.iter().any(|op| match (op, &result) {
            (Op::Put { key, .. }, Err(CommitError::Conflict { key: changed, .. })) => {
                key == changed
            }
            _ => false,
        });
        if !has_lost_race || attempts == ATTEMPTS_MAX {
            return Ok(result);
        }
        attempts += 1;
        snapshot = match store.linearizable().await {
            Ok(snapshot) => snapshot,
            Err(error) => return Ok(Err(error)),
        };
    }
}
