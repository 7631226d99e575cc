//! Turns the `backendRefs` of one route into upstreams.

use std::collections::BTreeSet;

use fairlead_api::gateway::Reference;
use fairlead_objects::ObjectName;

use super::{
    TLS_ROUTE,
    condition::Problem,
    front::Identity,
    input::{Input, Reader},
    policy::Policies,
    reference::{self, NOT_PERMITTED},
};
use crate::{
    Source, keys,
    part::Part,
    service::{self, Found, Wanted},
};

/// How a listener reaches backends. A route needs separate items for listeners that differ in it.
#[derive(Clone, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Approach {
    /// Whether the client's own TLS reaches the backend, so that no policy applies.
    pub(super) passes_through: bool,
    pub(super) identity: Identity,
}

pub(super) struct Backends<'a, 'c> {
    pub(super) approach: Approach,
    /// The upstreams so far.
    pub(super) part: Part,
    /// The Services to which a policy would apply.
    pub(super) services: BTreeSet<ObjectName>,
    /// The first reference that cannot be used.
    pub(super) unresolved: Option<Problem>,
    route: &'a Source,
    reader: &'a mut Reader<'c>,
    policies: &'a Policies,
}

impl<'a, 'c> Backends<'a, 'c> {
    pub(super) fn new(
        route: &'a Source,
        reader: &'a mut Reader<'c>,
        policies: &'a Policies,
    ) -> Self {
        Self {
            approach: Approach::default(),
            part: Part::default(),
            services: BTreeSet::new(),
            unresolved: None,
            route,
            reader,
            policies,
        }
    }

    /// The Service's port for "TCP" or "UDP".
    pub(super) fn find(&mut self, backend: &Reference, protocol: &str) -> Option<Found> {
        match self.resolve(backend, protocol) {
            Ok(found) => Some(found),
            Err(problem) => {
                self.unresolved.get_or_insert(problem);
                None
            }
        }
    }

    /// The upstream's key. `None` if the backend's requests must fail.
    pub(super) fn upstream(&mut self, backend: &Reference) -> Option<String> {
        let found = self.find(backend, "TCP")?;
        let (mut upstream, mut variant) = (found.upstream(), Vec::new());
        let mut trust = None;
        let is_http = self.route.kind != TLS_ROUTE;
        if is_http && (found.is_h2c() || found.app_protocol == "grpc") {
            upstream.http2 = true;
            variant.push("h2c".to_owned());
        }
        if !self.approach.passes_through {
            let service = &found.port.service;
            self.reader.read(Input::Policies(service.clone()));
            self.services.insert(service.clone());
            if let Some(policy) = self.policies.of_port(&found.port) {
                let Ok(mut tls) = policy.tls.clone() else {
                    let name = &policy.name;
                    return self.refuse(format!(
                        "BackendTLSPolicy {name} is not accepted: see its status"
                    ));
                };
                variant.push(format!("BackendTLSPolicy/{}", policy.name.name));
                match &self.approach.identity {
                    Identity::Anonymous => {}
                    Identity::Certificate(key) => {
                        variant.push(key.clone());
                        tls.client_certificate = key.clone();
                    }
                    Identity::Unusable => {
                        let message = "a Gateway's tls.backend.clientCertificateRef is unusable: see its status";
                        return self.refuse(message.to_owned());
                    }
                }
                (upstream.tls, trust) = (Some(tls), Some(policy.trust.clone()));
            } else if is_http && needs_tls(&found.app_protocol) {
                let (name, protocol) = (&upstream.name, &found.app_protocol);
                let message =
                    format!("{name} has the appProtocol {protocol}: add a BackendTLSPolicy for it");
                return self.refuse(message);
            }
        }
        let key = keys::upstream(&found.port, &variant.join("/"));
        (self.part.trusts).extend(trust.map(|trust| (key.clone(), trust)));
        Some(self.part.add_upstream(key, upstream, found.port))
    }

    /// Notes why the proxy cannot speak TLS to a backend. Always `None`.
    fn refuse(&mut self, message: String) -> Option<String> {
        self.unresolved
            .get_or_insert(Problem::new("UnsupportedProtocol", message));
        None
    }

    fn resolve(&mut self, backend: &Reference, protocol: &str) -> Result<Found, Problem> {
        let (name, _) = reference::follow(
            self.reader,
            self.route,
            backend,
            &["Service"],
            "InvalidKind",
        )?;
        if !self
            .reader
            .share_a_vpc(&self.route.name.namespace, &name.namespace)
        {
            let message = format!("Service {name} is in another VPC: move the route into that VPC");
            return Err(Problem::new(NOT_PERMITTED, message));
        }
        let cache = self.reader.read(Input::Service(name.clone()));
        let port = Wanted::Number(backend.port.unwrap_or_default().into());
        service::find(cache, &name, port, protocol)
            .map_err(|why| Problem::new("BackendNotFound", why))
    }
}

fn needs_tls(app_protocol: &str) -> bool {
    app_protocol == "kubernetes.io/wss" || app_protocol.eq_ignore_ascii_case("https")
}
