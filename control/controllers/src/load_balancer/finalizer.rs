//! The finalizer that keeps a Service until its addresses are free.
//!
//! A Service gets it in the write that assigns an address. The address of a Service without it is freed as well.
//!
//! Source: `k8s.io/cloud-provider/controllers/service`.

use fairlead_objects::Object;
use k8s_openapi::api::core::v1::Service;

use super::demand::{is_balanced, is_load_balancer};

const FINALIZER: &str = "service.kubernetes.io/load-balancer-cleanup";

pub(super) fn add(service: &mut Service) {
    if !is_present(service) && !service.is_terminating() {
        let finalizers = service.metadata.finalizers.get_or_insert_default();
        finalizers.push(FINALIZER.to_owned());
    }
}

/// Whether the Service has the finalizer, but wants no address any more. The controller of another class uses the
/// same finalizer, and removes it itself.
pub(super) fn is_left_over(service: &Service) -> bool {
    is_present(service)
        && (!is_balanced(service) || (is_load_balancer(service) && service.is_terminating()))
}

/// Removes the finalizer if it [`is_left_over`].
pub(super) fn remove(service: &mut Service) {
    if is_left_over(service) {
        service.metadata.finalizers.take_if(|finalizers| {
            finalizers.retain(|one| one != FINALIZER);
            finalizers.is_empty()
        });
    }
}

fn is_present(service: &Service) -> bool {
    let mut finalizers = service.metadata.finalizers.iter().flatten();
    finalizers.any(|one| one == FINALIZER)
}

#[cfg(test)]
mod tests {
    use control_fixtures::patched;
    use serde_json::json;

    use super::*;

    #[test]
    fn finalizer_goes_once_no_address_is_wanted_of_us() {
        let base = json!({
            "metadata": {"finalizers": ["example.com/own", FINALIZER]},
            "spec": {"type": "LoadBalancer"},
        });
        let deleted = json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}});
        let foreign = json!({"spec": {"loadBalancerClass": "example.com/other"}});
        for (patches, stays) in [
            (vec![], true),
            (vec![deleted.clone()], false),
            (vec![json!({"spec": {"type": "ClusterIP"}})], false),
            (vec![deleted, foreign], true),
        ] {
            let mut service: Service = patched(base.clone(), &patches);
            remove(&mut service);
            assert_eq!(is_present(&service), stays, "{patches:?}");
            assert_eq!(service.metadata.finalizers.unwrap()[0], "example.com/own");
        }
    }
}
