//! Services that sleep: the annotation that asks for it, and the condition that says how far it has come.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

use super::{Annotations, Reader, field, seconds};
use crate::conditions;
use crate::status::FieldError;

/// On a Service: the time without traffic after which its workloads are scaled to zero, such as `15m`.
pub const SLEEP_AFTER: &str = "net.fairlead.io/sleep-after";
/// On a workload that sleeps: the replicas that it wakes to.
pub const AWAKE_REPLICAS: &str = "net.fairlead.io/awake-replicas";
/// On a pod, with the value `true`: its startup and readiness probes are tried often until they first succeed.
pub const EAGER_PROBES: &str = "net.fairlead.io/eager-probes";
/// The Service's condition. While it is `True`, nodes hold new connections, and its reason is a [`Phase`].
pub const CONDITION: &str = "net.fairlead.io/Asleep";

/// The steps from the decision to sleep until pods get connections again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// The workloads have no replicas.
    Asleep,
    /// The pods still run. They stop if no node finds traffic.
    FallingAsleep,
    /// The pods are starting.
    Waking,
}

impl Phase {
    /// The phase of a Service, unless it is awake.
    pub fn of(service: &Service) -> Option<Self> {
        let reason = &condition(service).filter(|it| it.status == "True")?.reason;
        let mut all = [Self::Asleep, Self::FallingAsleep].into_iter();
        Some(
            all.find(|phase| phase.reason() == reason)
                .unwrap_or(Self::Waking),
        )
    }

    /// Its name in the condition.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Asleep => "Asleep",
            Self::FallingAsleep => "FallingAsleep",
            Self::Waking => "Waking",
        }
    }

    /// The condition's message.
    pub fn message(self) -> &'static str {
        match self {
            Self::Asleep => "the next connection or datagram starts the pods",
            Self::FallingAsleep => "the pods stop unless a node finds traffic",
            Self::Waking => "new connections wait until a pod is ready",
        }
    }
}

/// The seconds after which a Service sleeps, if it validly asks for that.
pub fn after_seconds(service: &Service) -> Option<u32> {
    read(service.metadata.annotations.as_ref()).0
}

/// Whether a Service asks to sleep, or has yet to wake.
pub fn is_sleeper(service: &Service) -> bool {
    Phase::of(service).is_some() || after_seconds(service).is_some()
}

/// The errors of the annotation. Nodes can hold packets only for a Service that `has_cluster_ip`.
pub fn errors(annotations: Option<&Annotations>, has_cluster_ip: bool) -> Vec<FieldError> {
    let (after, mut errors) = read(annotations);
    if after.is_some() && !has_cluster_ip {
        let rule = "needs a ClusterIP, because nothing else would wake the Service";
        errors.push(FieldError::forbidden(field(SLEEP_AFTER), rule));
    }
    errors
}

/// The Service's [`CONDITION`].
pub fn condition(service: &Service) -> Option<&Condition> {
    let mut conditions = service.status.as_ref()?.conditions.iter().flatten();
    conditions.find(|condition| condition.type_ == CONDITION)
}

/// Sets the Service's [`CONDITION`].
pub fn show(service: &mut Service, holds: bool, reason: &str, message: &str, now: Time) {
    let status = if holds { "True" } else { "False" };
    let condition = Condition {
        type_: CONDITION.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        last_transition_time: now,
        observed_generation: None,
    };
    let status = service.status.get_or_insert_default();
    conditions::set(status.conditions.get_or_insert_default(), condition);
}

/// Removes the Service's [`CONDITION`].
pub fn hide(service: &mut Service) {
    if let Some(status) = &mut service.status {
        let mut conditions = status.conditions.take().unwrap_or_default();
        conditions.retain(|condition| condition.type_ != CONDITION);
        status.conditions = Some(conditions).filter(|left| !left.is_empty());
    }
}

fn read(annotations: Option<&Annotations>) -> (Option<u32>, Vec<FieldError>) {
    let mut reader = Reader {
        annotations,
        errors: Vec::new(),
    };
    let after = reader.parsed(SLEEP_AFTER, |text| match seconds(text)? {
        0 => Err("must be at least 1s".to_owned()),
        after => Ok(after),
    });
    (after, reader.errors)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_time_is_refused_by_its_field() {
        for (text, has_cluster_ip, expected) in [
            ("15m", true, None),
            ("1h30m", true, None),
            ("", false, None),
            ("0s", true, Some("must be at least 1s")),
            ("1500ms", true, Some("must be whole seconds")),
            ("8d", true, Some("must be at most 604800s")),
            ("soon", true, Some("must be a duration")),
            ("15m", false, Some("needs a ClusterIP")),
        ] {
            let annotations = [(SLEEP_AFTER.to_owned(), text.to_owned())].into();
            let errors = errors(Some(&annotations), has_cluster_ip);
            assert_eq!(errors.len(), usize::from(expected.is_some()), "{text}");
            for (error, rule) in errors.iter().zip(expected) {
                let error = error.to_string();
                assert!(
                    error.contains(SLEEP_AFTER) && error.contains(rule),
                    "{error}"
                );
            }
        }
    }
}
