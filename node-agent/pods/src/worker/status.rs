//! Reports a pod's status, and those events that must not be repeated.

use std::collections::BTreeSet;
use std::io::Read;

use fairlead_runtime::cni::attachments;
use fairlead_shim::protocol::{ContainerState, Phase};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use tokio::sync::watch;

use super::Context;
use super::network::Network;
use super::resize::Resizing;
use crate::logs;
use crate::pod::{Failure, StatusContext, View, fit, status};
use crate::report::Report;
use crate::written::{TERMINATION_MESSAGE_BYTES_MAX, open_message};

/// What a worker has reported about its pod.
pub(super) struct StatusReporter {
    pub(super) start_time: Timestamp,
    /// Whether the pod has run to its end, and so holds no resources.
    pub(super) has_finished: bool,
    /// Whether the pod has ended, and the report of that waits for the driver of a claim.
    pub(super) awaits_driver: bool,
    reported: watch::Sender<Option<PodStatus>>,
    /// Whether the pod had failed at the last step.
    had_failed: bool,
    /// Why the last removal failed.
    removal_failure: Option<String>,
    /// The runs whose back-off has been reported.
    backed_off: BTreeSet<String>,
}

impl StatusReporter {
    pub(super) fn new(pod: &Pod, reported: watch::Sender<Option<PodStatus>>) -> Self {
        let known = pod
            .status
            .as_ref()
            .and_then(|status| status.start_time.as_ref());
        Self {
            start_time: known.map_or_else(Timestamp::now, |time| time.0),
            has_finished: has_ended(pod),
            awaits_driver: false,
            reported,
            had_failed: false,
            removal_failure: None,
            backed_off: BTreeSet::new(),
        }
    }

    /// Whether the API or the last report says that the pod has run to its end.
    pub(super) fn is_over(&self, pod: &Pod) -> bool {
        has_ended(pod) || self.reported.borrow().as_ref().is_some_and(is_terminal)
    }

    /// The status that follows the last reported one.
    pub(super) fn compute(
        &self,
        cx: &Context,
        view: &View<'_>,
        network: &Network,
        resizing: &Resizing,
    ) -> PodStatus {
        let empty = PodStatus::default();
        let reported = self.reported.borrow();
        let previous = reported.as_ref().or(view.pod.status.as_ref());
        let context = StatusContext {
            node_ips: &cx.shared.config.node_ips,
            pod_ips: &network.pod_ips,
            previous: previous.unwrap_or(&empty),
            resize_refusal: resizing.refusal(),
            resize_error: resizing.error(),
            termination_message: &|state: &ContainerState| termination_message(cx, view.pod, state),
        };
        status(view, &context)
    }

    /// Reports a status. The end of a pod waits for the release of its claims, because the control plane then gives
    /// their devices to other pods.
    ///
    /// # Errors
    /// A driver has not released a claim.
    pub(super) async fn report_after_release(
        &mut self,
        cx: &Context,
        pod: &Pod,
        mut status: PodStatus,
    ) -> Result<(), String> {
        let mut released = Ok(());
        if is_terminal(&status) && !self.is_over(pod) {
            released = cx.shared.claims.release(&cx.uid).await;
        }
        self.awaits_driver = released.is_err();
        if self.awaits_driver {
            let earlier = self
                .reported
                .borrow()
                .clone()
                .or_else(|| pod.status.clone());
            let phase = earlier.and_then(|it| it.phase);
            status.phase = Some(phase.unwrap_or_else(|| "Pending".to_owned()));
            // The pod has left the network, and another one may get its addresses.
            (status.pod_ip, status.pod_ips) = (None, None);
        }
        self.report(cx, pod, status).await;
        released
    }

    /// Reports a status if it is new. A pod that has finished first gives back its resources.
    async fn report(&mut self, cx: &Context, pod: &Pod, mut status: PodStatus) {
        if is_terminal(&status) {
            self.has_finished = true;
            cx.shared.ledger.release(&cx.uid);
        }
        let fits = fit(&mut status);
        // A pod without a spec is a leftover of an earlier agent.
        if pod.spec.is_none() || self.reported.borrow().as_ref() == Some(&status) {
            return;
        }
        self.reported.send_replace(Some(status.clone()));
        if !fits {
            let message = "The pod's status exceeds 500 KiB, and is not reported: shorten its images' names or its lists of resources";
            cx.events.warning("StatusTooLarge", message).await;
            return;
        }
        let report = Report::Status {
            namespace: cx.namespace.clone(),
            name: cx.name.clone(),
            uid: cx.uid.clone(),
            status: Box::new(status),
            network_status: attachments::status(&cx.shared.config, &cx.uid),
        };
        // The receiver is gone only when the agent ends.
        let _ = cx.shared.reports.send(report).await;
    }

    /// Sends one event for the pod's failure, unless an earlier agent has.
    pub(super) async fn report_failure(
        &mut self,
        cx: &Context,
        pod: &Pod,
        failure: Option<Failure>,
    ) {
        let known = pod
            .status
            .as_ref()
            .and_then(|status| status.reason.as_deref());
        if let Some(failure) = &failure
            && !self.had_failed
            && known != Some(failure.reason)
        {
            if failure.reason == Failure::DEADLINE_EXCEEDED {
                cx.events.normal(failure.reason, &*failure.message).await;
            } else {
                cx.events.warning(failure.reason, &*failure.message).await;
            }
        }
        self.had_failed = failure.is_some();
    }

    /// Sends one event for each run that waits for its restart. `waiting` has containers' names and runs' ids.
    pub(super) async fn report_back_offs(&mut self, cx: &Context, waiting: &[(String, String)]) {
        for (container, id) in waiting {
            if self.backed_off.insert(id.clone()) {
                let message = format!(
                    "Back-off restarting failed container {container} in pod {}_{}({})",
                    cx.name, cx.namespace, cx.uid
                );
                cx.events.of(container).warning("BackOff", message).await;
            }
        }
        self.backed_off
            .retain(|id| waiting.iter().any(|(_, waiting)| waiting == id));
    }

    /// Sends one event for each new reason why a part of the pod cannot be removed.
    pub(super) async fn report_removal_failure(&mut self, cx: &Context, message: String) {
        if self.removal_failure.as_ref() != Some(&message) {
            tracing::warn!(pod = cx.name, uid = cx.uid, message, "cannot remove");
            cx.events
                .warning("FailedKillPod", format!("error killing pod: {message}"))
                .await;
            self.removal_failure = Some(message);
        }
    }
}

/// Whether the API says that the pod has run to its end.
pub(crate) fn has_ended(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(is_terminal)
}

/// Whether the phase is one that a pod never leaves.
pub(crate) fn is_terminal(status: &PodStatus) -> bool {
    matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"))
}

/// What an ended container wrote to its termination log, or else the end of its log if the pod asks for that.
fn termination_message(cx: &Context, pod: &Pod, state: &ContainerState) -> Option<String> {
    let Phase::Exited(exit) = &state.phase else {
        return None;
    };
    let mut message = String::new();
    if let Some(file) = open_message(&state.record.termination_message, &cx.data_dir()) {
        let mut bytes = Vec::new();
        let _ = file
            .take(TERMINATION_MESSAGE_BYTES_MAX)
            .read_to_end(&mut bytes);
        message = String::from_utf8_lossy(&bytes).into_owned();
    }
    let falls_back =
        fairlead_podspec::container(pod, &state.record.name).is_some_and(|container| {
            container.termination_message_policy.as_deref() == Some("FallbackToLogsOnError")
        });
    if message.is_empty() && falls_back && exit.code != 0 {
        return logs::termination_tail(&state.record.log_path).filter(|words| !words.is_empty());
    }
    Some(message).filter(|message| !message.is_empty())
}
