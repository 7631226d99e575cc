//! Reads pods' limits on bandwidth, and reports those that the node cannot set.

use std::collections::HashMap;

use fairlead_api::bandwidth::{self, Bandwidth};
use fairlead_dataplane::NotLimited;
use fairlead_proto_node::Event;
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::broadcast::{Receiver, error::RecvError};

use crate::health_port::Notifier;

/// The limits of each pod, by uid.
pub(crate) fn of(pods: &[Pod]) -> HashMap<String, Bandwidth> {
    let limits = |pod: &Pod| Some((pod.metadata.uid.clone()?, bandwidth::of_pod(pod)));
    pods.iter().filter_map(limits).collect()
}

/// Gives each failure to its pod as an event. Ends with the sender.
pub(crate) async fn report(mut failures: Receiver<NotLimited>, tell: Notifier) {
    loop {
        match failures.recv().await {
            Ok(NotLimited {
                pod: (namespace, name),
                why,
            }) => tell(Event {
                kind: "Pod".to_owned(),
                namespace,
                name,
                r#type: "Warning".to_owned(),
                reason: "BandwidthNotLimited".to_owned(),
                message: format!("The pod runs without its bandwidth limits: {why}"),
                ..Event::default()
            }),
            // The agent's log has them all.
            Err(RecvError::Lagged(_)) => {}
            Err(RecvError::Closed) => return,
        }
    }
}
