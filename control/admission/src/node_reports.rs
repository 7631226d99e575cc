//! Refuses the reports of a node's session that are too large, or have a value that a request could not have.

use fairlead_access::node::{
    ALWAYS_SMALL_BYTES, SESSION_MANAGER, size_fault, sum_fault, value_fault,
};
use fairlead_api::status::Status;
use fairlead_registry::{Author, Context, Decision};
use fairlead_store::Transaction;
use serde_json::Value;

use crate::{object_size::too_large, store_quota::added_bytes};

/// # Errors
/// 413 for the size, and 422 for a value.
pub(crate) fn check(
    context: &Context<'_>,
    decision: &Decision,
    transaction: &Transaction,
    quota_bytes: u64,
) -> Result<(), Status> {
    let is_report =
        matches!(context.author, Author::ControlPlane) && context.manager.name == SESSION_MANAGER;
    let sizes = transaction.ops.iter().map(added_bytes);
    let Some(bytes) = sizes.max().filter(|bytes| is_report && *bytes > 0) else {
        return Ok(());
    };
    let (subject, new) = (context.subject, &decision.object);
    let stored = || {
        let entry = context.snapshot.get(&subject.key());
        let old = entry.and_then(|it| serde_json::from_slice::<Value>(&it.value).ok());
        old.unwrap_or_default()
    };
    if bytes > ALWAYS_SMALL_BYTES {
        let old = stored();
        let why = size_fault(&subject.resource.plural, &old, new)
            .or_else(|| sum_fault(subject, (&old, new), context.snapshot, quota_bytes));
        if let Some(why) = why {
            return Err(too_large(context, &why));
        }
    }
    value_fault(subject.resource, new, stored).map_or(Ok(()), |why| {
        Err(Status {
            code: 422,
            reason: "Invalid",
            ..subject.resource.forbidden_because(subject.name, &why)
        })
    })
}
