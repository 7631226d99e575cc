//! Priority: gives a pod the value and the preemption policy of its PriorityClass.

use fairlead_api::{
    json::{number, set, text},
    kinds::{pod::mirror, priority_class::SYSTEM_CLASSES},
    metadata,
    tenancy::TrustLevel,
};
use serde_json::Value;

use crate::{Write, write::Kind};

const CLASSES: Kind<'_> = ("scheduling.k8s.io", "priorityclasses");
const NEVER: &str = "Never";

/// Unlike upstream, a pod may always give up preemption, and a pod without a class may state its own priority,
/// as far as [`validate`] allows. Such a pod preempts no other.
pub(crate) fn mutate(write: &Write<'_>, pod: &mut Value) -> Result<(), String> {
    let spec = &mut pod["spec"];
    let named = text(spec, "/priorityClassName");
    let class = match named {
        "" => default_class(write).unwrap_or_default(),
        name => write
            .get(CLASSES, None, name)
            .ok_or_else(|| format!("no PriorityClass with name {name} was found"))?,
    };
    let value = number(&class, "/value");
    let own = spec["priority"].as_i64().filter(|own| *own != value);
    let policy = match own {
        None => class["preemptionPolicy"]
            .as_str()
            .unwrap_or("PreemptLowerPriority"),
        Some(_) if named.is_empty() => NEVER,
        Some(own) => {
            return Err(format!(
                "the integer value of priority ({own}) must not be provided in pod spec; priority admission \
                 controller computed {value} from the given PriorityClass name"
            ));
        }
    };
    let own_policy = text(spec, "/preemptionPolicy");
    if !["", NEVER, policy].contains(&own_policy) {
        return Err(format!(
            "the string value of PreemptionPolicy ({own_policy}) must not be provided in pod spec; priority \
             admission controller computed {policy} from the given PriorityClass name"
        ));
    }
    if let (None, Some(name)) = (own, metadata::text(&class, "name")) {
        set(spec, "priorityClassName", name);
    }
    set(spec, "priority", value);
    set(spec, "preemptionPolicy", policy);
    Ok(())
}

/// Checks a new pod's priority. A node never evicts a pod with one of the system's priorities, and admits it without
/// capacity, so no pod gets those without their class. Who may name a class is the API server's decision.
pub(crate) fn validate(write: &Write<'_>, pod: &Value) -> Result<(), String> {
    let (class, priority) = (
        text(pod, "/spec/priorityClassName"),
        number(pod, "/spec/priority"),
    );
    // A mirror only shows what its node runs anyway.
    if mirror::static_uid(pod).is_some() {
        return Ok(());
    }
    let mut system = SYSTEM_CLASSES.iter();
    let is_critical = system.any(|(_, value)| priority >= i64::from(*value));
    if !class.is_empty() {
        if is_critical && write.trust_level() == TrustLevel::Tenant {
            return Err(format!(
                "spec.priorityClassName: a tenant's pods cannot have the class {class}: name another, or none"
            ));
        }
        return Ok(());
    }
    let default = default_class(write).map_or(0, |class| number(&class, "/value"));
    if priority > default && (is_critical || write.trust_level() != TrustLevel::Trusted) {
        return Err(format!(
            "spec.priority: {priority} is above the default priority {default}: remove the field, and name a \
             PriorityClass in spec.priorityClassName"
        ));
    }
    Ok(())
}

/// An update may leave out what [`mutate`] has added.
pub(crate) fn inherit(old: &Value, pod: &mut Value) {
    for field in ["priority", "preemptionPolicy"] {
        if let Some(kept) = old["spec"].get(field) {
            set(&mut pod["spec"], field, kept.clone());
        }
    }
}

/// Refuses a second global default.
pub(crate) fn validate_class(write: &Write<'_>, class: &Value) -> Result<(), String> {
    let is_default = |class: &Value| class["globalDefault"] == true;
    if !is_default(class) || write.old.is_some_and(is_default) {
        return Ok(());
    }
    default_class(write).map_or(Ok(()), |other| {
        let name = metadata::name(&other);
        Err(format!(
            "PriorityClass {name} is already marked as default. Only one default can exist"
        ))
    })
}

pub(crate) fn validate_deletion(kind: Kind<'_>, name: &str) -> Result<(), &'static str> {
    if kind == CLASSES && SYSTEM_CLASSES.iter().any(|(system, _)| *system == name) {
        return Err("this is a system priority class and cannot be deleted");
    }
    Ok(())
}

/// Concurrent writes can mark several classes. The lowest then counts.
fn default_class(write: &Write<'_>) -> Option<Value> {
    let classes = write.list(CLASSES, None).into_iter();
    classes
        .filter(|class| class["globalDefault"] == true)
        .min_by_key(|class| number(class, "/value"))
}

#[cfg(test)]
mod tests {
    use fairlead_api::tenancy::TrustLevel;
    use fairlead_rules::kinds::{POD, PRIORITY_CLASS};
    use serde_json::json;

    use crate::fixture::{World, pod};

    fn classes(has_default: bool) -> World {
        let usual = json!({"value": 5, "globalDefault": has_default});
        let patient = json!({"value": 9, "preemptionPolicy": "Never"});
        World::default()
            .with("priorityclasses", "patient", patient)
            .with("priorityclasses", "usual", usual)
    }

    #[test]
    fn pod_gets_the_values_of_its_class() {
        const PREEMPT: &str = "PreemptLowerPriority";
        for (has_default, spec, expected) in [
            (false, json!({}), json!([null, 0, PREEMPT])),
            (true, json!({}), json!(["usual", 5, PREEMPT])),
            (
                true,
                json!({"priorityClassName": "patient"}),
                json!(["patient", 9, "Never"]),
            ),
            (
                true,
                json!({"preemptionPolicy": "Never"}),
                json!(["usual", 5, "Never"]),
            ),
            (true, json!({"priority": 100}), json!([null, 100, "Never"])),
        ] {
            let pod = classes(has_default).create_pod(spec).unwrap();
            let found = ["priorityClassName", "priority", "preemptionPolicy"];
            assert_eq!(json!(found.map(|field| &pod["spec"][field])), expected);
        }
    }

    #[test]
    fn missing_or_contradicted_class_is_refused() {
        for (spec, expected) in [
            (
                json!({"priorityClassName": "none"}),
                "no PriorityClass with name none was found",
            ),
            (
                json!({"priorityClassName": "usual", "priority": 6}),
                "the integer value of priority (6)",
            ),
            (
                json!({"priority": 6, "preemptionPolicy": "PreemptLowerPriority"}),
                "the string value of PreemptionPolicy",
            ),
        ] {
            let refused = classes(false).create_pod(spec).unwrap_err();
            assert!(refused.starts_with(expected), "{refused}");
        }
    }

    #[test]
    fn only_a_class_gives_more_than_the_default_priority() {
        const CRITICAL: &str = "system-node-critical";
        let own = |priority: i32| json!({"priority": priority});
        let named = || json!({"priorityClassName": CRITICAL});
        for (trust_level, spec, refused) in [
            (TrustLevel::Trusted, own(1_000_000_000), None),
            (
                TrustLevel::Trusted,
                own(2_000_000_000),
                Some("spec.priority:"),
            ),
            (
                TrustLevel::Separated,
                own(6),
                Some("spec.priority: 6 is above the default priority 5"),
            ),
            (TrustLevel::Separated, named(), None),
            (TrustLevel::Tenant, own(5), None),
            (TrustLevel::Tenant, own(-1), None),
            (TrustLevel::Tenant, named(), Some("spec.priorityClassName:")),
        ] {
            let usual = json!({"value": 5, "globalDefault": true});
            let world = World::of(trust_level)
                .with("priorityclasses", "usual", usual)
                .with("priorityclasses", CRITICAL, json!({"value": 2_000_001_000}));
            let why = world.create_pod(spec).err();
            assert_eq!(why.is_some(), refused.is_some(), "{trust_level:?}: {why:?}");
            assert!(why.zip(refused).is_none_or(|(why, it)| why.starts_with(it)));
        }
    }

    #[test]
    fn update_keeps_the_priority_and_adds_none() {
        for (stored, expected) in [(json!({"priority": 9}), json!(9)), (json!({}), json!(null))] {
            let updated = classes(true).admit(&POD, Some(&pod(stored)), pod(json!({})));
            assert_eq!(updated.unwrap().0["spec"]["priority"], expected);
        }
    }

    #[test]
    fn only_a_system_class_cannot_be_deleted() {
        assert!(crate::validate_deletion(&PRIORITY_CLASS, "system-node-critical").is_err());
        assert!(crate::validate_deletion(&PRIORITY_CLASS, "usual").is_ok());
        assert!(crate::validate_deletion(&POD, "system-node-critical").is_ok());
    }

    #[test]
    fn second_global_default_is_refused() {
        let class = json!({"globalDefault": true});
        let admit =
            |has_default, old| classes(has_default).admit(&PRIORITY_CLASS, old, class.clone());
        assert!(admit(false, None).is_ok());
        assert!(admit(true, Some(&class)).is_ok());
        assert_eq!(
            admit(true, None).unwrap_err(),
            "PriorityClass usual is already marked as default. Only one default can exist"
        );
    }
}
