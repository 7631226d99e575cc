//! BackendTLSPolicies: which one holds for a port of a Service, and their statuses.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use fairlead_api::gateway::{BackendTLSPolicy, CONTROLLER, GROUP, Reference};
use fairlead_objects::{Cache, ObjectName};
use fairlead_proto_proxy::UpstreamTls;
use serde_json::{Value, json};

use super::{
    GATEWAY,
    condition::{Conditions, Problem},
    created,
    input::Reader,
    links::Links,
    reference,
};
use crate::{ServicePort, Source, authorities::Trust};

/// The API's limit on `status.ancestors`.
const ANCESTORS_MAX: usize = 16;

/// A Service, and a Gateway that has a route to it.
pub(super) type Use = (ObjectName, ObjectName);

/// A Service, and the name of a port if only that is meant.
type Target = (ObjectName, Option<String>);

#[derive(Default)]
pub(super) struct Policies {
    compiled: BTreeMap<Source, Policy>,
    /// The policies of each Service.
    targets: Links<ObjectName>,
    /// The policies of each target, with the times of their creation.
    rivals: BTreeMap<Target, BTreeSet<(i64, Source)>>,
    /// The routes behind each use.
    uses: Links<Use>,
}

pub(super) struct Policy {
    pub(super) name: ObjectName,
    /// If the policy is invalid, its targets get no requests.
    pub(super) tls: Result<UpstreamTls, Problem>,
    /// The authorities that `tls` still lacks.
    pub(super) trust: Trust,
    unresolved: Option<Problem>,
    object: Arc<BackendTLSPolicy>,
}

impl Policies {
    /// Compiles a policy again. Returns the Services that it names or named.
    pub(super) fn update(
        &mut self,
        source: &Source,
        reader: &mut Reader<'_>,
    ) -> BTreeSet<ObjectName> {
        let cache = reader.cache;
        if let Some(earlier) = self.compiled.remove(source) {
            let rival = (created(&earlier.object.metadata), source.clone());
            for (service, section) in earlier.targets() {
                let target = (service, section.map(str::to_owned));
                let rivals = self.rivals.entry(target.clone()).or_default();
                rivals.remove(&rival);
                if rivals.is_empty() {
                    self.rivals.remove(&target);
                }
            }
        }
        let Some(object) = cache.backend_tls_policies.get(&source.name) else {
            return self.targets.set(source, BTreeSet::new());
        };
        let policy = Policy::compile(source, object, reader);
        for (service, section) in policy.targets() {
            let rivals = self.rivals.entry((service, section.map(str::to_owned)));
            let rival = (created(&object.metadata), source.clone());
            rivals.or_default().insert(rival);
        }
        let services = policy.targets().map(|(service, _)| service).collect();
        self.compiled.insert(source.clone(), policy);
        self.targets.set(source, services)
    }

    /// Replaces the uses of a route. Returns the Services of the earlier and the new ones.
    pub(super) fn set_uses(&mut self, route: &Source, uses: BTreeSet<Use>) -> Vec<ObjectName> {
        let uses = self.uses.set(route, uses);
        uses.into_iter().map(|(service, _)| service).collect()
    }

    /// A policy for the port itself comes before one for the whole Service.
    pub(super) fn of_port(&self, port: &ServicePort) -> Option<&Policy> {
        let of_port = self.winner(&port.service, Some(&port.port_name));
        of_port.or_else(|| self.winner(&port.service, None))
    }

    /// The statuses of these Services' policies.
    pub(super) fn statuses(
        &self,
        services: &BTreeSet<ObjectName>,
        cache: &Cache,
    ) -> Vec<(Source, Option<Value>)> {
        let sources = services
            .iter()
            .flat_map(|service| self.targets.sources(service));
        let sources = BTreeSet::from_iter(sources).into_iter();
        sources
            .map(|source| (source.clone(), self.status(source, cache)))
            .collect()
    }

    /// `None` if the policy is gone, or if we neither have nor had anything to say about it.
    pub(super) fn status(&self, source: &Source, cache: &Cache) -> Option<Value> {
        let policy = self.compiled.get(source)?;
        let mut gateways: BTreeMap<&ObjectName, Option<Problem>> = BTreeMap::new();
        for (service, section) in policy.targets() {
            let refusal = self.refusal(policy, &service, section, cache);
            let uses = self
                .uses
                .keys_from((service.clone(), ObjectName::default()));
            for (_, gateway) in uses.take_while(|(used, _)| *used == service) {
                let first = gateways.entry(gateway).or_default();
                *first = first.take().or_else(|| refusal.clone());
            }
        }
        let reports = &policy.object.reports;
        if gateways.is_empty() && reports.own_position.is_none() {
            return None;
        }
        let own = gateways.into_iter().map(|(gateway, refusal)| {
            let mut conditions = Conditions::at(policy.object.metadata.generation);
            conditions.add_unless("Accepted", refusal.as_ref());
            conditions.add_unless("ResolvedRefs", policy.unresolved.as_ref());
            json!({
                "ancestorRef": {"group": GROUP, "kind": GATEWAY, "namespace": gateway.namespace, "name": gateway.name},
                "controllerName": CONTROLLER,
                "conditions": conditions.list,
            })
        });
        Some(json!({"ancestors": reports.with(own, ANCESTORS_MAX)}))
    }

    /// The oldest policy with exactly this target, and among those the first by name.
    fn winner(&self, service: &ObjectName, section: Option<&str>) -> Option<&Policy> {
        let target = (service.clone(), section.map(str::to_owned));
        let (_, oldest) = self.rivals.get(&target)?.first()?;
        self.compiled.get(oldest)
    }

    fn refusal(
        &self,
        policy: &Policy,
        service: &ObjectName,
        section: Option<&str>,
        cache: &Cache,
    ) -> Option<Problem> {
        let spec = cache
            .services
            .get(service)
            .and_then(|service| service.spec.as_ref());
        let mut ports = spec
            .into_iter()
            .flat_map(|spec| spec.ports.iter().flatten());
        if let Some(section) = section
            && !ports.any(|port| port.name.as_deref() == Some(section))
        {
            let message = format!("Service {service} has no port {section:?}");
            return Some(Problem::new("TargetNotFound", message));
        }
        if let Some(winner) = self
            .winner(service, section)
            .filter(|winner| winner.name != policy.name)
        {
            let message = format!(
                "the older BackendTLSPolicy {} has the same target",
                winner.name
            );
            return Some(Problem::new("Conflicted", message));
        }
        policy.tls.as_ref().err().cloned()
    }
}

impl Policy {
    fn compile(source: &Source, object: &Arc<BackendTLSPolicy>, reader: &mut Reader<'_>) -> Self {
        let (spec, validation) = (&object.spec, &object.spec.validation);
        let (trust, unresolved) = reference::authorities(
            reader,
            source,
            &validation.ca_certificate_refs,
            "InvalidKind",
        );
        let well_known = validation.well_known_ca_certificates.as_deref();
        let options = (!spec.options.is_empty()).then_some("spec.options");
        let tls = if let Some(field) = object
            .unknown_fields
            .first()
            .map(String::as_str)
            .or(options)
        {
            Err(Problem::unsupported("Invalid", field))
        } else if well_known.is_some_and(|name| name != "System") {
            Err(Problem::new(
                "Invalid",
                "wellKnownCACertificates must be System",
            ))
        } else if well_known.is_none() && trust.is_empty() {
            Err(Problem::new(
                "NoValidCACertificate",
                "no authority in caCertificateRefs is usable",
            ))
        } else {
            let names = validation.subject_alt_names.iter();
            let names = names.map(|name| match name.r#type.as_str() {
                "URI" => name.uri.clone(),
                _ => name.hostname.clone(),
            });
            Ok(UpstreamTls {
                server_name: validation.hostname.clone(),
                system_authorities: well_known.is_some(),
                subject_names: names.collect(),
                ..UpstreamTls::default()
            })
        };
        Self {
            name: source.name.clone(),
            tls,
            trust,
            unresolved,
            object: Arc::clone(object),
        }
    }

    /// Its Services, each with the name of a port if it names one.
    fn targets(&self) -> impl Iterator<Item = (ObjectName, Option<&str>)> {
        let is_service = |target: &&Reference| {
            target.group.as_deref().is_none_or(str::is_empty)
                && target.kind.as_deref() == Some("Service")
        };
        let targets = self.object.spec.target_refs.iter().filter(is_service);
        targets.map(|target| {
            let service = ObjectName::new(&self.name.namespace, &target.name);
            (service, target.section_name.as_deref())
        })
    }
}
