//! Events about a pod, in a kubelet's words.

use std::sync::Arc;

use tokio::sync::mpsc;

use crate::probes::{Warn, Warning};
use crate::report::{Event, MESSAGE_BYTES_MAX, Report, shorten};

/// Sends the Events of one pod.
#[derive(Clone)]
pub(super) struct Events {
    reports: mpsc::Sender<Report>,
    namespace: String,
    name: String,
    uid: String,
    container: String,
}

impl Events {
    pub(super) fn new(
        reports: mpsc::Sender<Report>,
        namespace: &str,
        name: &str,
        uid: &str,
    ) -> Self {
        Self {
            reports,
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            uid: uid.to_owned(),
            container: String::new(),
        }
    }

    /// Sends the Events of one of the pod's containers.
    pub(super) fn of(&self, container: &str) -> Self {
        Self {
            container: container.to_owned(),
            ..self.clone()
        }
    }

    pub(super) async fn normal(&self, reason: &'static str, message: impl Into<String>) {
        self.send("Normal", reason, message.into()).await;
    }

    pub(super) async fn warning(&self, reason: &'static str, message: impl Into<String>) {
        self.send("Warning", reason, message.into()).await;
    }

    /// Reports the outcome of a hook, and returns whether it has succeeded. `kind` is `PostStart` or `PreStop`.
    pub(super) async fn hook_ended(
        &self,
        (kind, failure_reason): (&str, &'static str),
        outcome: Result<Option<Warning>, String>,
    ) -> bool {
        match &outcome {
            Ok(None) => {}
            Ok(Some(Warning(text))) => self.warning("LifecycleHTTPFallback", text).await,
            Err(why) => {
                self.warning(failure_reason, format!("{kind}Hook failed: {why}"))
                    .await
            }
        }
        outcome.is_ok()
    }

    /// For probes. If the agent's queue is full, the event is dropped: the next probe repeats it.
    pub(super) fn warn_without_waiting(&self) -> Warn {
        let events = self.clone();
        Arc::new(move |container, reason, message| {
            let event = events.of(container).event("Warning", reason, message);
            let _ = events.reports.try_send(Report::Event(event));
        })
    }

    async fn send(&self, event_type: &'static str, reason: &'static str, message: String) {
        let event = self.event(event_type, reason, message);
        // The receiver is gone only when the agent ends.
        let _ = self.reports.send(Report::Event(event)).await;
    }

    fn event(&self, event_type: &'static str, reason: &'static str, mut message: String) -> Event {
        shorten(&mut message, MESSAGE_BYTES_MAX);
        Event {
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            uid: self.uid.clone(),
            container: self.container.clone(),
            event_type,
            reason,
            message,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_message_is_cut_between_characters() {
        let events = Events::new(mpsc::channel(1).0, "shop", "web", "uid");
        let event = events.event("Warning", "Failed", "€".repeat(10_000));
        assert_eq!(event.message, "€".repeat(1365));
    }
}
