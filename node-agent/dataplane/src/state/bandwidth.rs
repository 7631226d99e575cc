//! Limits pods' bandwidth: keeps their queues and their flags in the maps in step.

use std::collections::HashMap;
use std::os::fd::AsFd;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use fairlead_dataplane_common::bandwidth::{
    POD_LIMITS_EGRESS, POD_LIMITS_INGRESS, egress_queue, ingress_queue,
};
use fairlead_plan::entries::PodEntries;
use fairlead_types::{Bandwidth, error_chain};
use tokio::sync::broadcast;

use super::State;
use super::shared::lock;
use crate::Error;
use crate::kernel::netlink::Link;
use crate::pod_network::PodNetwork;

/// A failed attempt changes links, which starts the next check of the host. This pause ends that loop.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

/// A pod runs without its limits.
#[derive(Clone, Debug)]
pub struct NotLimited {
    /// The pod's namespace and name.
    pub pod: (String, String),
    /// The failure.
    pub why: String,
}

/// The limits that pods ask for, and those that this agent has set.
pub(crate) struct Limits {
    /// By uid. A pod that is not listed keeps the limits that it has, perhaps from an earlier agent.
    pub(crate) wanted: HashMap<String, Bandwidth>,
    /// By the pod's veth.
    attempts: HashMap<u32, Attempt>,
    pub(crate) failures: broadcast::Sender<NotLimited>,
}

struct Attempt {
    bandwidth: Bandwidth,
    /// Set if it failed.
    retry_at: Option<Instant>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            wanted: HashMap::new(),
            attempts: HashMap::new(),
            failures: broadcast::Sender::new(256),
        }
    }
}

impl Limits {
    /// Forgets a pod's veth, so that its limits are set anew if it is still connected.
    pub(super) fn forget(&mut self, veth: u32) {
        self.attempts.remove(&veth);
    }

    /// The limits that this agent has set for the pod behind `veth`.
    pub(crate) fn in_force(&self, veth: u32) -> Option<Bandwidth> {
        let attempt = self.attempts.get(&veth)?;
        attempt.retry_at.is_none().then_some(attempt.bandwidth)
    }

    /// Whether any pod has or wants a limit.
    pub(crate) fn are_used(&self) -> bool {
        let mut attempts = self.attempts.values();
        attempts.any(|attempt| attempt.bandwidth != Bandwidth::UNLIMITED)
    }

    /// Forgets the queues that another process has removed or taken down.
    pub(crate) fn notice(&mut self, links: &[Link]) {
        let is_up = |index| links.iter().any(|link| link.index == index && link.is_up);
        self.attempts.retain(|veth, attempt| {
            attempt.retry_at.is_some() || is_up(ingress_queue(*veth)) && is_up(egress_queue(*veth))
        });
    }
}

impl State {
    /// The connected pods whose limits must change: uid, veth and new limits.
    pub(crate) fn due_limits(&self) -> Vec<(String, u32, Bandwidth)> {
        let pods = self.observed.policies.pods.iter();
        let due = pods.filter_map(|(veth, pod)| {
            let wanted = *self.limits.wanted.get(&pod.uid)?;
            let is_done = match self.limits.attempts.get(veth) {
                Some(Attempt {
                    bandwidth,
                    retry_at,
                }) => *bandwidth == wanted && retry_at.is_none_or(|at| Instant::now() < at),
                None => wanted == Bandwidth::UNLIMITED && pod.entries.limits == 0,
            };
            (!is_done).then(|| (pod.uid.clone(), *veth, wanted))
        });
        due.collect()
    }

    /// Makes the programs use the queues of the limited directions, and only those.
    fn use_queues(&mut self, veth: u32, bandwidth: Bandwidth) -> Result<(), Error> {
        let limits = bandwidth.ingress.map_or(0, |_| POD_LIMITS_INGRESS)
            | bandwidth.egress.map_or(0, |_| POD_LIMITS_EGRESS);
        let pod = self.observed.policies.pods.get_mut(&veth);
        if let Some(pod) = pod.filter(|pod| pod.entries.limits != limits) {
            let entries = PodEntries {
                limits,
                ..pod.entries
            };
            let tables = &mut self.loaded.tables;
            tables.change(|tables| tables.set_pod(&entries))?;
            pod.entries = entries;
        }
        Ok(())
    }

    /// Records an attempt, and reports a failure unless the same limits have failed before.
    fn note_limits(&mut self, uid: &str, veth: u32, bandwidth: Bandwidth, failure: Option<String>) {
        let attempt = Attempt {
            bandwidth,
            retry_at: failure.as_ref().map(|_| Instant::now() + RETRY_PAUSE),
        };
        let before = self.limits.attempts.insert(veth, attempt);
        let Some(why) = failure else {
            return tracing::info!(pod = uid, ?bandwidth, "pod's bandwidth set");
        };
        if before.is_none_or(|before| before.bandwidth != bandwidth || before.retry_at.is_none()) {
            tracing::warn!(pod = uid, why, "pod's bandwidth cannot be limited");
            if let Some(pod) = self.pod_names.get(uid).cloned() {
                // Tests and benchmarks have no receiver.
                self.limits.failures.send(NotLimited { pod, why }).ok();
            }
        }
    }
}

/// Gives each connected pod the limits that it asks for. If that fails, the pod runs without any. The caller must not
/// connect or disconnect pods meanwhile.
pub(crate) async fn follow_limits(pods: &PodNetwork, state: &Mutex<State>) {
    let due = lock(state).due_limits();
    for (uid, veth, bandwidth) in due {
        let failure = limit(pods, state, (&uid, veth), bandwidth).await.err();
        if failure.is_some()
            && let Err(error) = limit(pods, state, (&uid, veth), Bandwidth::UNLIMITED).await
        {
            let error = error_chain(&error);
            tracing::warn!(pod = uid, error, "pod's queues cannot be removed");
        }
        let failure = failure.map(|error| error_chain(&error));
        lock(state).note_limits(&uid, veth, bandwidth, failure);
    }
}

/// The queues exist whenever the programs use them, or packets would be lost.
async fn limit(
    pods: &PodNetwork,
    state: &Mutex<State>,
    (uid, veth): (&str, u32),
    bandwidth: Bandwidth,
) -> Result<(), Error> {
    if bandwidth == Bandwidth::UNLIMITED {
        lock(state).use_queues(veth, bandwidth)?;
        return Ok(pods.remove_queues(uid).await?);
    }
    let program = lock(state).loaded.queue_program()?;
    pods.set_queues((uid, veth), bandwidth, program.as_fd())
        .await?;
    lock(state).use_queues(veth, bandwidth)
}
