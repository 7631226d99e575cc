//! Services that sleep: their part of a node's state.

use fairlead_api::balancing::sleep::{self, Phase};
use fairlead_objects::Object;
use fairlead_proto_node::{self as node, BackendState};
use k8s_openapi::api::core::v1::Service;

/// The setting of a port that leads to the pods of these Services. It holds packets unless all of them are awake.
pub(crate) fn of<'a>(services: impl IntoIterator<Item = &'a Service>) -> Option<node::Sleep> {
    let sleepers = services.into_iter().filter(|it| sleep::is_sleeper(it));
    let sleepers: Vec<&Service> = sleepers.collect();
    let times = sleepers
        .iter()
        .map(|it| sleep::after_seconds(it).unwrap_or(u32::MAX));
    Some(node::Sleep {
        after_seconds: times.min()?,
        services: sleepers
            .iter()
            .map(|it| it.object_name().to_string())
            .collect(),
        holds: sleepers.iter().any(|it| Phase::of(it).is_some()),
    })
}

/// Takes all new connections from the backends of a port that holds packets. They stay in the maps, so that open
/// connections go on, and so that a pod's node knows the pod before any node sends to it.
pub(crate) fn drain(sleep: Option<&node::Sleep>, backends: &mut [node::Backend]) {
    if sleep.is_some_and(|sleep| sleep.holds) {
        for backend in backends {
            backend.weight = 0;
            backend.set_state(BackendState::Draining);
        }
    }
}
