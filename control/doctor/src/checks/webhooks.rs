//! Webhooks that fail every request that needs them.

use std::sync::Arc;

use fairlead_api::{balancing::sleep::Phase, doctor::Check};
use fairlead_objects::{Cache, Object, ObjectName};
use fairlead_store::Key;
use fairlead_views::doctor::{Severity, Subject};
use jiff::SignedDuration;
use k8s_openapi::api::{admissionregistration::v1::ServiceReference, core::v1::Service};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{tenants::is_tenant, traffic::barrier};
use crate::{
    facts::Facts,
    remedy::{kubectl, patch, quoted, word},
    symptom::Symptom,
};

const GROUP: &str = "admissionregistration.k8s.io";
const KINDS: [(&str, &str); 2] = [
    (
        "MutatingWebhookConfiguration",
        "mutatingwebhookconfigurations",
    ),
    (
        "ValidatingWebhookConfiguration",
        "validatingwebhookconfigurations",
    ),
];

#[derive(Default, Deserialize)]
#[serde(default)]
struct Configuration {
    webhooks: Vec<Webhook>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Webhook {
    name: String,
    failure_policy: String,
    client_config: Client,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Client {
    service: Option<ServiceReference>,
}

/// The Service of a CustomResourceDefinition's webhook, if it has versions to convert between.
#[derive(Deserialize)]
#[serde(from = "Value")]
struct Conversion(Option<ServiceReference>);

impl From<Value> for Conversion {
    fn from(definition: Value) -> Self {
        let versions = definition["spec"]["versions"]
            .as_array()
            .into_iter()
            .flatten();
        let used = versions.filter(|it| it["served"] == true || it["storage"] == true);
        let service = &definition["spec"]["conversion"]["webhook"]["clientConfig"]["service"];
        Self(
            ServiceReference::deserialize(service)
                .ok()
                .filter(|_| used.count() > 1),
        )
    }
}

impl Configuration {
    fn strict(&self) -> impl Iterator<Item = &Webhook> {
        self.webhooks
            .iter()
            .filter(|it| it.failure_policy != "Ignore")
    }
}

/// It must come after the checks of workloads, whose refusals reveal a webhook that has pods but does not answer.
pub(super) fn check(facts: &Facts, found: &mut Vec<Symptom>) {
    for (subject, plural, configuration) in configurations(facts) {
        let cause = (Some(Check::WebhookFailing), subject.clone());
        // A refusal is known from an Event, which a tenant can write itself.
        let mut refused = found.iter().filter(|it| it.causes.contains(&cause));
        let refused = refused.find(|it| {
            let home = ObjectName::cluster(&it.subject.namespace);
            !facts
                .objects
                .namespaces
                .get(&home)
                .is_some_and(|it| is_tenant(it))
        });
        let response = refused.and_then(|it| it.evidence.first().cloned());
        let says = |part: &str| response.as_ref().is_some_and(|it| it.contains(part));
        let down = configuration.strict().find_map(|webhook| {
            let service = webhook.client_config.service.as_ref()?;
            Some((webhook, service, outage(service, &facts.objects)?))
        });
        let lenient = configuration
            .strict()
            .map(|it| json!({"name": it.name, "failurePolicy": "Ignore"}));
        let ignore = patch(&subject, &json!({"webhooks": Vec::from_iter(lenient)}));
        let ignore = format!("To let writes pass unchecked until then, run `{ignore}`.");
        let symptom = |message: &str, remedy: &str| {
            Symptom::new(Check::WebhookFailing, subject.clone(), message, remedy)
        };
        let mut symptom = match down {
            Some((webhook, service, outage)) => {
                let (name, namespace) = (&service.name, &service.namespace);
                let lead = format!(
                    "Its webhook {} fails every write that it matches: the Service {namespace}/{name}",
                    webhook.name
                );
                match outage {
                    Outage::NoService => {
                        let delete = kubectl("delete", &subject);
                        let remedy = format!(
                            "If its program was uninstalled, run `{delete}`. Otherwise create the Service."
                        );
                        symptom(&format!("{lead} does not exist."), &remedy).certain()
                    }
                    Outage::NoPod => {
                        let message = format!("{lead} has no ready pod.");
                        // A namespace's finding cannot stand for the cluster's, so this one takes its place.
                        match root(&Subject::new("Service", namespace, name), found) {
                            Some(index) => {
                                let server = &mut found[index];
                                server.causes.push(cause);
                                let message =
                                    format!("{message} {}: {}", server.subject, server.message);
                                symptom(&message, &format!("{} {ignore}", server.remedy))
                            }
                            None => symptom(
                                &message,
                                &format!("Start its pods in {}. {ignore}", word(namespace)),
                            ),
                        }
                    }
                }
            }
            None if says("certificate expired") => symptom(
                "The certificate of one of its webhooks has expired, so pods are refused.",
                &format!("Renew it, and restart the webhook's server. {ignore}"),
            ),
            None if says("certificate") => symptom(
                "The API server does not accept the certificate of one of its webhooks, so pods are refused.",
                &format!(
                    "Put the server's authority into its caBundle, or issue the certificate anew for the Service's name. {ignore}"
                ),
            ),
            None if response.is_some() => {
                let lead = "One of its webhooks does not respond, so pods are refused";
                let is_silent = says("deadline exceeded") || says("timed out");
                let called = configuration
                    .strict()
                    .find(|it| is_silent && says(&format!("\"{}\"", it.name)));
                let service = called.and_then(|it| it.client_config.service.as_ref());
                match service
                    .and_then(|it| barrier(facts, &ObjectName::new(&it.namespace, &it.name)))
                {
                    Some((policy, admit)) => symptom(
                        &format!(
                            "{lead}: {policy} isolates its server, and no rule admits the API server."
                        ),
                        &format!(
                            "Admit the members by an ipBlock, or all clients at the server's ports: {admit}. {ignore}"
                        ),
                    ),
                    None => symptom(
                        &format!("{lead}."),
                        &format!("Check its server, its port and its caBundle. {ignore}"),
                    ),
                }
            }
            None => {
                let skipped = configuration.webhooks.iter().find_map(|webhook| {
                    let service = webhook.client_config.service.as_ref()?;
                    Some((webhook, service, outage(service, &facts.objects)?))
                });
                let Some((webhook, service, outage)) = skipped else {
                    continue;
                };
                let why = outage.text();
                let message = format!(
                    "Writes pass without its webhook {}, whose failurePolicy is Ignore: the Service {}/{} {why}.",
                    webhook.name, service.namespace, service.name
                );
                let remedy = format!(
                    "Start its program, and make the pods anew that it should have changed. If it was uninstalled, run `{}`.",
                    kubectl("delete", &subject)
                );
                match outage {
                    Outage::NoService => symptom(&message, &remedy).certain(),
                    Outage::NoPod => symptom(&message, &remedy).after(SignedDuration::from_mins(3)),
                }
            }
        };
        symptom = response.iter().fold(symptom, Symptom::evidence);
        found.push(symptom.changed(facts.last_write(GROUP, plural, &subject)));
    }
    let prefix = Key::prefix("apiextensions.k8s.io", "customresourcedefinitions", None);
    for (key, json) in facts.objects.others.under(&prefix) {
        let conversion = facts.memo.parse::<Conversion>(json);
        let symptom =
            conversion.and_then(|it| unconverted(key.name(), it.0.as_ref()?, facts, found));
        found.extend(symptom);
    }
}

/// An operator has many kinds, so those of one Service make one finding.
fn unconverted(
    name: &str,
    named: &ServiceReference,
    facts: &Facts,
    found: &[Symptom],
) -> Option<Symptom> {
    let why = outage(named, &facts.objects)?.text();
    let service = Subject::new("Service", &named.namespace, &named.name);
    // The server's own finding knows more.
    if root(&service, found).is_some_and(|at| found[at].severity > Severity::Info) {
        return None;
    }
    let subject = Subject::new("CustomResourceDefinition", "", name);
    let message = format!(
        "Requests fail unless they use an object's stored version: its conversion webhook's {service} {why}."
    );
    let remedy = format!(
        "Start its operator, or correct the Service in spec.conversion. Only if all versions have the same fields: `{} --type merge -p {}`.",
        kubectl("patch", &subject),
        quoted(&json!({"spec": {"conversion": {"strategy": "None", "webhook": null}}}))
    );
    let symptom = Symptom::new(Check::WebhookFailing, subject, &message, &remedy);
    Some(
        symptom
            .blames(Some(service))
            .after(SignedDuration::from_mins(2)),
    )
}

/// The configuration in which a webhook of this name can fail a write.
pub(super) fn configuration_of(webhook: &str, facts: &Facts) -> Option<Subject> {
    let found = configurations(facts).find(|(.., it)| it.strict().any(|it| it.name == webhook));
    found.map(|(subject, ..)| subject)
}

fn configurations(
    facts: &Facts,
) -> impl Iterator<Item = (Subject, &'static str, Arc<Configuration>)> {
    KINDS.into_iter().flat_map(move |(kind, plural)| {
        let stored = facts
            .objects
            .others
            .under(&Key::prefix(GROUP, plural, None));
        stored.filter_map(move |(key, json)| {
            Some((
                Subject::new(kind, "", key.name()),
                plural,
                facts.memo.parse(json)?,
            ))
        })
    })
}

enum Outage {
    NoService,
    NoPod,
}

impl Outage {
    fn text(&self) -> &'static str {
        match self {
            Self::NoService => "does not exist",
            Self::NoPod => "has no ready pod",
        }
    }
}

fn outage(named: &ServiceReference, objects: &Cache) -> Option<Outage> {
    let Some(service) = objects
        .services
        .get(&ObjectName::new(&named.namespace, &named.name))
    else {
        return Some(Outage::NoService);
    };
    lacks_pods(service, objects).then_some(Outage::NoPod)
}

/// Whether a Service should have a ready endpoint, and has none.
pub(super) fn lacks_pods(service: &Service, objects: &Cache) -> bool {
    let is_external =
        service.spec.as_ref().and_then(|it| it.type_.as_deref()) == Some("ExternalName");
    let slices = objects
        .endpoint_slices
        .in_namespace(service.namespace_name())
        .filter(|slice| {
            let labels = slice.metadata.labels.as_ref();
            labels.and_then(|it| it.get("kubernetes.io/service-name"))
                == service.metadata.name.as_ref()
        });
    let mut endpoints = slices.flat_map(|slice| slice.endpoints.iter().flatten());
    let is_ready =
        endpoints.any(|it| it.conditions.as_ref().and_then(|it| it.ready) != Some(false));
    // The API server's own Service needs no slice.
    let is_api = service.object_name() == ObjectName::new("default", "kubernetes");
    !is_ready && !is_external && !is_api && Phase::of(service) != Some(Phase::Asleep)
}

/// The position of the symptom that says why a Service has no ready pod.
fn root(service: &Subject, found: &[Symptom]) -> Option<usize> {
    let own = found
        .iter()
        .position(|it| it.check == Check::ServiceWithoutPods && it.subject == *service)?;
    let of_pods = found.iter().position(|it| {
        let is_cause =
            |(_, cause): &(_, Subject)| it.subject == *cause || it.affects.contains(cause);
        matches!(
            it.check,
            Check::CrashLoop | Check::PodStuck | Check::RolloutStuck
        ) && found[own].causes.iter().any(is_cause)
    });
    of_pods.or(Some(own))
}
