//! The rules and the targets of an Ingress that stands for a route of an IngressRoute.

use std::sync::Arc;

use fairlead_api::ingress::{
    Finding, MIDDLEWARES, PRIORITY, Path, anywhere, at_start, check_pattern,
    route::{self, Condition, Route, Term},
};
use fairlead_objects::annotation;
use fairlead_proto_proxy::{Field, Match, Target};
use k8s_openapi::api::networking::v1::Ingress;
use prost::Message;

use super::{Action, Rank, Reading, Rule};
use crate::ingress::{backend::Backend, class::HTTPS, lookup::Lookup, profile, routes};

impl Reading {
    /// The annotation by which a stored Ingress ranks among routes.
    pub(super) fn read_priority(&mut self, ingress: &Ingress) -> Option<Finding> {
        let given: i64 = annotation(ingress, PRIORITY)?.trim().parse().ok()?;
        self.priority = Some(given).filter(|priority| *priority != 0);
        let why = "it counts only in a class with the profile traefik";
        (!self.imitates_traefik)
            .then(|| Finding::new(false, &format!("metadata.annotations[{PRIORITY}]"), why))
    }

    /// Returns what stops the route.
    pub(super) fn read_terms(&mut self, route: &Route) -> Option<Finding> {
        self.priority = Some(route.priority);
        self.closes_hosts = route.closes_hosts;
        let mut problem = route.problem.clone();
        // Only a refusal counts as a guard, which other spellings of the path cannot pass.
        let action = if route.only_refuses() && self.options.middlewares().is_empty() {
            Action::Refuse(routes::UNAVAILABLE)
        } else {
            // The template gets the targets.
            Action::Forward(Backend::Missing)
        };
        for (index, term) in route.terms.iter().enumerate() {
            let (path, conditions) = matching(term).unwrap_or_else(|rule| {
                let field = format!("{}.match", self.route_field());
                problem.get_or_insert((field, format!("each pattern {rule}")));
                let plain = term
                    .path
                    .clone()
                    .filter(|path| !matches!(path, Path::Pattern(_)));
                (plain.unwrap_or_else(Path::root), Match::default())
            });
            let request = self.hosts.entry(term.host.clone()).or_default();
            request.rules.push(Rule {
                id: format!("0.{index}"),
                rank: Rank::Route,
                path,
                action: action.clone(),
                is_rewritten: false,
                conditions: Some(Arc::new(conditions)),
            });
        }
        for remark in &route.remarks {
            self.note("Ignored", remark.clone());
        }
        problem.map(|(field, why)| Finding::new(true, &field, &why))
    }

    /// Call it once all else is read.
    pub(super) fn complete_route(&mut self, route: &Route, lookup: &mut Lookup<'_>) {
        if !self.is_refused {
            self.read_services(route, lookup);
        }
        self.reword_for_route();
    }

    fn read_services(&mut self, route: &Route, lookup: &mut Lookup<'_>) {
        for (index, given) in route.services.iter().enumerate() {
            let found = lookup.traefiks_backend(route::KIND, &given.namespace, &given.backend);
            let backend = found.unwrap_or_else(|why| {
                let field = self.route_field();
                self.note("BadBackend", format!("{field}.services[{index}]: {why}"));
                Backend::Missing
            });
            let mut speech = self.speech.clone();
            let is_at_443 =
                matches!(backend, Backend::External { port, .. } if port == i32::from(HTTPS));
            if route.scheme == "https" || (route.scheme.is_empty() && is_at_443) {
                speech.tls.get_or_insert_default();
            }
            speech.http2 |= route.scheme == "h2c";
            speech.is_open &= route.scheme.is_empty();
            let target = Target {
                upstream: profile::with_traefiks_scheme(backend).add_to(&mut self.part, &speech),
                weight: given.weight,
                filters: None,
            };
            self.copied_bytes += route.terms.len() * target.encoded_len();
            self.template.targets.push(target);
        }
    }

    /// Makes the notices name the fields of the IngressRoute.
    fn reword_for_route(&mut self) {
        let annotation = format!("metadata.annotations[{MIDDLEWARES}]");
        let middlewares = format!("{}.middlewares", self.route_field());
        for notice in &mut self.notices {
            let message = notice.message.replacen(&annotation, &middlewares, 1);
            let message = message.replacen("spec.tls[0]", "spec.tls", 1);
            notice.message = message.replacen("the Ingress is not", "the route is not", 1);
        }
    }

    fn route_field(&self) -> String {
        let at = self.name().name.split(':').nth(1).unwrap_or_default();
        format!("spec.routes[{at}]")
    }
}

/// A term's path, and its other demands. The error is the rule that a pattern breaks.
fn matching(term: &Term) -> Result<(Path, Match), String> {
    let path = match term.path.clone() {
        Some(Path::Pattern(given)) => {
            let text = format!("(?-i:.*(?:{given}))");
            check_pattern(&given, &at_start(&text))?;
            Path::Pattern(text)
        }
        path => path.unwrap_or_else(Path::root),
    };
    let exception = |one: &Term| {
        let (path, conditions) = matching(one)?;
        let path = one.path.is_some().then(|| routes::path_match(path));
        Ok::<_, String>(Match { path, ..conditions })
    };
    let conditions = Match {
        client_network: term.client.clone(),
        unless: term
            .unless
            .iter()
            .map(exception)
            .collect::<Result<_, _>>()?,
        method: term.method.clone(),
        headers: term.headers.iter().map(field).collect::<Result<_, _>>()?,
        query: term.query.iter().map(field).collect::<Result<_, _>>()?,
        ..Match::default()
    };
    Ok((path, conditions))
}

fn field(given: &Condition) -> Result<Field, String> {
    let mut value = given.value.clone();
    if given.is_pattern {
        value = anywhere(&given.value);
        check_pattern(&given.value, &value)?;
    }
    Ok(Field {
        name: given.name.clone(),
        value,
        is_pattern: given.is_pattern,
    })
}
