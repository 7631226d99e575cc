//! ServiceAccounts whose requests the API keeps refusing.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_access::{Action, Objects, Policy, User};
use fairlead_api::doctor::Check;
use fairlead_objects::{ObjectName, pod_state};
use fairlead_store::Key;
use fairlead_views::{doctor::Subject, vitals::Forbidden};
use k8s_openapi::api::rbac::v1::Subject as Grantee;
use serde::Deserialize;

use super::workload::owner_of;
use crate::{facts::Facts, remedy::word, symptom::Symptom};

const GROUP: &str = "rbac.authorization.k8s.io";
/// Of the bindings of one scope, and of a namespace's pods.
const READ_MAX: usize = 1000;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Binding {
    subjects: Vec<Grantee>,
}

pub(super) fn check(facts: &Facts, found: &mut Vec<Symptom>) {
    let Some(policy) = &facts.policy else { return };
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for request in facts
        .member_readings()
        .flat_map(|(_, it)| &it.vitals.forbidden)
    {
        let name = ObjectName::new(&request.namespace, &request.account);
        let exists = facts.objects.service_accounts.get(&name).is_some();
        if exists && !policy.allows(&user(request), &action(request, &request.scope)) {
            all.entry(name).or_default().push(request);
        }
    }
    found.extend(
        all.values()
            .map(|requests| symptom(requests, policy, facts)),
    );
}

fn symptom(requests: &[&Forbidden], policy: &Policy, facts: &Facts) -> Symptom {
    let (first, objects) = (requests[0], &facts.objects);
    let Forbidden {
        namespace, account, ..
    } = first;
    let is_tenant = facts.is_tenant(namespace);
    let mut message = format!(
        "The API keeps refusing it, because no role lets it {}.",
        describe(first)
    );
    let hint = near_role(first, policy).or_else(|| near_binding(first, facts, is_tenant));
    message.extend(hint.map(|it| format!(" {it}.")));
    // The program chooses what it asks for, and an administrator must not be led to give a tenant the cluster.
    let remedy = match (is_tenant, requests.iter().all(|it| is_harmless(it))) {
        (true, _) if first.scope != *namespace => {
            "Set the program to use only its own namespace.".to_owned()
        }
        (true, false) => {
            "The tenant can add that right to a role, unless it lacks the right itself. Then an administrator should not grant it.".to_owned()
        }
        (_, true) => format!("Only if it should have that right: `{}`.", grant(requests)),
        (false, false) => format!(
            "The right covers all such objects, and may lead to other rights. Only if you trust the program with it: `{}`.",
            grant(requests)
        ),
    };
    let subject = Subject::new("ServiceAccount", namespace, account);
    let symptom = Symptom::new(Check::AccessDenied, subject, &message, &remedy).certain();
    let others = BTreeSet::from_iter(
        requests[1..]
            .iter()
            .map(|it| format!("It may not {} either.", describe(it))),
    );
    let pods = objects
        .pods
        .in_namespace(namespace)
        .take(READ_MAX)
        .filter(|pod| {
            let own = pod
                .spec
                .as_ref()
                .and_then(|it| it.service_account_name.as_ref());
            own == Some(account) && pod_state::phase(pod) != "Succeeded"
        });
    // Most pods of the default account never call the API, so only those that fail count.
    let pods = pods.filter(|pod| account != "default" || !pod_state::is_ready(pod));
    let workloads = BTreeSet::from_iter(pods.map(|pod| owner_of(pod, objects)));
    workloads.into_iter().fold(
        others.iter().fold(symptom, Symptom::evidence),
        Symptom::affects,
    )
}

/// Whether it only reads. A Secret holds others' rights, and a subresource such as `nodes/proxy` acts on a `get`.
fn is_harmless(request: &Forbidden) -> bool {
    ["get", "list", "watch"].contains(&request.verb.as_str())
        && request.resource != "secrets"
        && !request.resource.contains('/')
}

fn user(request: &Forbidden) -> User {
    User::service_account(&request.namespace, &request.account)
}

fn action<'a>(request: &'a Forbidden, namespace: &'a str) -> Action<'a> {
    let objects = Objects {
        group: &request.group,
        resource: &request.resource,
        subresource: "",
        namespace,
        name: &request.object,
    };
    Action::Resource(&request.verb, objects)
}

/// Such as `list deployments.apps in the namespace shop`.
fn describe(request: &Forbidden) -> String {
    let scope = match request.scope.as_str() {
        "" => "in the whole cluster".to_owned(),
        scope => format!("in the namespace {scope}"),
    };
    format!("{} {} {scope}", request.verb, qualified(request))
}

/// As kubectl takes it, such as `deployments.apps/scale`.
fn qualified(request: &Forbidden) -> String {
    let (resource, below) = request
        .resource
        .split_at(request.resource.find('/').unwrap_or(request.resource.len()));
    match request.group.as_str() {
        "" => request.resource.clone(),
        group => format!("{resource}.{group}{below}"),
    }
}

/// What the account's own roles get wrong.
fn near_role(request: &Forbidden, policy: &Policy) -> Option<String> {
    let user = user(request);
    if let Some(missing) = policy.missing_roles(&user, &request.scope) {
        return Some(format!(
            "It is bound to a role that does not exist: {missing}"
        ));
    }
    if policy.allows(&user, &action(request, &request.namespace)) {
        return Some("A RoleBinding gives it that right only in its own namespace".to_owned());
    }
    let has = |list: &Option<Vec<String>>, item: &String| {
        list.as_ref().is_some_and(|it| it.contains(item))
    };
    let mut rules = policy.rules(&user, &request.scope);
    if !rules.any(|it| has(&it.resources, &request.resource)) {
        let rules = policy.rules(&user, &request.scope);
        let mut named = rules.flat_map(|it| it.resources.iter().flatten());
        return named.find_map(|it| near_resource(it, &request.resource));
    }
    let rule = policy
        .rules(&user, &request.scope)
        .find(|it| has(&it.resources, &request.resource))?;
    let groups = rule.api_groups.as_deref().unwrap_or_default();
    Some(match &rule.resource_names {
        _ if !groups.iter().any(|it| *it == request.group || it == "*") => {
            format!(
                "Its role names that resource in the API group {:?} instead of {:?}",
                groups.first()?,
                request.group
            )
        }
        Some(_) if rule.verbs.contains(&request.verb) => {
            "Its role allows that only for certain resourceNames".to_owned()
        }
        Some(_) | None => format!("Its role has only the verbs {}", rule.verbs.join(", ")),
    })
}

/// For a role that has `written`, and lacks `needed`.
fn near_resource(written: &str, needed: &str) -> Option<String> {
    let lower = written.to_lowercase();
    let why = match needed.strip_prefix(&lower)? {
        "" | "s" | "es" => "a resource is written as a plural in lower case",
        rest if rest.starts_with('/') => "a subresource needs an entry of its own",
        _ => return None,
    };
    Some(format!("Its role names {written}, but {why}"))
}

/// A binding that may be meant for the account.
fn near_binding(request: &Forbidden, facts: &Facts, is_tenant: bool) -> Option<String> {
    let (accounts, own) = (&facts.objects.service_accounts, request.namespace.as_str());
    let scopes = [
        ("RoleBinding", "rolebindings", Some(own)),
        ("ClusterRoleBinding", "clusterrolebindings", None),
    ];
    let scopes = scopes
        .into_iter()
        .filter(|(.., scope)| scope.is_some() || !is_tenant);
    let bindings = scopes.flat_map(|(kind, plural, scope)| {
        let stored = facts
            .objects
            .others
            .under(&Key::prefix(GROUP, plural, scope))
            .take(READ_MAX);
        stored.filter_map(move |(key, json)| {
            Some((kind, key.name(), facts.memo.parse::<Binding>(json)?))
        })
    });
    for (kind, name, binding) in bindings {
        for grantee in binding
            .subjects
            .iter()
            .filter(|it| it.kind == "ServiceAccount")
        {
            let named = ObjectName::new(grantee.namespace.as_deref().unwrap_or(own), &grantee.name);
            let (is_here, is_same) = (named.namespace == own, named.name == request.account);
            if is_here != is_same && accounts.get(&named).is_none() {
                return Some(format!(
                    "The {kind} {name} names the account {named}, which does not exist"
                ));
            }
            let other = User::service_account(own, &named.name);
            let would_do = || {
                facts
                    .policy
                    .as_ref()
                    .is_some_and(|it| it.allows(&other, &action(request, &request.scope)))
            };
            if is_here && !is_same && would_do() {
                return Some(format!(
                    "The account {} has that right, so the pods may lack their serviceAccountName",
                    named.name
                ));
            }
        }
    }
    None
}

/// The commands that give the first request's right, and the other refused verbs for the same resource.
fn grant(requests: &[&Forbidden]) -> String {
    let first = requests[0];
    let same = requests.iter().filter(|it| {
        (&it.group, &it.resource, &it.scope) == (&first.group, &first.resource, &first.scope)
    });
    let verbs = Vec::from_iter(BTreeSet::from_iter(same.map(|it| word(&it.verb))));
    let (namespace, account, resource) = (
        word(&first.namespace),
        word(&first.account),
        qualified(first),
    );
    let name = format!(
        "{namespace}:{account}:{}:{}",
        verbs.join("-"),
        word(&resource).replace('/', "-")
    );
    let (kind, scope) = match first.scope.as_str() {
        "" => ("clusterrole", String::new()),
        scope => ("role", format!(" -n {}", word(scope))),
    };
    format!(
        "kubectl create {kind} {name}{scope} --verb {} --resource {} && kubectl create {kind}binding {name}{scope} --{kind} {name} --serviceaccount {namespace}:{account}",
        verbs.join(","),
        word(&resource)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slip_of_the_needed_resource_is_named() {
        for (written, needed, is_near) in [
            ("Deployment", "deployments", true),
            ("ingress", "ingresses", true),
            ("pods", "pods/log", true),
            ("pod", "podtemplates", false),
            ("*", "pods", false),
        ] {
            assert_eq!(
                near_resource(written, needed).is_some(),
                is_near,
                "{written}"
            );
        }
    }
}
