//! Names that are no Service's, and that a workload's settings make it look up in vain.

use fairlead_api::{cluster_dns::DOMAIN, doctor::Check};
use fairlead_objects::{Object, ObjectName, pod_state};
use fairlead_views::vitals::UnknownName;
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

use super::{CANDIDATES_MAX, Survey, is_typo, name, names::full_name, set};
use crate::{
    checks::address::has_host,
    remedy::word,
    symptom::{Symptom, subject_of},
};

/// Search domains and telemetry make many such names, and none of them is in a setting.
pub(super) fn unknown<'a>(
    survey: &Survey<'a>,
    asked: &UnknownName,
    pod: &'a Pod,
) -> Option<Symptom> {
    let (client, whole) = (survey.workload_of(pod), asked.other.as_str());
    let mut services = survey
        .objects
        .services
        .in_namespace(client.namespace)
        .take(CANDIDATES_MAX);
    let alias = services.find(|it| {
        let target = it.spec.as_ref().and_then(|it| it.external_name.as_deref());
        target.is_some_and(|it| it.trim_end_matches('.') == whole)
    });
    let (why, advice) = match asked.is_unanswered {
        true => (
            format!(
                "the upstream DNS servers of node {} give no answer for it",
                pod_state::node(pod)?
            ),
            "Fix those servers, or correct the name",
        ),
        false => (
            "the upstream DNS servers say that it does not exist".to_owned(),
            "Correct the name",
        ),
    };
    let meant = meant(survey, client.namespace, whole);
    if let Some(alias) = alias {
        // Another check has the short forms and the addresses.
        if meant.as_ref().is_some_and(|it| is_short_form(whole, it))
            || whole.parse::<std::net::IpAddr>().is_ok()
        {
            return None;
        }
        let (subject, host) = (
            subject_of(&**alias),
            meant.as_ref().map_or("HOST".to_owned(), full_name),
        );
        let command = set(&subject, [("/spec/externalName".to_owned(), json!(host))]);
        let message = format!("Its externalName {whole} does not resolve: {why}.");
        let symptom = Symptom::new(
            Check::NameUnresolved,
            subject,
            &message,
            &format!("{advice}: {command}."),
        );
        return Some(symptom.affects(client.subject()).certain());
    }
    let short = whole
        .strip_suffix(DOMAIN)
        .and_then(|it| it.strip_suffix('.'));
    if is_left_over(survey, client.namespace, whole) {
        return None;
    }
    let mut forms = [whole]
        .into_iter()
        .chain(short.filter(|it| it.ends_with(".svc")));
    let (written, location) = forms
        .find_map(|form| Some((form, survey.setting(&client, |text| has_host(text, form))?)))?;
    let lead = format!(
        "Its pods keep looking up {}, which {} names",
        location.quote(written, "a host"),
        location.title()
    );
    let (message, remedy) = match meant {
        Some(meant) => {
            let right = full_name(&meant);
            let remedy = location.replace(&client, "Use that name", written, word(&right));
            (
                format!("{lead}, and which does not exist. Service {meant} is called {right}."),
                remedy,
            )
        }
        None if short.is_some() => (
            format!(
                "{lead}, and which does not exist. A Service is called NAME.NAMESPACE.svc.{DOMAIN}."
            ),
            location.replace(&client, "Correct the name", written, "HOST"),
        ),
        None => (
            format!("{lead}, but {why}."),
            location.replace(&client, advice, written, "HOST"),
        ),
    };
    let symptom = Symptom::new(Check::NameUnresolved, client.subject(), &message, &remedy);
    Some(symptom.affects(subject_of(pod)).certain())
}

/// Whether it is a short name of a Service or of a pod below one. Another check sees those with their search domains.
fn is_left_over(survey: &Survey<'_>, own: &str, written: &str) -> bool {
    let is_namespace = |name: &str| {
        name == own
            || survey
                .objects
                .namespaces
                .get(&ObjectName::cluster(name))
                .is_some()
    };
    match Vec::from_iter(written.strip_suffix(".svc").unwrap_or(written).split('.'))[..] {
        [_, second] => {
            is_namespace(second) || survey.service(&ObjectName::new(own, second)).is_some()
        }
        [_, _, third] => is_namespace(third),
        _ => false,
    }
}

fn is_short_form(written: &str, service: &ObjectName) -> bool {
    written.strip_suffix(".svc").unwrap_or(written)
        == format!("{}.{}", service.name, service.namespace)
}

/// The Service that a name with a wrong namespace or a wrong domain stands for.
fn meant(survey: &Survey<'_>, own: &str, written: &str) -> Option<ObjectName> {
    let labels = Vec::from_iter(written.split('.'));
    let [service, namespace, rest @ ..] = &labels[..] else {
        return None;
    };
    let is_inside = labels.contains(&"svc") || written.ends_with(DOMAIN);
    let all = survey
        .objects
        .namespaces
        .iter()
        .take(CANDIDATES_MAX)
        .map(|it| name(&**it));
    let ranked = all.chain([own]).filter_map(|other| {
        let named = ObjectName::new(other, *service);
        survey
            .service(&named)
            .filter(|it| survey.may_name(own, it.namespace_name()))?;
        let is_near = other == *namespace || is_typo(namespace, other);
        let fits = is_inside || (is_near && (rest.is_empty() || rest.ends_with(&["local"])));
        fits.then_some((other != *namespace, !is_near, other != own, named))
    });
    Some(ranked.min()?.3)
}
