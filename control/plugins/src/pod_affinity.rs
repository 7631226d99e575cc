//! Keeps a tenant's pod from steering other namespaces' pods.
//!
//! The scheduler applies a running pod's terms to each new pod that they select. One pod on each node could thus keep
//! another namespace off the whole cluster.

use fairlead_api::{json::list, tenancy::TrustLevel};
use serde_json::Value;

use crate::Write;

pub(crate) fn validate(write: &Write<'_>, pod: &Value) -> Result<(), String> {
    let own = write.namespace.unwrap_or_default();
    let looks_elsewhere = |term: &Value| {
        list(term, "/namespaces").iter().any(|name| name != own)
            || !term["namespaceSelector"].is_null()
    };
    for key in ["podAffinity", "podAntiAffinity"] {
        let affinity = &pod["spec"]["affinity"][key];
        let required = list(affinity, "/requiredDuringSchedulingIgnoredDuringExecution");
        let preferred = list(affinity, "/preferredDuringSchedulingIgnoredDuringExecution");
        let preferred = preferred.iter().map(|term| &term["podAffinityTerm"]);
        let mut terms = required.iter().chain(preferred);
        if terms.any(looks_elsewhere) && write.trust_level() == TrustLevel::Tenant {
            return Err(format!(
                "spec.affinity.{key}: a tenant's terms can select only pods of its own namespace: remove namespaces \
                 and namespaceSelector"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use fairlead_api::tenancy::TrustLevel;
    use serde_json::json;

    use crate::fixture::World;

    #[test]
    fn tenants_terms_stay_in_its_namespace() {
        for (term, is_allowed) in [
            (json!({}), true),
            (json!({"namespaces": ["shop"]}), true),
            (json!({"namespaces": ["shop", "bank"]}), false),
            (json!({"namespaceSelector": {}}), false),
        ] {
            let preferred = json!([{"weight": 1, "podAffinityTerm": term}]);
            for affinity in [
                json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}),
                json!({"podAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}),
            ] {
                let admits = |trust_level| {
                    let created = World::of(trust_level).create_pod(json!({"affinity": affinity}));
                    created.is_ok()
                };
                assert_eq!(admits(TrustLevel::Tenant), is_allowed, "{affinity}");
                assert!(admits(TrustLevel::Separated));
            }
        }
    }
}
