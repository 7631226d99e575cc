//! Marks a new pod of a Service that sleeps, so that a waiting client need not wait for a probe's period too.

use fairlead_api::balancing::sleep::{EAGER_PROBES, SLEEP_AFTER};
use serde_json::Value;

use crate::{Write, pod, readiness_gate::mentions, write::decode};

pub(crate) fn mutate(write: &Write<'_>, pod: &mut Value) {
    let is_probed = |it: &Value| it["readinessProbe"].is_object() || it["startupProbe"].is_object();
    if !pod::containers(pod).any(is_probed)
        || !pod["metadata"]["annotations"][EAGER_PROBES].is_null()
    {
        return;
    }
    let labels = &pod["metadata"]["labels"];
    let services = write.state.objects("", "services", write.namespace);
    // Most Services are not worth decoding for each pod.
    let sleepers = services.filter(|stored| mentions(stored.value, SLEEP_AFTER));
    let may_sleep = sleepers.filter_map(decode).any(|service| {
        let selector = service["spec"]["selector"].as_object();
        service["metadata"]["annotations"][SLEEP_AFTER].is_string()
            && selector.is_some_and(|all| {
                !all.is_empty() && all.iter().all(|(key, value)| labels[key] == *value)
            })
    });
    if may_sleep {
        pod["metadata"]["annotations"][EAGER_PROBES] = "true".into();
    }
}
