//! Services that sleep: their part of a node's state, and the nodes' requests to wake them.

use std::sync::Arc;

use fairlead_api::balancing::sleep::{self, Phase};
use fairlead_objects::{Object, ObjectName, WriteError};
use fairlead_proto_node::{self as node, BackendState};
use jiff::Timestamp;
use k8s_openapi::{api::core::v1::Service, apimachinery::pkg::apis::meta::v1::Time};
use tracing::warn;

use crate::shared::Shared;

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

/// Marks the Services as waking, and the controller does the rest. The node repeats a request that is lost.
pub(crate) fn wake(shared: &Arc<Shared>, node: &str, wake: node::Wake) {
    let sleeps = |service: &Service| Phase::of(service).is_some_and(|it| it != Phase::Waking);
    let cache = shared.informer.cache();
    for (namespace, name) in wake.services.iter().filter_map(|it| it.split_once('/')) {
        let name = ObjectName::new(namespace, name);
        if !cache
            .services
            .get(&name)
            .is_some_and(|service| sleeps(service))
        {
            continue;
        }
        let message = format!("a packet waits on the node {node} until a pod is ready");
        let shared = Arc::clone(shared);
        tokio::spawn(async move {
            let mark = |service: &mut Service| {
                if sleeps(service) {
                    let now = Time(Timestamp::now());
                    sleep::show(service, true, Phase::Waking.reason(), &message, now);
                }
            };
            match shared.writer.update_uncounted(&name, None, mark).await {
                Ok(_) | Err(WriteError::Missing(_)) => {}
                Err(cause) => {
                    let error = &cause as &dyn std::error::Error;
                    warn!(service = %name, error, "not marked as waking; its node will ask again");
                }
            }
        });
    }
}
