//! Names that a workload's settings take for a Service's, although no similar Service exists.

use fairlead_api::doctor::Check;
use fairlead_objects::{Object, ObjectName, pod_state};
use fairlead_views::vitals::UnknownName;
use k8s_openapi::api::core::v1::Pod;

use super::{Survey, name, settings::Location};
use crate::{
    checks::{address::has_host, workload::containers},
    remedy::{kubectl, word},
    symptom::{Symptom, subject_of},
};

/// Charts name such servers by default, and their programs work without them.
const OPTIONAL: [&str; 9] = [
    "jaeger",
    "otel",
    "telemetry",
    "zipkin",
    "statsd",
    "datadog",
    "tempo",
    "collector",
    "fluent",
];

pub(super) fn unknown<'a>(
    survey: &Survey<'a>,
    asked: &UnknownName,
    pod: &'a Pod,
) -> Option<Symptom> {
    let (client, named) = (
        survey.workload_of(pod),
        ObjectName::new(&asked.service_namespace, &asked.service),
    );
    let (own, is_local) = (named.name.as_str(), named.namespace == client.namespace);
    if !survey.may_name(client.namespace, &named.namespace)
        || survey.service(&named).is_some() == asked.host.is_empty()
    {
        return None;
    }
    let short = match asked.host.as_str() {
        "" => own.to_owned(),
        host => format!("{host}.{own}"),
    };
    // Without `svc`, it may be an outside name that a search domain has made into this one.
    let long = format!(
        "{short}.{}{}",
        named.namespace,
        if is_local { "" } else { ".svc" }
    );
    let location = survey.setting(&client, |it| {
        has_host(it, &long) || (is_local && has_host(it, &short))
    })?;
    let other = survey
        .pod(&named.namespace, own)
        .filter(|_| asked.host.is_empty());
    let is_beside = is_local
        && pod
            .spec
            .iter()
            .flat_map(containers)
            .any(|it| it.name == own);
    let has_others = pod
        .spec
        .as_ref()
        .is_some_and(|it| containers(it).count() > 1);
    let mut is_optional = false;
    let (why, remedy) = if !asked.host.is_empty() {
        beyond_the_replicas(survey, &asked.host, &named.namespace)?
    } else if is_beside && has_others {
        (
            "that is a container of the same pod, and has no name in the DNS".to_owned(),
            location.replace(
                &client,
                "Containers of one pod share localhost",
                own,
                "localhost",
            ),
        )
    } else if let Some(other) = other.filter(|it| it.uid() != pod.uid()) {
        let (why, right) = match other.spec.as_ref()?.subdomain.as_ref() {
            Some(service) => (
                "a pod's name resolves only below its headless Service",
                format!("{own}.{}", word(service)),
            ),
            None => {
                let services = survey.services_of(&survey.workload_of(other));
                (
                    "that is a pod, and only a Service gives it a name",
                    services
                        .first()
                        .map_or("SERVICE", |it| name(*it))
                        .to_owned(),
                )
            }
        };
        (
            why.to_owned(),
            location.replace(&client, &format!("Call {right}"), own, &right),
        )
    } else if other.is_none()
        && pod_state::is_ready(pod)
        && matches!(location, Location::Variable(..) | Location::Secret(_))
    {
        // A pod that is not ready has a finding that names the Service.
        is_optional = OPTIONAL.iter().any(|it| own.contains(it));
        (
            "no such Service exists".to_owned(),
            location.replace(&client, "Install that server, or name another", own, "HOST"),
        )
    } else {
        return None;
    };
    let message = format!(
        "Its pods keep looking up {}, which {} names, but {why}.",
        location.quote(&short, "a host"),
        location.title()
    );
    let symptom = Symptom::new(Check::NameUnresolved, client.subject(), &message, &remedy);
    Some(symptom.affects(subject_of(pod)).info_if(is_optional))
}

fn beyond_the_replicas(
    survey: &Survey<'_>,
    host: &str,
    namespace: &str,
) -> Option<(String, String)> {
    let (owner, ordinal) = host.rsplit_once('-')?;
    let set = survey
        .objects
        .stateful_sets
        .get(&ObjectName::new(namespace, owner))?;
    let start = set
        .spec
        .ordinals
        .as_ref()
        .and_then(|it| it.start)
        .unwrap_or(0);
    let needed = ordinal
        .parse::<i32>()
        .ok()?
        .checked_sub(start)?
        .checked_add(1)?;
    let replicas = set.spec.replicas.filter(|it| *it < needed)?;
    Some((
        format!("StatefulSet {owner} has only {replicas} replicas, which count from {start}"),
        format!(
            "Name only pods that exist, or run `{} --replicas {needed}`.",
            kubectl("scale", &subject_of(&**set))
        ),
    ))
}
