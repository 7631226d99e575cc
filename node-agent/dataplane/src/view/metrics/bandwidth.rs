//! The metrics of pods' limits on bandwidth.

use fairlead_dataplane_common::bandwidth::{egress_queue, ingress_queue};
use fairlead_metrics::{Page, Type};

use crate::Error;
use crate::kernel::token_bucket;
use crate::state::State;

/// One direction of a limited pod.
pub(crate) struct Queue {
    pod: (String, String),
    direction: &'static str,
    ifindex: u32,
    bits_per_second: u64,
}

/// The limits that are in force, as far as this agent knows their pods.
pub(crate) fn queues(state: &State) -> Vec<Queue> {
    let mut queues = Vec::new();
    for (veth, pod) in &state.observed.policies.pods {
        let Some((name, limits)) = pod.name.as_ref().zip(state.limits.in_force(*veth)) else {
            continue;
        };
        for (direction, ifindex, limit) in [
            ("ingress", ingress_queue(*veth), limits.ingress),
            ("egress", egress_queue(*veth), limits.egress),
        ] {
            queues.extend(limit.map(|bits_per_second| Queue {
                pod: name.clone(),
                direction,
                ifindex,
                bits_per_second,
            }));
        }
    }
    queues
}

/// Asks the kernel for the queues' drops, so the caller should not hold the state's lock.
pub(crate) fn write(page: &mut Page, queues: &[Queue]) -> Result<(), Error> {
    if queues.is_empty() {
        return Ok(());
    }
    let drops = token_bucket::drops().map_err(Error::Socket)?;
    let help = "A pod's limit on bandwidth.";
    let name = "fairlead_pod_bandwidth_limit_bytes_per_second";
    let mut family = page.family(name, Type::Gauge, help);
    for queue in queues {
        family.sample(&queue.labels(), queue.bits_per_second / 8);
    }
    let help = "Packets that found the queue of that limit full.";
    let name = "fairlead_pod_bandwidth_dropped_packets_total";
    let mut family = page.family(name, Type::Counter, help);
    for queue in queues {
        if let Some(packets) = drops.get(&queue.ifindex) {
            family.sample(&queue.labels(), u64::from(*packets));
        }
    }
    Ok(())
}

impl Queue {
    fn labels(&self) -> [(&'static str, &str); 3] {
        [
            ("namespace", self.pod.0.as_str()),
            ("pod", self.pod.1.as_str()),
            ("direction", self.direction),
        ]
    }
}
