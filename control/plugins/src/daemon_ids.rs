//! Keeps the pods of separated namespaces from the user and group ids of a node's daemons.

use fairlead_api::{
    json::list,
    tenancy::{DAEMON_IDS, TrustLevel},
};
use serde_json::Value;

use crate::Write;

/// Checks a new pod, or the ephemeral containers that an update adds.
pub(crate) fn validate(write: &Write<'_>, pod: &Value) -> Result<(), String> {
    let kept = write.old.map(reserved).unwrap_or_default();
    let Some((field, id)) = reserved(pod).into_iter().find(|it| !kept.contains(it)) else {
        return Ok(());
    };
    // A user namespace maps the ids to others.
    if pod["spec"]["hostUsers"] == false || write.trust_level() == TrustLevel::Trusted {
        return Ok(());
    }
    let (first, last) = DAEMON_IDS.into_inner();
    Err(format!(
        "{field}: the ids {first} to {last} belong to the nodes' daemons: give another than {id}, or set \
         spec.hostUsers to false"
    ))
}

/// The fields that name a reserved id, each with that id.
fn reserved(pod: &Value) -> Vec<(String, u32)> {
    let reserved = |id: &Value| {
        let id = u32::try_from(id.as_u64()?).ok()?;
        DAEMON_IDS.contains(&id).then_some(id)
    };
    let (spec, mut found) = (&pod["spec"], Vec::new());
    let of_pod = &spec["securityContext"];
    for key in ["runAsUser", "runAsGroup", "fsGroup"] {
        found.extend(reserved(&of_pod[key]).map(|id| (format!("spec.securityContext.{key}"), id)));
    }
    for (position, group) in list(of_pod, "/supplementalGroups").iter().enumerate() {
        let field = || format!("spec.securityContext.supplementalGroups[{position}]");
        found.extend(reserved(group).map(|id| (field(), id)));
    }
    for kind in ["initContainers", "containers", "ephemeralContainers"] {
        for (position, container) in spec[kind].as_array().into_iter().flatten().enumerate() {
            for key in ["runAsUser", "runAsGroup"] {
                let field = || format!("spec.{kind}[{position}].securityContext.{key}");
                found.extend(reserved(&container["securityContext"][key]).map(|id| (field(), id)));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use fairlead_api::tenancy::TrustLevel;
    use fairlead_rules::kinds::POD;
    use fairlead_rules::kinds::pod::EPHEMERAL_CONTAINERS;
    use serde_json::json;

    use crate::{
        Write,
        fixture::{World, pod},
    };

    #[test]
    fn separated_pod_cannot_have_an_id_of_the_daemons() {
        let of_pod = |security| json!({"securityContext": security});
        let init = json!([{"name": "i", "image": "b", "securityContext": {"runAsGroup": 65_529}}]);
        for (spec, refused) in [
            (of_pod(json!({"runAsUser": 65_520})), Some(".runAsUser")),
            (of_pod(json!({"fsGroup": 65_521})), Some(".fsGroup")),
            (
                of_pod(json!({"supplementalGroups": [7, 65_525]})),
                Some(".supplementalGroups[1]"),
            ),
            (
                json!({"initContainers": init}),
                Some("spec.initContainers[0].securityContext.runAsGroup"),
            ),
            (
                of_pod(json!({"runAsUser": 65_519, "runAsGroup": 65_530})),
                None,
            ),
            (
                json!({"hostUsers": false, "securityContext": {"runAsUser": 65_521}}),
                None,
            ),
        ] {
            assert!(World::default().create_pod(spec.clone()).is_ok());
            let why = World::of(TrustLevel::Separated).create_pod(spec).err();
            assert_eq!(why.is_some(), refused.is_some(), "{why:?}");
            if let Some((why, field)) = why.zip(refused) {
                assert!(why.contains(&format!("{field}: the ids 65520")), "{why}");
            }
        }
    }

    #[test]
    fn ephemeral_container_is_checked_and_the_stored_pod_is_not() {
        let world = World::of(TrustLevel::Tenant);
        let old = pod(json!({"securityContext": {"fsGroup": 65_521}}));
        let write = Write {
            section: Some(EPHEMERAL_CONTAINERS),
            ..world.write(&POD, Some(&old))
        };
        for (user, is_allowed) in [(1000, true), (65_521, false)] {
            let mut new = old.clone();
            new["spec"]["ephemeralContainers"] =
                json!([{"name": "debug", "image": "b", "securityContext": {"runAsUser": user}}]);
            assert_eq!(crate::validate(&write, &new).is_ok(), is_allowed);
        }
    }
}
