//! Rollouts that make no progress, and the cause of their wait.

use std::sync::Arc;

use fairlead_api::doctor::Check;
use fairlead_objects::Object;
use fairlead_views::doctor::Subject;
use jiff::Timestamp;
use k8s_openapi::api::{apps::v1::Deployment, core::v1::Pod};

use super::pods;
use crate::{
    facts::Facts,
    symptom::{Symptom, describe, grace, subject_of},
};

pub(super) fn check(facts: &Facts, found: &mut Vec<Symptom>) {
    let objects = &facts.objects;
    found.extend(
        objects
            .deployments
            .iter()
            .filter_map(|one| deployment(one, facts)),
    );
    found.extend(objects.stateful_sets.iter().filter_map(|one| {
        let (spec, status) = (&one.spec, one.status.as_ref()?);
        let counts = (status.updated_replicas.unwrap_or(0), status.replicas);
        without_deadline(&**one, counts, spec.replicas.unwrap_or(1), facts)
    }));
    found.extend(objects.daemon_sets.iter().filter_map(|one| {
        let status = one.status.as_ref()?;
        let counts = (
            status.updated_number_scheduled.unwrap_or(0),
            status.current_number_scheduled,
        );
        without_deadline(&**one, counts, status.desired_number_scheduled, facts)
    }));
}

/// A Deployment's controller decides when it is stuck, by `progressDeadlineSeconds`.
fn deployment(deployment: &Deployment, facts: &Facts) -> Option<Symptom> {
    let (spec, status) = (&deployment.spec, deployment.status.as_ref()?);
    let conditions = || status.conditions.iter().flatten();
    let timed_out =
        conditions().find(|one| one.reason.as_deref() == Some("ProgressDeadlineExceeded"));
    let refusal = conditions().find(|one| {
        one.type_.as_deref() == Some("ReplicaFailure") && one.status.as_deref() == Some("True")
    });
    let noticed = timed_out.or(refusal)?.last_transition_time.as_ref();
    if spec.paused == Some(true) || deployment.is_terminating() {
        return None;
    }
    let (objects, namespace) = (&facts.objects, deployment.namespace_name());
    let sets = objects
        .replica_sets
        .controlled_by(namespace, deployment.uid());
    let own = sets.flat_map(|set| objects.pods.controlled_by(namespace, set.uid()));
    let subject = subject_of(deployment);
    let (cause, remedy) = match (refusal, slowest(own)) {
        (None, Some((_, pod))) => (pods::account(pod, 1, facts), pods::remedy(pod)),
        (Some(refusal), _) => {
            let why = refusal.message.as_deref().unwrap_or_default();
            let remedy = "Fix the quota, the policy or the webhook that refuses them.";
            (format!("Its pods are refused: {why}"), remedy.to_owned())
        }
        (None, None) => missing(&subject),
    };
    let counts = (
        status.updated_replicas.unwrap_or(0),
        spec.replicas.unwrap_or(1),
    );
    let symptom = stuck(subject, counts, &cause, &remedy).began(noticed.map(|time| time.0));
    Some(if timed_out.is_some() {
        symptom.at_once()
    } else {
        symptom
    })
}

/// A StatefulSet or a DaemonSet is stuck on one slow pod, or on pods that it cannot create.
fn without_deadline<K: Object>(
    workload: &K,
    (updated, created): (i32, i32),
    desired: i32,
    facts: &Facts,
) -> Option<Symptom> {
    if updated >= desired || workload.is_terminating() {
        return None;
    }
    let subject = subject_of(workload);
    let (namespace, uid) = (workload.namespace_name(), workload.uid());
    let ((cause, remedy), began) = match slowest(facts.objects.pods.controlled_by(namespace, uid)) {
        // Until then the rollout is in progress, and the pod's own symptom mentions it.
        Some((since, _)) if facts.now.duration_since(since) < grace(Check::RolloutStuck) => {
            return None;
        }
        Some((since, pod)) => (
            (pods::account(pod, 1, facts), pods::remedy(pod)),
            Some(since),
        ),
        None if created < desired => (missing(&subject), None),
        // A partition or `OnDelete` holds it on purpose.
        None => return None,
    };
    Some(stuck(subject, (updated, desired), &cause, &remedy).began(began))
}

fn slowest<'a>(own: impl Iterator<Item = &'a Arc<Pod>>) -> Option<(Timestamp, &'a Pod)> {
    let waiting = own.filter_map(|pod| Some((pods::waiting_since(pod)?, &**pod)));
    waiting.min_by_key(|(since, _)| *since)
}

fn missing(subject: &Subject) -> (String, String) {
    let remedy = format!("Read the events in {}.", describe(subject));
    ("It does not create the others.".to_owned(), remedy)
}

fn stuck(subject: Subject, (updated, desired): (i32, i32), cause: &str, remedy: &str) -> Symptom {
    let message = format!("It has updated {updated} of {desired} pods. {cause}");
    Symptom::new(Check::RolloutStuck, subject, &message, remedy)
}
