//! Reads from a pod's annotations what the dataplane must know of it.

use fairlead_api::network::REDIRECTS_TRAFFIC;
use fairlead_dataplane::PodTraits;
use k8s_openapi::api::core::v1::Pod;

/// The annotations that meshes give their pods. They may redirect with legacy iptables, whose rules
/// the dataplane does not see.
const MESHES: [&str; 2] = ["sidecar.istio.io/status", "linkerd.io/proxy-version"];

/// The pod's uid and traits.
pub(crate) fn of(pod: &Pod) -> Option<(String, PodTraits)> {
    let (uid, annotations) = (
        pod.metadata.uid.as_ref()?,
        pod.metadata.annotations.as_ref()?,
    );
    let stated = annotations
        .get(REDIRECTS_TRAFFIC)
        .map(|value| value != "false");
    let is_meshed = MESHES.iter().any(|name| annotations.contains_key(*name));
    let traits = PodTraits {
        is_static: fairlead_pods::is_static(pod),
        redirects: stated.or(is_meshed.then_some(true)),
    };
    Some((uid.clone(), traits))
}

#[cfg(test)]
mod tests {
    use fairlead_api::kinds::pod::mirror::{HASH_ANNOTATION, SOURCE_ANNOTATION};
    use serde_json::json;

    use super::*;

    #[test]
    fn annotations_give_the_traits() {
        for (annotations, is_static, redirects) in [
            (json!({"linkerd.io/inject": "disabled"}), false, None),
            (
                json!({"linkerd.io/proxy-version": "edge"}),
                false,
                Some(true),
            ),
            (json!({"sidecar.istio.io/status": "{}"}), false, Some(true)),
            (json!({REDIRECTS_TRAFFIC: "true"}), false, Some(true)),
            (
                json!({REDIRECTS_TRAFFIC: "false", "sidecar.istio.io/status": "{}"}),
                false,
                Some(false),
            ),
            (json!({SOURCE_ANNOTATION: "file"}), true, None),
        ] {
            let pod = json!({"metadata": {"uid": "abc", "annotations": annotations}});
            let (_, traits) = of(&serde_json::from_value(pod).unwrap()).unwrap();
            assert_eq!(
                traits,
                PodTraits {
                    is_static,
                    redirects
                },
                "{annotations}"
            );
        }
    }

    #[test]
    fn pod_of_the_api_cannot_pass_for_a_static_one() {
        let annotations = json!({SOURCE_ANNOTATION: "file", HASH_ANNOTATION: "abc"});
        let pod = json!({"metadata": {"uid": "abc", "creationTimestamp": "2026-01-01T00:00:00Z", "annotations": annotations}});
        let (_, traits) = of(&serde_json::from_value(pod).unwrap()).unwrap();
        assert!(!traits.is_static);
    }
}
