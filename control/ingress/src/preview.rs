//! What would become of one Ingress or IngressRoute, for a dry run.

use std::{collections::BTreeSet, sync::Arc};

use fairlead_api::{
    ingress::{Key, Options, PROFILE, Url, route},
    proxy_settings::CONTROLLER,
};
use fairlead_objects::{Cache, Object, ObjectName, Table};
use fairlead_store::Key as StoreKey;
use k8s_openapi::api::networking::v1::Ingress;
use serde_json::Value;

use crate::{Compiler, Notice, Source};

/// The notices that an Ingress of `cache` gets. Only the Ingresses with a host of its rules or of its `auth-url` are
/// compiled with it, so this cannot tell whether it fits into the proxies' budget.
pub fn preview(cache: &Cache, name: &ObjectName) -> Vec<Notice> {
    notices(cache, &name.namespace, |ingress| ingress == name.name)
}

/// As [`preview`], for an IngressRoute of `group`.
pub fn preview_route(cache: &Cache, group: &str, name: &ObjectName) -> Vec<Notice> {
    let key = StoreKey::object(group, route::PLURAL, name.namespace(), &name.name);
    let object = cache
        .others
        .get(&key)
        .and_then(|json| serde_json::from_slice(json).ok());
    let object: Value = object.unwrap_or_default();
    let class_name = route::class_name(&object);
    let Some(class) = cache.ingress_classes.get(&ObjectName::cluster(class_name)) else {
        return Vec::new();
    };
    if route::are_served_by(class) {
        let own = Some((group, name.name.as_str()));
        return notices(cache, &name.namespace, |ingress| {
            route::source(ingress) == own
        });
    }
    let controller = class
        .spec
        .as_ref()
        .and_then(|spec| spec.controller.as_deref());
    Vec::from_iter((controller == Some(CONTROLLER)).then(|| Notice {
        reason: "NotServed",
        message: format!(
            "Fairlead serves no IngressRoute of the IngressClass {class_name}; give that class the annotation {PROFILE}: traefik"
        ),
    }))
}

/// Those of the Ingresses of `namespace` whose names `is_own` accepts.
fn notices(cache: &Cache, namespace: &str, is_own: impl Fn(&str) -> bool) -> Vec<Notice> {
    let (mut compiler, mut names) = (Compiler::default(), Vec::new());
    let plan = compiler.update_with(cache, |all| {
        let own = all.ingresses.in_namespace(namespace);
        let own = Vec::from_iter(own.filter(|one| is_own(&one.object_name().name)));
        names.extend(own.iter().map(|one| one.object_name()));
        neighbourhood(&all, &own)
    });
    let of = |name: ObjectName| {
        plan.notices.get(&Source {
            kind: "Ingress",
            name,
        })
    };
    let mut notices = Vec::new();
    for notice in names.into_iter().filter_map(of).flatten() {
        // The routes of an IngressRoute repeat what concerns them all.
        if !notices.contains(notice) {
            notices.push(notice.clone());
        }
    }
    notices
}

/// `cache` with only the Ingresses that `own` depend on.
fn neighbourhood(cache: &Cache, own: &[&Arc<Ingress>]) -> Cache {
    let logins = Vec::from_iter(own.iter().filter_map(|one| {
        let (options, _) = Options::read(&one.object_name().namespace, one);
        Url::parse(options.text(Key::AuthUrl)?).ok()?.host
    }));
    let mut own_hosts = BTreeSet::from_iter(own.iter().flat_map(|one| hosts(one)));
    own_hosts.extend(logins.iter().map(String::as_str));
    let mut few = cache.clone();
    few.ingresses = Table::default();
    // Without classes, no Gateway is compiled.
    few.gateway_classes = Table::default();
    for other in cache
        .ingresses
        .iter()
        .filter(|other| !hosts(other).is_disjoint(&own_hosts))
    {
        few.ingresses.set(other.object_name(), Some(other.clone()));
    }
    few
}

/// A rule without a host has the empty one, and so has an Ingress without rules.
fn hosts(ingress: &Ingress) -> BTreeSet<&str> {
    let rules = ingress.spec.iter().flat_map(|spec| &spec.rules).flatten();
    let mut hosts = BTreeSet::from_iter(rules.map(|rule| rule.host.as_deref().unwrap_or_default()));
    if hosts.is_empty() {
        hosts.insert("");
    }
    hosts
}
