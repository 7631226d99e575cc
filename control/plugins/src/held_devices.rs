//! Keeps a tenant's ResourceClaim while it holds devices. Without the claim, its pods would go on using devices that
//! no quota counts, and that the scheduler gives to another namespace.

use fairlead_api::{device_claims::FINALIZER, json::list, tenancy::TrustLevel};
use serde_json::Value;

use crate::Write;

pub(crate) fn validate(write: &Write<'_>, old: &Value, new: &Value) -> Result<(), String> {
    let is_protected = |claim: &Value| {
        let mut finalizers = list(claim, "/metadata/finalizers").iter();
        finalizers.any(|finalizer| *finalizer == FINALIZER)
    };
    let is_exposed =
        old["status"]["allocation"].is_object() && is_protected(old) && !is_protected(new);
    if is_exposed && write.trust_level() == TrustLevel::Tenant {
        return Err(format!(
            "in a tenant's namespace, the finalizer {FINALIZER} stays while the claim has devices; delete its pods instead"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use fairlead_rules::kinds::RESOURCE_CLAIM;
    use serde_json::json;

    use super::*;
    use crate::fixture::World;

    #[test]
    fn tenant_cannot_expose_an_allocated_claim_to_deletion() {
        for (trust_level, allocation, left, is_refused) in [
            (TrustLevel::Tenant, json!({}), json!([]), true),
            (TrustLevel::Tenant, json!({}), json!([FINALIZER]), false),
            (TrustLevel::Tenant, Value::Null, json!([]), false),
            (TrustLevel::Trusted, json!({}), json!([]), false),
        ] {
            let claim = |finalizers: Value| json!({"metadata": {"finalizers": finalizers}, "status": {"allocation": allocation}});
            let old = claim(json!([FINALIZER, "example.com/own"]));
            let outcome = World::of(trust_level).admit(&RESOURCE_CLAIM, Some(&old), claim(left));
            assert_eq!(outcome.is_err(), is_refused, "{outcome:?}");
        }
    }
}
