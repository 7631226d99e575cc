//! Refuses the writes that would make one object too large. A request has a limit, but patches and reports add up.

use fairlead_api::status::Status;
use fairlead_registry::Context;
use fairlead_store::{Entry, Transaction};

use crate::store_quota::{SMALL_GROWTH_BYTES, added_bytes};

/// Above the largest request together with its managed fields.
const OBJECT_MIB_MAX: u64 = 8;
/// Small changes, such as a deletion's mark, go on up to here. Raft cannot send an entry of 64 MiB.
const SMALL_GROWTH_MIB_MAX: u64 = 32;

/// # Errors
/// 413 if the object grows beyond the limit of all objects.
pub(crate) fn check(context: &Context<'_>, transaction: &Transaction) -> Result<(), Status> {
    let bytes = transaction.ops.iter().map(added_bytes).max().unwrap_or(0);
    let stored = || context.snapshot.get(&context.subject.key());
    if bytes <= OBJECT_MIB_MAX << 20 || !is_too_large(stored().map_or(0, Entry::bytes), bytes) {
        return Ok(());
    }
    let why =
        format!("an object cannot grow beyond {OBJECT_MIB_MAX} MiB; remove some of its content");
    Err(too_large(context, &why))
}

pub(crate) fn too_large(context: &Context<'_>, why: &str) -> Status {
    let subject = context.subject;
    Status {
        code: 413,
        reason: "RequestEntityTooLarge",
        ..subject.resource.forbidden_because(subject.name, why)
    }
}

fn is_too_large(old_bytes: u64, new_bytes: u64) -> bool {
    match new_bytes.saturating_sub(old_bytes) {
        0 => false,
        1..=SMALL_GROWTH_BYTES => new_bytes > SMALL_GROWTH_MIB_MAX << 20,
        _ => new_bytes > OBJECT_MIB_MAX << 20,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_object_can_change_but_hardly_grow() {
        for (old_mib, growth_bytes, expected) in [
            (0, 7 << 20, false),
            (6, 3 << 20, true),
            (9, 100, false),
            (9, 5000, true),
            (40, 0, false),
            (40, 100, true),
        ] {
            let old = old_mib << 20;
            let found = is_too_large(old, old + growth_bytes);
            assert_eq!(found, expected, "{old_mib} MiB and {growth_bytes} bytes");
        }
    }
}
