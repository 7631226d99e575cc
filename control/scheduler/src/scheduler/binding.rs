//! Writes the scheduler's decisions: a pod's node, or why it has none.

use fairlead_objects::{About, Object, pod_state};
use fairlead_writer::{EventType, Recorder, WriteError};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodCondition};
use tracing::{debug, warn};

use super::Scheduler;
use crate::{
    assignments::Assignment,
    pending::{nominated_node, wants_node},
    pod_queue::{Causes, Turn},
    volume_binding,
    volumes::Choice,
};

impl Scheduler {
    pub(super) async fn bind(&self, pod: &Pod, node: &str, turn: Turn) {
        let name = &turn.name;
        let assign = |stored: &mut Pod| {
            if wants_node(stored) {
                stored.spec.get_or_insert_default().node_name = Some(node.to_owned());
                set_scheduled(stored, None, None);
            }
        };
        match self
            .context
            .writer
            .update_uncounted(name, Some(pod.uid()), assign)
            .await
        {
            Ok(Some(_)) => {
                let _dropped = self.assignments.try_send(Assignment {
                    pod: About::object(pod),
                    node: node.to_owned(),
                    recorder: self.recorder(pod),
                    at: Timestamp::now(),
                });
            }
            // The pod was bound by somebody else, or deleted. Its change corrects the state.
            Ok(None) => {}
            Err(cause) => {
                self.state.remove_pod(pod.uid());
                self.queue.wake(Causes::OTHER_PODS);
                if !matches!(cause, WriteError::Missing(_)) {
                    warn!(pod = %name, error = &cause as &dyn std::error::Error, "binding not written");
                    self.queue.add(turn.name, turn.priority);
                }
            }
        }
    }

    /// Binds the pod once the claims that were `begun` are bound.
    pub(super) async fn bind_with_volumes(
        &self,
        pod: &Pod,
        node: &str,
        begun: Result<Vec<Choice>, String>,
        turn: Turn,
    ) {
        let bound = match begun {
            Ok(choices) => {
                volume_binding::finish(&self.context, pod, &choices, node, self.storage.subscribe())
                    .await
            }
            Err(why) => Err(why),
        };
        let Err(why) = bound else {
            return self.bind(pod, node, turn).await;
        };
        let message = format!("running PreBind plugin \"VolumeBinding\": binding volumes: {why}");
        self.give_up(pod, turn, message).await;
    }

    /// Frees the capacity of a pod that has a node but cannot be bound. The pod tries again.
    pub(super) async fn give_up(&self, pod: &Pod, turn: Turn, message: String) {
        let now = self.context.cache().pods.get(&turn.name).cloned();
        let now = now.filter(|now| now.uid() == pod.uid());
        // Somebody else may have bound it.
        if now
            .as_ref()
            .is_none_or(|now| pod_state::node(now).is_none())
        {
            self.state.remove_pod(pod.uid());
            self.queue.wake(Causes::OTHER_PODS);
        }
        if now.is_some_and(|now| wants_node(&now)) {
            self.queue.park(turn, Causes::ALL);
            self.refuse(pod, message, None).await;
        }
    }

    /// `nominated` is the node on which the pod has made room.
    pub(super) async fn refuse(&self, pod: &Pod, message: String, nominated: Option<&str>) {
        let is_known = has_refusal(pod, &message) && nominated_node(pod) == nominated;
        if !self.queue.takes_report(&pod.object_name(), is_known) {
            return;
        }
        let explain = |stored: &mut Pod| {
            if wants_node(stored) {
                set_scheduled(stored, Some(&message), nominated);
            }
        };
        match self
            .context
            .writer
            .update(&pod.object_name(), Some(pod.uid()), explain)
            .await
        {
            Ok(_) => {
                let about = About::object(pod);
                self.recorder(pod)
                    .record(&about, EventType::Warning, "FailedScheduling", message)
                    .await;
            }
            Err(cause) => debug!(%cause, "condition of an unschedulable pod not written"),
        }
    }

    fn recorder(&self, pod: &Pod) -> Recorder {
        let source = self.profiles().name_for(pod);
        self.context.recorder.speaking_as(source, None)
    }
}

fn has_refusal(pod: &Pod, message: &str) -> bool {
    pod_state::condition(pod, "PodScheduled").is_some_and(|condition| {
        condition.message.as_deref() == Some(message)
            && condition.observed_generation == pod.metadata.generation
    })
}

fn set_scheduled(pod: &mut Pod, refusal: Option<&str>, nominated: Option<&str>) {
    let condition = PodCondition {
        type_: "PodScheduled".to_owned(),
        status: refusal.map_or("True", |_| "False").to_owned(),
        reason: refusal.map(|_| "Unschedulable".to_owned()),
        message: refusal.map(str::to_owned),
        observed_generation: refusal.and(pod.metadata.generation),
        ..PodCondition::default()
    };
    pod_state::set_condition(pod, condition, Timestamp::now());
    pod.status.get_or_insert_default().nominated_node_name = nominated.map(str::to_owned);
}
