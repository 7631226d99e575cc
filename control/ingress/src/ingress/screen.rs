//! What it takes to read an Ingress, told by arithmetic from its spec and its annotations.

use std::collections::BTreeMap;

use fairlead_api::{
    ingress::{Key, Options, Path},
    kinds,
};
use fairlead_objects::{Cache, ObjectName};
use k8s_openapi::api::networking::v1::{Ingress, IngressSpec};

use super::{
    aliases::Inherited,
    lookup::Need,
    reading::{created, wildcard_for},
};
use crate::{
    budget::{Cost, ITEM_BYTES},
    expansion::{ELEMENT_BYTES, PATTERN_BYTES},
};

/// The annotations of which each host gets a copy.
const OF_EACH_HOST: [Key; 5] = [
    Key::ServerSnippet,
    Key::AppRoot,
    Key::AuthUrl,
    Key::AuthSignin,
    Key::AuthResponseHeaders,
];

pub(super) fn cost(ingress: &Ingress, inherited: &[Inherited<'_>], cache: &Cache) -> Cost {
    let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default();
    let (options, _) = Options::read(namespace, ingress);
    let none = IngressSpec::default();
    let spec = ingress.spec.as_ref().unwrap_or(&none);
    let annotations: usize = options.keys().map(|key| bytes_of(&options, key)).sum();
    // Each rule of a canary compares its guards with those of another Ingress.
    let of_rule = ITEM_BYTES + usize::from(options.is_on(Key::Canary)) * annotations;
    let copied = OF_EACH_HOST.map(|key| bytes_of(&options, key));
    let of_host = ITEM_BYTES + of_rule + copied.iter().sum::<usize>();
    let (mut hosts, mut patterns) = (BTreeMap::new(), 0);
    for rule in spec.rules.iter().flatten() {
        let host = rule.host.as_deref().unwrap_or_default();
        let bytes = hosts.entry(host).or_insert(of_host);
        for path in rule.http.iter().flat_map(|http| &http.paths) {
            let text = path.path.as_deref().unwrap_or_default();
            // Such a path may bring a second rule, which redirects to it.
            let has_slash =
                path.path_type == "ImplementationSpecific" && text != "/" && text.ends_with('/');
            *bytes += (1 + usize::from(has_slash)) * (of_rule + text.len());
            patterns += usize::from(Path::is_pattern(path, &options));
        }
    }
    let entries = spec.tls.as_ref().map_or(0, Vec::len);
    let aliases = options.list(Key::ServerAlias).map_or(0, <[String]>::len);
    let original = hosts.iter().find(|(host, _)| !host.is_empty());
    let of_alias = original.map_or(0, |(_, bytes)| bytes + entries * ITEM_BYTES);
    let originals = inherited.iter().filter_map(|one| hosts.get(one.original));
    let of_inherited: usize = originals.map(|bytes| bytes + entries * ITEM_BYTES).sum();
    let snippets = options.keys().filter_map(|key| options.snippet(key));
    patterns += snippets
        .map(|one| one.locations.len() + one.rewrites.len())
        .sum::<usize>();
    let of_hosts = hosts.values().sum::<usize>() + tls_uses(spec, &hosts) * ITEM_BYTES;
    let twins = usize::from(options.is_on(Key::WwwRedirect));
    let files = needs(&options, namespace).filter_map(|need| match need {
        Need::Secret(name) => cache.others.get(&name.key(&kinds::SECRET)),
        Need::ConfigMap(name) => cache.others.get(&name.key(&kinds::CONFIG_MAP)),
        _ => None,
    });
    Cost {
        closed: of_host
            + annotations
            + (1 + twins) * of_hosts
            + aliases * of_alias
            + of_inherited
            + patterns * PATTERN_BYTES
            + files.map(|json| json.len()).sum::<usize>(),
        ..Cost::of(created(ingress), 0)
    }
}

/// The Secrets and ConfigMaps of which the Ingress decodes its own copy.
pub(super) fn needs<'a>(options: &'a Options, namespace: &'a str) -> impl Iterator<Item = Need> {
    let named = move |key: Key| {
        // A tenant's Ingress gets no Secret of another namespace.
        let name = options.text(key).filter(|name| !name.contains('/'))?;
        Some(ObjectName::new(namespace, name))
    };
    let secrets = [Key::AuthSecret, Key::AuthTlsSecret, Key::ProxySslSecret];
    let secrets = secrets.into_iter().filter_map(named).map(Need::Secret);
    secrets.chain(named(Key::CustomHeaders).map(Need::ConfigMap))
}

fn bytes_of(options: &Options, key: Key) -> usize {
    let items = options.list(key).unwrap_or_default().iter();
    let items = items.map(|item| ELEMENT_BYTES + item.len());
    let locations = options
        .snippet(key)
        .into_iter()
        .flat_map(|one| &one.locations);
    let locations = locations.map(|one| ITEM_BYTES + one.path.text().len() + one.url.len());
    options.text(key).map_or(0, str::len) + items.chain(locations).sum::<usize>()
}

/// How often an entry of `spec.tls` applies to a host.
fn tls_uses(spec: &IngressSpec, hosts: &BTreeMap<&str, usize>) -> usize {
    let mut covered: BTreeMap<String, usize> = BTreeMap::new();
    for wildcard in hosts.keys().filter_map(|host| wildcard_for(host)) {
        *covered.entry(wildcard).or_default() += 1;
    }
    let uses = spec.tls.iter().flatten().map(|tls| {
        let listed = tls.hosts.as_deref().unwrap_or_default();
        let uses = (listed.iter()).map(|name| covered.get(name).copied().unwrap_or(1));
        1 + usize::from(listed.is_empty()) * hosts.len() + uses.sum::<usize>()
    });
    uses.sum()
}
