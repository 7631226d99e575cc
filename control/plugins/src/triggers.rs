//! Limits the Triggers of a namespace. The leader has a task for each.

use fairlead_api::{network::GROUP, tenancy::TrustLevel};

use crate::Write;

const TRIGGERS_MAX: usize = 200;

/// Checks a new Trigger.
pub(crate) fn validate(write: &Write<'_>) -> Result<(), String> {
    let stored = write.state.objects(GROUP, "triggers", write.namespace);
    if stored.take(TRIGGERS_MAX).count() < TRIGGERS_MAX
        || write.trust_level() == TrustLevel::Trusted
    {
        return Ok(());
    }
    Err(format!(
        "a namespace has at most {TRIGGERS_MAX} Triggers: delete one, or give one Trigger several actions"
    ))
}

#[cfg(test)]
mod tests {
    use fairlead_api::tenancy::TENANT;
    use serde_json::json;

    use super::*;
    use crate::fixture::{World, kind};

    #[test]
    fn full_tenant_gets_no_further_trigger_and_keeps_its_own() {
        let (resource, trigger) = (kind(GROUP, "triggers"), json!({"metadata": {}}));
        for (stored, tenant, old, is_admitted) in [
            (199, "true", None, true),
            (200, "true", None, false),
            (200, "true", Some(&trigger), true),
            (200, "false", None, true),
        ] {
            let namespace = json!({"metadata": {"labels": {TENANT: tenant}}});
            let mut world = World::default().with("namespaces", "shop", namespace);
            for number in 0..stored {
                world = world.with("triggers", &format!("t{number}"), trigger.clone());
            }
            let admitted = world.admit(&resource, old, trigger.clone());
            assert_eq!(admitted.is_ok(), is_admitted, "{stored} {tenant}");
        }
    }
}
