//! A cluster that has not chosen whether to separate all its namespaces, as after an upgrade.

mod ingresses;

use fairlead_api::{
    doctor::Check,
    kinds::pod::mirror,
    tenancy::{
        DAEMON_IDS, SEPARATION, SETTINGS_NAMESPACE, STATIC_PODS, STRICT, TENANTS_ONLY, TrustLevel,
    },
};
use fairlead_objects::{Cache, Object, ObjectName, annotation};
use fairlead_views::doctor::Subject;
use k8s_openapi::api::core::v1::Pod;

use super::tenants::label;
use crate::{facts::Facts, symptom::Symptom};

/// The message names this many objects, and counts the rest.
const NAMED_MAX: usize = 4;

pub(super) fn check(facts: &Facts, found: &mut Vec<Symptom>) {
    let objects = &facts.objects;
    let system = objects
        .namespaces
        .get(&ObjectName::cluster(SETTINGS_NAMESPACE));
    if system.is_none_or(|system| label(system, SEPARATION).is_some()) {
        return;
    }
    let mut message = format!(
        "The rules that keep namespaces apart, and that limit a user's selectors, streams and searches of logs, hold \
         only for tenants, because {SETTINGS_NAMESPACE} lacks the label {SEPARATION}."
    );
    let mut affected = affected(objects).chain(ingresses::affected(objects));
    let named = Vec::from_iter(affected.by_ref().take(NAMED_MAX)).join(", ");
    match affected.count() {
        _ if named.is_empty() => {}
        0 => message += &format!(" They would affect {named}."),
        more => message += &format!(" They would affect {named}, and {more} more."),
    }
    let remedy = format!(
        "Check the list in docs/reference/security/tenants.md, and run `kubectl label namespace {SETTINGS_NAMESPACE} \
         {SEPARATION}={STRICT}`. The value `{TENANTS_ONLY}` changes nothing, and ends this finding."
    );
    let symptom = Symptom::new(Check::SeparationOff, Subject::cluster(), &message, &remedy);
    found.push(symptom.info_if(true));
}

/// The pods that could not be made again as they are, each with the reason.
fn affected(objects: &Cache) -> impl Iterator<Item = String> {
    objects.pods.iter().filter_map(|pod| {
        let (why, name) = (obstacle(objects, pod)?, pod.object_name());
        let is_trusted = objects.trust_level_of(&name.namespace) == TrustLevel::Trusted;
        is_trusted.then(|| format!("pod {name} ({why})"))
    })
}

fn obstacle(objects: &Cache, pod: &Pod) -> Option<&'static str> {
    if annotation(pod, mirror::MIRROR_ANNOTATION).is_some() {
        let home = pod.object_name().namespace;
        let namespace = objects.namespaces.get(&ObjectName::cluster(&home))?;
        let is_undecided = home != SETTINGS_NAMESPACE && label(namespace, STATIC_PODS).is_none();
        return is_undecided.then_some("a static pod without consent");
    }
    let spec = pod.spec.as_ref()?;
    let has_class = spec
        .priority_class_name
        .as_ref()
        .is_some_and(|name| !name.is_empty());
    if !has_class && spec.priority.is_some_and(|priority| priority > 0) {
        return Some("a priority without a class");
    }
    let of_pod = spec.security_context.iter();
    let of_pod = of_pod.flat_map(|it| [it.run_as_user, it.run_as_group, it.fs_group]);
    let containers = spec
        .containers
        .iter()
        .chain(spec.init_containers.iter().flatten());
    let contexts = containers.filter_map(|container| container.security_context.as_ref());
    let ids = of_pod.chain(contexts.flat_map(|it| [it.run_as_user, it.run_as_group]));
    let mut ids = ids.filter_map(|id| u32::try_from(id?).ok());
    (spec.host_users != Some(false) && ids.any(|id| DAEMON_IDS.contains(&id)))
        .then_some("a daemon's id")
}
