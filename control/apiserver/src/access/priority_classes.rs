//! Decides who may name which PriorityClass in a pod or a template.
//!
//! Controllers create most pods, and have no user. The grant is therefore checked where a client first names the class.

use fairlead_access::{Action, Objects};
use fairlead_api::{
    json,
    k8s_openapi::api::scheduling::v1::PriorityClass,
    kinds::{TRIGGER, priority_class::SYSTEM_CLASSES},
    state::{State, list},
    status::Status,
    tenancy::{SETTINGS_NAMESPACE, TrustLevel},
};
use fairlead_registry::Subject;
use serde_json::Value;

const GROUP: &str = "scheduling.k8s.io";
const RESOURCE: &str = "priorityclasses";
const USE: &str = "use";

/// The kinds from which pods are made: their group, their plural, and the path of the pod's spec.
const WORKLOADS: [(&str, &str, &str); 8] = [
    ("", "pods", "/spec"),
    ("", "replicationcontrollers", "/spec/template/spec"),
    ("apps", "daemonsets", "/spec/template/spec"),
    ("apps", "deployments", "/spec/template/spec"),
    ("apps", "replicasets", "/spec/template/spec"),
    ("apps", "statefulsets", "/spec/template/spec"),
    ("batch", "jobs", "/spec/template/spec"),
    ("batch", "cronjobs", "/spec/jobTemplate/spec/template/spec"),
];

/// Checks the classes that a write adds. `old` gives the stored object, or null. `may` tells the writer's rights.
pub(super) fn check_write(
    may: impl Fn(&Action<'_>) -> bool,
    state: &dyn State,
    subject: Subject<'_>,
    old: impl FnOnce() -> Result<Value, Status>,
    new: &Value,
) -> Result<(), Status> {
    let added = named(subject, new);
    if added.is_empty() {
        return Ok(());
    }
    let kept = named(subject, &old()?);
    let namespace = subject.namespace.unwrap_or_default();
    for (field, class) in &added {
        if kept.iter().all(|(_, kept)| kept != class)
            && let Some(why) = refusal(&may, state, namespace, class)
        {
            let why = format!("{field}.priorityClassName: {why}");
            return Err(subject.resource.forbidden_because(subject.name, &why));
        }
    }
    Ok(())
}

/// The specs of pods in an object that name a class: each as its field, with that class.
fn named(subject: Subject<'_>, object: &Value) -> Vec<(String, String)> {
    let kind = subject.resource.stored();
    let mut specs = Vec::new();
    for (group, plural, spec) in WORKLOADS {
        if kind.group == group && kind.plural == plural {
            specs.push((spec[1..].replace('/', "."), object.pointer(spec)));
        }
    }
    if *subject.resource == *TRIGGER {
        for (position, action) in json::list(object, "/spec/actions").iter().enumerate() {
            let field = format!("spec.actions[{position}].job.spec.template.spec");
            specs.push((field, action.pointer("/job/spec/template/spec")));
        }
    }
    let named = specs.into_iter().filter_map(|(field, spec)| {
        let class = json::text(spec?, "/priorityClassName");
        (!class.is_empty()).then(|| (field, class.to_owned()))
    });
    named.collect()
}

/// Why the writer cannot name a class in a namespace.
fn refusal(
    may: &impl Fn(&Action<'_>) -> bool,
    state: &dyn State,
    namespace: &str,
    class: &str,
) -> Option<String> {
    let is_system = SYSTEM_CLASSES.iter().any(|(name, _)| *name == class);
    // At the cluster's scope: a namespace's owner must not be able to grant it.
    let objects = Objects {
        group: GROUP,
        resource: RESOURCE,
        name: class,
        ..Objects::default()
    };
    let needs_use = match TrustLevel::of(state, namespace) {
        TrustLevel::Tenant if is_system => {
            return Some(format!(
                "a tenant's pods cannot have the class {class}: name another, or none"
            ));
        }
        TrustLevel::Tenant => outranks_default(state, class),
        TrustLevel::Separated => is_system && !runs_system_pods(may),
        TrustLevel::Trusted => false,
    };
    (needs_use && !may(&Action::Resource(USE, objects))).then(|| needs_grant(class))
}

fn needs_grant(class: &str) -> String {
    format!(
        "the class {class} needs a grant: ask an administrator for the verb {USE:?} on {RESOURCE}.{GROUP}, by a \
         ClusterRoleBinding"
    )
}

/// Whether the writer may create pods in `kube-system`, as the operators of storage and networks may.
fn runs_system_pods(may: &impl Fn(&Action<'_>) -> bool) -> bool {
    WORKLOADS.into_iter().any(|(group, resource, _)| {
        let objects = Objects {
            group,
            resource,
            namespace: SETTINGS_NAMESPACE,
            ..Objects::default()
        };
        may(&Action::Resource("create", objects))
    })
}

/// Whether a class gives more than a pod has without one. A class that does not exist yet may do so later.
fn outranks_default(state: &dyn State, name: &str) -> bool {
    let classes = list::<PriorityClass>(state);
    let defaults = classes.iter().filter(|it| it.global_default == Some(true));
    let default = defaults.map(value).min().unwrap_or(0);
    let mut classes = classes.iter();
    let class = classes.find(|it| it.metadata.name.as_deref() == Some(name));
    class.is_none_or(|class| value(class) > default)
}

fn value(class: &PriorityClass) -> i32 {
    class.value.unwrap_or(0)
}
