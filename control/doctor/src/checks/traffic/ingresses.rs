//! Ingresses and IngressRoutes that have no class, or about which their compiler has remarks.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_api::{
    doctor::Check,
    ingress::{self, CLASS_ANNOTATION, IS_DEFAULT_CLASS, PROFILE, TRAEFIK_PROFILE, route},
    proxy_settings::CONTROLLER,
};
use fairlead_ingress::{IngressServiceName, Notice, Source};
use fairlead_objects::{Object, ObjectName, annotation};
use fairlead_store::Key;
use fairlead_views::doctor::Subject;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use serde_json::{Value, json};

use super::{Survey, backends, certificates, create, name, sentence, set, statuses};
use crate::{
    remedy::{kubectl, patch, word},
    symptom::{Symptom, describe, subject_of},
};

const GROUP: &str = "networking.k8s.io";
/// The reasons of the remarks after which an Ingress is still served as its author can expect.
const HARMLESS: [&str; 2] = ["Doubtful", "Ignored"];

pub(super) fn check(survey: &Survey<'_>, found: &mut Vec<Symptom>) {
    let classes = survey.objects.ingress_classes.iter();
    let classes = BTreeMap::from_iter(classes.map(|class| (name(&**class), &**class)));
    for ingress in survey.objects.ingresses.iter() {
        if ingress::class_name(ingress).is_none_or(|class| !classes.contains_key(class)) {
            found.extend(without_class(survey, ingress));
        }
    }
    for (subject, object) in survey.ingress_routes() {
        let class = route::class_name(&object);
        found.extend(route_without_class(
            subject,
            class,
            classes.get(class).copied(),
        ));
    }
    // An IngressRoute is compiled as one Ingress for each of its routes.
    let mut remarks = BTreeMap::<Subject, (&Source, Vec<&Notice>)>::new();
    for (source, notices) in &survey.facts.verdicts.notices {
        let (namespace, own) = (&source.name.namespace, &source.name.name);
        let subject = match (source.kind, route::source(own)) {
            ("Ingress", Some((_, name))) => Subject::new(route::KIND, namespace, name),
            ("Ingress" | "IngressClass" | "ProxySettings", _) => {
                Subject::new(source.kind, namespace, own)
            }
            // The Gateway API's statuses say the same.
            _ => continue,
        };
        let entry = remarks.entry(subject).or_insert((source, Vec::new()));
        entry.1.extend(notices);
    }
    for (subject, (source, mut notices)) in remarks {
        let mut known = BTreeSet::new();
        notices.retain(|notice| known.insert(&notice.message));
        notices.sort_by_key(|notice| HARMLESS.iter().position(|it| *it == notice.reason));
        let (of_secrets, others): (Vec<_>, Vec<_>) =
            (notices.into_iter()).partition(|notice| notice.reason == "BadCertificate");
        if let Some(notice) = of_secrets.first() {
            found.push(certificates::of_notice(survey, &subject, source, notice));
        }
        if subject.kind != "IngressClass" || has_address(survey, &subject.name) {
            found.extend(remarked(survey, subject, source, &others));
        }
    }
}

/// Without one, the finding is about the class's Service.
fn has_address(survey: &Survey<'_>, class: &str) -> bool {
    let service = survey.service(&IngressServiceName::Class(class.to_owned()).service());
    service.is_none_or(|service| {
        let balancer = service.status.iter().flat_map(|it| &it.load_balancer);
        balancer.flat_map(|it| &it.ingress).any(|it| !it.is_empty())
    })
}

pub(super) fn is_ours(class: &IngressClass) -> bool {
    class.spec.as_ref().and_then(|it| it.controller.as_deref()) == Some(CONTROLLER)
}

fn class_object(name: &str, annotations: Value) -> Value {
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "IngressClass",
        "metadata": {"name": name, "annotations": annotations}, "spec": {"controller": CONTROLLER},
    })
}

fn without_class(survey: &Survey<'_>, ingress: &Ingress) -> Option<Symptom> {
    // Some controllers need no IngressClass, and show by an address that they serve it.
    let balancer = ingress.status.iter().flat_map(|it| &it.load_balancer);
    let is_served = balancer.flat_map(|it| &it.ingress).any(|it| !it.is_empty());
    if is_served || ingress.is_terminating() {
        return None;
    }
    let (subject, named) = (subject_of(ingress), ingress::class_name(ingress));
    let message = match named {
        Some(class) => format!("Nobody serves it: its IngressClass {class} does not exist."),
        None => "Nobody serves it: it names no IngressClass.".to_owned(),
    };
    let remedy = use_our_class(survey, ingress, named);
    let changes = survey.facts.last_write(GROUP, "ingresses", &subject);
    let symptom = Symptom::new(Check::RouteBroken, subject, &message, &remedy);
    Some(symptom.changed(changes).certain())
}

/// The remedy. `named` is the name for a new class.
pub(super) fn use_our_class(survey: &Survey<'_>, ingress: &Ingress, named: Option<&str>) -> String {
    let ours = survey
        .objects
        .ingress_classes
        .iter()
        .filter(|it| is_ours(it));
    let best = ours.min_by_key(|it| annotation(&***it, IS_DEFAULT_CLASS) != Some("true"));
    match best.map(|class| name(&**class)) {
        Some(class) => {
            let mut change = json!({"spec": {"ingressClassName": class}});
            if annotation(ingress, CLASS_ANNOTATION).is_some() {
                change["metadata"] = json!({"annotations": {CLASS_ANNOTATION: null}});
            }
            format!(
                "Use the class {class}: `{}`.",
                patch(&subject_of(ingress), &change)
            )
        }
        None => {
            let class = class_object(named.unwrap_or("fairlead"), json!({}));
            format!(
                "Create a class, and name it in the Ingress: {}.",
                create(&class)
            )
        }
    }
}

fn route_without_class(
    subject: Subject,
    named: &str,
    class: Option<&IngressClass>,
) -> Option<Symptom> {
    let (why, command) = match class {
        Some(class) if !is_ours(class) || route::are_served_by(class) => return None,
        Some(class) => {
            let annotate = kubectl("annotate --overwrite", &subject_of(class));
            let command = format!("`{annotate} {PROFILE}={TRAEFIK_PROFILE}`");
            ("lacks the profile traefik", command)
        }
        None => {
            let class = class_object(named, json!({PROFILE: TRAEFIK_PROFILE}));
            ("does not exist", create(&class))
        }
    };
    let message = format!("Nobody serves it: its IngressClass {named} {why}.");
    let remedy = format!("Name a class with that profile, or have an administrator run {command}.");
    Some(Symptom::new(Check::RouteBroken, subject, &message, &remedy).certain())
}

/// The worst remark is the first.
fn remarked(
    survey: &Survey<'_>,
    subject: Subject,
    source: &Source,
    notices: &[&Notice],
) -> Option<Symptom> {
    let (first, others) = notices.split_first()?;
    let remark = first.message.as_str();
    let mut is_harmless = HARMLESS.contains(&first.reason);
    let mut hint = None;
    let (remedy, changes) = match route::source(&source.name.name) {
        Some((group, name)) => {
            let key = Key::object(group, route::PLURAL, source.name.namespace(), name);
            let object = survey.facts.memo.parse(survey.objects.others.get(&key)?)?;
            let backends = backends::of_ingress_route(&subject, &object);
            let changes = survey.facts.last_write(group, route::PLURAL, &subject);
            (survey.fix_backend(&backends, remark), changes)
        }
        None if source.kind == "Ingress" => {
            let ingress = ingress_of(survey, &source.name)?;
            let changes = survey.facts.last_write(GROUP, "ingresses", &subject);
            let whole = keep_path(ingress, first).or_else(|| respell(ingress, first));
            hint = survey.distant_backend(&backends::of_ingress(ingress), remark);
            is_harmless &= whole.is_none();
            (whole.or_else(|| fix(survey, ingress, first)), changes)
        }
        None => (None, None),
    };
    let remedy = remedy.unwrap_or_else(|| {
        format!(
            "Change what the message names. {} has all remarks.",
            describe(&subject)
        )
    });
    let lead = match first.reason {
        "BadBackend" => "Requests get 503",
        "NotServed" | "OverBudget" => "It is not served in full",
        "Ignored" => "A part of it has no effect",
        "Doubtful" => "It may not do what is meant",
        _ => "A rule of it is not served",
    };
    let mut message = format!("{lead}: {}", sentence(remark));
    message.extend(hint.map(|it| {
        format!(
            " There is the Service {it}, but an Ingress reaches only those of its own namespace."
        )
    }));
    let symptom = Symptom::new(Check::RouteBroken, subject, &message, &remedy);
    let symptom = (others.iter()).fold(symptom, |all, it| all.evidence(sentence(&it.message)));
    Some(symptom.changed(changes).info_if(is_harmless).certain())
}

fn ingress_of<'a>(survey: &Survey<'a>, name: &ObjectName) -> Option<&'a Ingress> {
    Some(survey.objects.ingresses.get(name)?)
}

/// The remedy for the target `/`, which is meant to remove a prefix, and removes the whole path. Other targets may be meant.
fn keep_path(ingress: &Ingress, notice: &Notice) -> Option<String> {
    let target = annotation(ingress, &format!("{}rewrite-target", statuses::PREFIX))?;
    if notice.reason != "Doubtful" || target != "/" || !notice.message.contains(".path: ") {
        return None;
    }
    let command = statuses::without_prefix(ingress, &subject_of(ingress))?;
    Some(format!(
        "If only one page is meant, use the pathType Exact. Otherwise remove only the prefix{command}."
    ))
}

/// The remedy for a misspelt annotation, unless the Ingress has the right one too.
fn respell(ingress: &Ingress, notice: &Notice) -> Option<String> {
    let (key, rest) = notice
        .message
        .strip_prefix("metadata.annotations[")?
        .split_once(']')?;
    let meant = rest.split_once("did you mean ")?.1.strip_suffix('?')?;
    let meant = meant.trim_start_matches(statuses::PREFIX);
    let value = annotation(ingress, key)?;
    let value = if word(value) == value { value } else { "VALUE" };
    let command = statuses::annotate(&subject_of(ingress), word(meant), value);
    let is_lacking = annotation(ingress, &format!("{}{meant}", statuses::PREFIX)).is_none();
    is_lacking.then(|| format!("Correct the name: `{command} {}-`.", word(key)))
}

/// The remedy for the field that a remark begins with.
fn fix(survey: &Survey<'_>, ingress: &Ingress, notice: &Notice) -> Option<String> {
    let (subject, remark) = (subject_of(ingress), notice.message.as_str());
    if notice.reason == "BadBackend" {
        return survey.fix_backend(&backends::of_ingress(ingress), remark);
    }
    if let Some(rest) = remark.strip_prefix("metadata.annotations[") {
        let key = rest.split_once(']')?.0;
        annotation(ingress, key)?;
        let (command, key) = (kubectl("annotate --overwrite", &subject), word(key));
        return Some(match notice.reason {
            "Ignored" => format!("Correct the annotation, or remove it: `{command} {key}-`."),
            _ => format!(
                "Provide what the annotation needs, or correct it: `{command} {key}=VALUE`."
            ),
        });
    }
    if remark.contains("set the annotation use-regex") {
        let command = statuses::annotate(&subject, "use-regex", "true");
        return Some(format!("If it is one: `{command}`."));
    }
    let rules = ingress.spec.as_ref()?.rules.iter().flatten();
    for (at, rule) in rules.enumerate() {
        let host = rule.host.as_deref().unwrap_or("*");
        for (index, path) in rule.http.iter().flat_map(|it| &it.paths).enumerate() {
            let pointer = format!("/spec/rules/{at}/http/paths/{index}/path");
            let location = format!("{host}{}:", path.path.as_deref().unwrap_or_default());
            let field = format!("spec.rules[{at}].http.paths[{index}].path:");
            if remark.starts_with(&field) || remark.starts_with(&location) {
                let command = set(&subject, [(pointer, json!("PATH"))]);
                return Some(format!("Give the rule another path: {command}."));
            }
        }
        if remark
            .strip_prefix(host)
            .is_some_and(|it| it.starts_with(' '))
        {
            let command = set(
                &subject,
                [(format!("/spec/rules/{at}/host"), json!("HOST"))],
            );
            return Some(format!("Unless you get that host, use another: {command}."));
        }
    }
    None
}
