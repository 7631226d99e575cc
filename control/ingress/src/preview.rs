//! What would become of one Ingress, for a dry run.

use std::collections::BTreeSet;

use fairlead_api::ingress::{Key, Options, Url};
use fairlead_objects::{Cache, Object, ObjectName, Table};
use k8s_openapi::api::networking::v1::Ingress;

use crate::{Compiler, Notice, Source};

/// The notices that an Ingress of `cache` gets. Only the Ingresses with a host of its rules or of its `auth-url` are
/// compiled with it, so this cannot tell whether it fits into the proxies' budget.
pub fn preview(cache: &Cache, name: &ObjectName) -> Vec<Notice> {
    let Some(own) = cache.ingresses.get(name) else {
        return Vec::new();
    };
    let (options, _) = Options::read(&name.namespace, own);
    let login = options
        .text(Key::AuthUrl)
        .and_then(|url| Url::parse(url).ok()?.host);
    let (mut own_hosts, mut few) = (hosts(own), cache.clone());
    own_hosts.extend(login.as_deref());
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
    let source = Source {
        kind: "Ingress",
        name: name.clone(),
    };
    let notices = Compiler::default()
        .update(&few)
        .notices
        .get(&source)
        .cloned();
    notices.unwrap_or_default()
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
