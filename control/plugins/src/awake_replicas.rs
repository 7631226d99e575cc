//! Lets a sleeping Deployment keep its replicas to wake to through `kubectl rollout undo`.
//!
//! That command replaces the Deployment's annotations with those of an earlier ReplicaSet. Without
//! [`AWAKE_REPLICAS`], the Deployment would stay at zero. An owner who removes the annotation leaves the template alone.

use fairlead_api::balancing::sleep::AWAKE_REPLICAS;
use serde_json::Value;

pub(crate) fn inherit(old: &Value, deployment: &mut Value) {
    let mark = &old["metadata"]["annotations"][AWAKE_REPLICAS];
    if mark.is_string()
        && deployment["metadata"]["annotations"][AWAKE_REPLICAS].is_null()
        && deployment["spec"]["replicas"] == 0
        && deployment["spec"]["template"] != old["spec"]["template"]
    {
        deployment["metadata"]["annotations"][AWAKE_REPLICAS] = mark.clone();
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::kinds;
    use serde_json::json;

    use super::*;
    use crate::fixture::World;

    #[test]
    fn only_a_new_template_at_zero_keeps_the_annotation() {
        let deployment = |mark: Option<&str>, replicas: u32, image: &str| {
            let template = json!({"spec": {"containers": [{"name": "a", "image": image}]}});
            let annotations = mark.map(|mark| json!({AWAKE_REPLICAS: mark}));
            json!({"metadata": {"annotations": annotations}, "spec": {"replicas": replicas, "template": template}})
        };
        for (case, before, mut new, expected) in [
            ("undone", Some("3"), deployment(None, 0, "v1"), Some("3")),
            ("removed", Some("3"), deployment(None, 0, "v2"), None),
            ("replaced", Some("3"), deployment(None, 2, "v1"), None),
            (
                "edited",
                Some("3"),
                deployment(Some("5"), 0, "v1"),
                Some("5"),
            ),
            ("stopped", None, deployment(None, 0, "v1"), None),
        ] {
            let (world, old) = (World::default(), deployment(before, 0, "v2"));
            crate::mutate(&world.write(&kinds::DEPLOYMENT, Some(&old)), &mut new).unwrap();
            let mark = new["metadata"]["annotations"][AWAKE_REPLICAS].as_str();
            assert_eq!(mark, expected, "{case}");
        }
    }
}
