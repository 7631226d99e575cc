//! The servers that a workload's settings name. They tell traffic that is meant from a library's or a scanner's guess.

use std::{cell::Cell, collections::BTreeMap, sync::Arc};

use fairlead_store::Key;
use k8s_openapi::api::core::v1::{PodSpec, Service};
use serde::Deserialize;

use super::{
    CANDIDATES_MAX, Survey, name,
    ports::ports,
    workloads::{Workload, declared_ports},
};
use crate::{
    checks::{
        address::{addresses, has_host, has_port},
        workload::containers,
    },
    remedy::{kubectl, word},
};

/// Of a workload's ConfigMaps, and of the bytes of each value.
const MAPS_MAX: usize = 8;
const VALUE_BYTES_MAX: usize = 64 << 10;
/// Of all its settings. A round searches thousands of times, and a namespace chooses the sizes.
const SEARCHED_BYTES_MAX: usize = 256 << 10;
/// How many workloads are asked whether they call a Service.
const CALLERS_MAX: usize = 50;

/// Where a workload's settings have a text.
pub(super) enum Location {
    Variable(String, String),
    ConfigMap(String),
    /// A finding must not quote what it holds.
    Secret(String),
    Arguments,
    Command,
    HostAliases,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Stored {
    data: BTreeMap<String, String>,
    spec: Option<PodSpec>,
}

impl Location {
    /// Such as `its variable API`.
    pub(super) fn title(&self) -> String {
        match self {
            Self::Variable(name, _) => format!("its variable {name}"),
            Self::ConfigMap(name) => format!("its ConfigMap {name}"),
            Self::Secret(name) => format!("its Secret {name}"),
            Self::Arguments | Self::Command => "its command".to_owned(),
            Self::HostAliases => "its field hostAliases".to_owned(),
        }
    }

    /// `text`, unless that may be a part of a Secret. Then `instead`.
    pub(super) fn quote<'t>(&self, text: &'t str, instead: &'t str) -> &'t str {
        match self {
            Self::Secret(_) => instead,
            _ => text,
        }
    }

    /// The remedy that puts `new` in the place of `old`. A value that may hold a password is not repeated.
    pub(super) fn replace(
        &self,
        client: &Workload<'_>,
        what: &str,
        old: &str,
        new: &str,
    ) -> String {
        let Self::Variable(variable, value) = self else {
            return format!("{what} in {}.", self.title());
        };
        // A host may be called like its scheme.
        let (scheme, rest) = value.split_at(value.find("://").map_or(0, |at| at + 3));
        let fixed = format!("{scheme}{}", rest.replacen(old, new, 1));
        let rest = fixed.split_once("://").map_or(&fixed[..], |(_, it)| it);
        let is_plain =
            fixed != *value && word(&fixed) == fixed && !rest.trim_end_matches('/').contains('/');
        let (command, value) = (
            kubectl("set env", &client.subject()),
            if is_plain { &fixed } else { "VALUE" },
        );
        format!("{what}: `{command} {}={value}`.", word(variable))
    }
}

impl<'a> Survey<'a> {
    /// The first of a workload's settings that `fits`. Of a Secret, it gets only the addresses.
    pub(super) fn setting(
        &self,
        client: &Workload<'a>,
        fits: impl Fn(&str) -> bool,
    ) -> Option<Location> {
        let key = |plural: &str, name: &str| Key::object("", plural, Some(client.namespace), name);
        // The cache has pods without their settings.
        let whole: Option<Arc<Stored>> = (client.subject().kind == "Pod")
            .then(|| {
                self.facts
                    .memo
                    .parse(&self.facts.snapshot.get(&key("pods", client.name))?.value)
            })
            .flatten();
        let spec = whole
            .as_ref()
            .and_then(|it| it.spec.as_ref())
            .or(client.spec)?;
        let left = Cell::new(SEARCHED_BYTES_MAX);
        let fits = |text: &String| {
            let is_searched = text.len() <= VALUE_BYTES_MAX.min(left.get());
            left.set(left.get() - if is_searched { text.len() } else { 0 });
            is_searched && fits(text)
        };
        let variables = || containers(spec).flat_map(|it| it.env.iter().flatten());
        // A list of the hosts that need no proxy names none that is called.
        let mut telling = variables().filter(|it| !it.name.eq_ignore_ascii_case("no_proxy"));
        let variable = telling.find_map(|it| {
            let value = it.value.as_ref().filter(|value| fits(value))?;
            Some(Location::Variable(it.name.clone(), value.clone()))
        });
        let has = |list: &Option<Vec<String>>| list.iter().flatten().any(fits);
        let in_maps = || {
            let single = variables()
                .filter_map(|it| Some(&it.value_from.as_ref()?.config_map_key_ref.as_ref()?.name));
            let sources = containers(spec).flat_map(|it| it.env_from.iter().flatten());
            let all = sources.filter_map(|it| Some(&it.config_map_ref.as_ref()?.name));
            let mounted = spec
                .volumes
                .iter()
                .flatten()
                .filter_map(|it| Some(&it.config_map.as_ref()?.name));
            let mut names = Vec::from_iter(mounted.chain(all).chain(single));
            names.dedup();
            names.into_iter().take(MAPS_MAX).find_map(|name| {
                let json = self.objects.others.get(&key("configmaps", name))?;
                let map = self.facts.memo.parse::<Stored>(json)?;
                map.data
                    .values()
                    .any(fits)
                    .then(|| Location::ConfigMap(name.clone()))
            })
        };
        let in_secrets = || {
            let single =
                variables().filter_map(|it| it.value_from.as_ref()?.secret_key_ref.as_ref());
            let sources = containers(spec).flat_map(|it| it.env_from.iter().flatten());
            let all = sources.filter_map(|it| Some(&it.secret_ref.as_ref()?.name));
            let volumes = spec.volumes.iter().flatten();
            let mounted = volumes.filter_map(|it| it.secret.as_ref()?.secret_name.as_ref());
            let whole = all.chain(mounted).map(|name| (name, None));
            let named = whole.chain(single.map(|it| (&it.name, Some(&it.key))));
            named.take(2 * MAPS_MAX).find_map(|(name, wanted)| {
                let hidden = self.facts.hidden_addresses(client.namespace, name)?;
                let mut read = hidden
                    .0
                    .iter()
                    .filter(|it| wanted.is_none_or(|key| *key == it.0));
                read.any(|it| fits(&it.1))
                    .then(|| Location::Secret(name.clone()))
            })
        };
        let mut aliases = spec.host_aliases.iter().flatten();
        variable
            .or_else(in_maps)
            .or_else(|| {
                containers(spec)
                    .any(|it| has(&it.args))
                    .then_some(Location::Arguments)
            })
            .or_else(|| {
                containers(spec)
                    .any(|it| has(&it.command))
                    .then_some(Location::Command)
            })
            .or_else(|| {
                aliases
                    .any(|it| fits(&it.ip))
                    .then_some(Location::HostAliases)
            })
            .or_else(in_secrets)
    }

    /// Where `client` names a Service.
    pub(super) fn naming(&self, client: &Workload<'a>, service: &Service) -> Option<Location> {
        let namespace = service.metadata.namespace.as_deref()?;
        let (short, long) = (name(service), format!("{}.{namespace}", name(service)));
        self.setting(client, |text| {
            has_host(text, &long) || (client.namespace == namespace && has_host(text, short))
        })
    }

    /// Where `client` names a server outside the cluster at `port`.
    pub(super) fn naming_outside(&self, client: &Workload<'a>, port: i32) -> Option<Location> {
        let Some((_, scheme)) = [(80, "http://"), (443, "https://")]
            .into_iter()
            .find(|it| it.0 == port)
        else {
            // The members of a group keep trying the addresses of pods that have gone.
            let services = self
                .objects
                .services
                .in_namespace(client.namespace)
                .take(CANDIDATES_MAX);
            let mut selecting =
                services.filter(|it| it.spec.as_ref().is_some_and(|it| it.selector.is_some()));
            let is_inside = declared_ports(client.spec).any(|it| it.container_port == port)
                || selecting.any(|it| ports(it).iter().any(|it| it.port == port));
            return self.setting(client, |text| !is_inside && has_port(text, port));
        };
        // Programs are told their own public URL.
        let is_own = |host: &str| {
            let ingresses = self
                .objects
                .ingresses
                .in_namespace(client.namespace)
                .take(CANDIDATES_MAX);
            let mut rules = ingresses
                .flat_map(|it| &it.spec)
                .flat_map(|it| it.rules.iter().flatten());
            rules.any(|it| it.host.as_deref() == Some(host))
        };
        self.setting(client, |text| {
            // A file has many URLs that nobody calls, so the whole value must be one.
            let first = text.starts_with(scheme).then(|| addresses(text));
            let host = first.and_then(|all| {
                Some(
                    all.first()
                        .filter(|it| it.port.is_none_or(|it| i32::from(it) == port))?
                        .host,
                )
            });
            host.is_some_and(|it| it.contains('.') && !it.contains(".svc") && !is_own(it))
        })
    }

    /// A workload of the Service's namespace that names it, among those that `fit`.
    pub(super) fn caller(
        &self,
        service: &'a Service,
        fits: impl Fn(&Workload<'a>) -> bool,
    ) -> Option<Workload<'a>> {
        let all = self.workloads(service.metadata.namespace.as_deref()?);
        let mut running = all
            .take(CALLERS_MAX)
            .filter(|it| !it.is_resting && fits(it));
        running.find(|it| self.naming(it, service).is_some())
    }
}
