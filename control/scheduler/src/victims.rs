//! The reads and writes around a preemption.

use fairlead_api::{kinds, selector::LabelSelector};
use fairlead_objects::{About, Cache, Object, pod_state};
use fairlead_writer::{EventType, Grace, WriteError};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use tracing::warn;

use crate::{
    context::Context,
    precedence::{CONDITION, Precedence},
    preemption::{Budget, Preemption},
};

/// The PodDisruptionBudgets of all namespaces.
pub(crate) fn budgets(cache: &Cache) -> Vec<Budget> {
    let budgets = cache.pod_disruption_budgets.iter().filter_map(|budget| {
        let allowed = budget
            .status
            .as_ref()
            .and_then(|status| status.disruptions_allowed);
        Some(Budget {
            namespace: budget.object_name().namespace,
            selector: LabelSelector::from_object(budget.spec.as_ref()?.selector.as_ref()?).ok()?,
            allowed: allowed.unwrap_or(0).into(),
        })
    });
    budgets.collect()
}

/// Deletes the victims with their own grace periods. After a failure, the preemptor's next attempt plans again.
pub(crate) async fn evict(context: &Context, preemptor: &Pod, plan: &Preemption) {
    let scheduler = context.config.profiles.name_for(preemptor);
    let message = format!("Preempted by pod {} on node {}", preemptor.uid(), plan.node);
    for victim in plan.victims.iter().rev() {
        match evict_one(context, scheduler, victim, &message).await {
            Ok(()) | Err(WriteError::Missing(_)) => {}
            Err(cause) => {
                warn!(pod = %victim.name, error = &cause as &dyn std::error::Error, "not preempted");
                return;
            }
        }
    }
}

async fn evict_one(
    context: &Context,
    scheduler: &str,
    victim: &Precedence,
    message: &str,
) -> Result<(), WriteError> {
    let (writer, uid) = (&context.writer, Some(victim.uid.as_str()));
    let why = format!("{scheduler}: preempting to accommodate a higher priority pod");
    let mut about = None;
    let mark = |pod: &mut Pod| {
        about = Some(About::object(&*pod));
        pod_state::mark_disrupted(pod, CONDITION.1, &why, Timestamp::now());
    };
    writer.update_uncounted(&victim.name, uid, mark).await?;
    let deleted = writer
        .delete(&kinds::POD, &victim.name, uid, Grace::Pod)
        .await?;
    if let (Some(about), Some(_)) = (about, deleted) {
        let recorder = context.recorder.speaking_as(scheduler, None);
        recorder
            .record(&about, EventType::Normal, "Preempted", message.to_owned())
            .await;
    }
    Ok(())
}
