//! Routes that answer with errors, by the proxies' counters.

use std::collections::{BTreeMap, HashMap};

use fairlead_api::{doctor::Check, ingress::route};
use fairlead_ingress::Source;
use fairlead_objects::{Object, ObjectName};
use fairlead_views::{
    doctor::{Severity, Subject},
    vitals::RouteErrors,
};
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Service;

use super::{Survey, mishaps, sentence, statuses};
use crate::{
    remedy::word,
    symptom::{Symptom, subject_of},
};

/// In half a minute.
const ERRORS_MIN: u64 = 3;
/// From this share of errors on, a route counts as down.
const DOWN_PERCENT: u64 = 90;
const DOWN_GRACE: SignedDuration = SignedDuration::from_mins(1);

pub(super) fn check(survey: &Survey<'_>, found: &mut Vec<Symptom>) {
    let failing = sums(survey);
    if failing.is_empty() {
        return;
    }
    let explains = |symptom: &Symptom| match symptom.check {
        Check::RouteBroken | Check::ServiceUnanswered => symptom.severity > Severity::Info,
        Check::ServiceWithoutPods | Check::PolicyDenying | Check::NameUnresolved => true,
        _ => false,
    };
    let mut causes = HashMap::new();
    for (index, symptom) in found.iter().enumerate().filter(|(_, it)| explains(it)) {
        for subject in std::iter::once(&symptom.subject).chain(&symptom.affects) {
            causes.entry(subject.clone()).or_insert(index);
        }
    }
    for (route, sum) in failing {
        let names = sum
            .backends
            .iter()
            .filter_map(|it| it.rsplit_once(':')?.0.split_once('/'));
        let names = names.filter(|(namespace, _)| *namespace == route.namespace);
        let services = Vec::from_iter(
            names.filter_map(|(namespace, name)| survey.service(&ObjectName::new(namespace, name))),
        );
        let pods = Vec::from_iter(services.iter().flat_map(|service| survey.pods(service)));
        let chain = services.iter().map(|service| subject_of(*service));
        let mut chain = chain.chain(pods.iter().map(|pod| survey.workload_of(pod).subject()));
        let own = causes
            .get(&route)
            .filter(|index| found[**index].subject == route);
        let status = match sum.status {
            _ if is_misled(&sum) => "no useful response".to_owned(),
            0 => "a status of 500 or above".to_owned(),
            status => format!("the status {status}"),
        };
        let figures = format!(
            "{} of {} requests in half a minute got {status}",
            sum.errors, sum.requests
        );
        // The counters outlast their cause. As a symptom of its own, they would be a new finding after each fix.
        let known = own.or_else(|| chain.find_map(|it| causes.get(&it)));
        if let Some(&index) = known.filter(|_| !is_clients(&sum)) {
            let cause = found[index]
                .clone()
                .evidence(format!("At {} {}, {figures}.", route.kind, route.name));
            let is_resting = cause.severity == Severity::Info;
            found[index] = Symptom {
                severity: cause.severity.max(Severity::Warning),
                ..if is_resting { cause.certain() } else { cause }.affects(route)
            };
            continue;
        }
        let symptom = unexplained(survey, route, &sum, &figures, services.first().copied());
        found.extend(symptom.map(|it| it.because_of(pods.into_iter().map(subject_of))));
    }
}

/// Whether the status blames the client, so that only the route's settings can explain it.
fn is_clients(sum: &RouteErrors) -> bool {
    (400..500).contains(&sum.status) || is_misled(sum)
}

/// Whether most errors are redirects, refusals or responses in the wrong protocol.
fn is_misled(sum: &RouteErrors) -> bool {
    mishaps::of(sum).is_some_and(|it| !it.is_server_error())
}

/// The worst rule of each object that exists, summed over the nodes that have errors.
fn sums(survey: &Survey<'_>) -> BTreeMap<Subject, RouteErrors> {
    let mut rules = BTreeMap::<(Subject, &str), RouteErrors>::new();
    let readings = survey.facts.nodes.readings.values();
    for errors in readings.flat_map(|it| &it.vitals.failures.routes) {
        let source = Source::new(
            &errors.kind,
            ObjectName::new(&errors.namespace, &errors.name),
        );
        let made = route::source(&errors.name).filter(|_| errors.kind == "Ingress");
        let subject = match (made, source) {
            (Some((group, name)), _) => {
                let key = fairlead_store::Key::object(
                    group,
                    route::PLURAL,
                    Some(&errors.namespace),
                    name,
                );
                (survey.objects.others.get(&key))
                    .map(|_| Subject::new(route::KIND, &errors.namespace, name))
            }
            (None, Some(source)) if survey.facts.verdicts.statuses.contains_key(&source) => {
                Some(Subject::new(source.kind, &errors.namespace, &errors.name))
            }
            (None, _) => None,
        };
        let Some(subject) = subject else { continue };
        let add = |sum: &mut RouteErrors| {
            sum.requests = sum.requests.saturating_add(errors.requests);
            sum.errors = sum.errors.saturating_add(errors.errors);
            sum.unanswered = sum.unanswered.saturating_add(errors.unanswered);
        };
        rules
            .entry((subject, &errors.rule))
            .and_modify(add)
            .or_insert_with(|| errors.clone());
    }
    let mut all = Vec::from_iter(
        rules
            .into_iter()
            .filter(|(_, sum)| sum.errors >= ERRORS_MIN),
    );
    all.sort_by_key(|(_, sum)| sum.errors);
    all.into_iter()
        .map(|((subject, _), sum)| (subject, sum))
        .collect()
}

fn unexplained<'a>(
    survey: &Survey<'a>,
    route: Subject,
    sum: &RouteErrors,
    figures: &str,
    service: Option<&'a Service>,
) -> Option<Symptom> {
    let pods = service.map(|it| survey.pods(it)).unwrap_or_default();
    let workload = pods.first().map(|pod| survey.workload_of(pod));
    let whose = workload.map_or("its backend".to_owned(), |it| {
        format!("the pods of {}", it.title())
    });
    let why = match sum.unanswered.saturating_mul(2) >= sum.errors {
        true => format!(
            "The proxy gets no valid response from {whose}: they close the connection, are too slow, or speak another protocol."
        ),
        false => format!("The errors come from {whose}, or from an authentication server."),
    };
    let namespace = word(&route.namespace);
    let remedy = match service.filter(|_| workload.is_some()) {
        Some(service) => format!(
            "Read `kubectl logs service/{} -n {namespace} --tail 50`.",
            word(&service.object_name().name)
        ),
        None => "Check the backend. The proxy's access log has the cause of each error.".to_owned(),
    };
    let setting = mishaps::explain(survey, &route, sum, service, &whose)
        .or_else(|| statuses::explain(survey, &route, sum, &whose));
    let is_known = setting.is_some();
    let (why, remedy) = setting.or((!is_clients(sum)).then_some((why, remedy)))?;
    let mut message = format!("At its rule {}, {figures}. {why}", sum.rule);
    // The setting that should prevent this may be one that has no effect.
    let source = Source::new(&route.kind, ObjectName::new(&route.namespace, &route.name));
    let notices = source.and_then(|it| survey.facts.verdicts.notices.get(&it));
    let ignored = notices
        .into_iter()
        .flatten()
        .filter(|it| it.reason == "Ignored");
    message.extend(
        ignored
            .take(2)
            .map(|it| format!(" This may matter: {}", sentence(&it.message))),
    );
    let owner = workload.map(|it| it.subject());
    let changes = owner.and_then(|it| {
        survey
            .facts
            .last_write("apps", &format!("{}s", it.kind.to_lowercase()), &it)
    });
    let mut symptom = Symptom::new(Check::RouteFailing, route, &message, &remedy).changed(changes);
    if is_known || sum.errors.saturating_mul(100) >= sum.requests.saturating_mul(DOWN_PERCENT) {
        symptom.grace = DOWN_GRACE;
    }
    Some(symptom)
}
