//! The variables that name a rule's Ingress and Service.

use fairlead_api::ingress::{Finding, Key, RuleNames};
use fairlead_proto_proxy::Route;
use k8s_openapi::api::networking::v1::IngressBackend;

use super::{Reading, Rule};

impl Reading {
    /// As in ingress-nginx, a port that is given by its name keeps that.
    pub(super) fn keep_service(&mut self, id: &str, given: &IngressBackend) {
        let Some(service) = &given.service else {
            return;
        };
        let port = service.port.as_ref().and_then(|port| {
            let number = port.number.filter(|number| *number > 0);
            number
                .map(|number| number.to_string())
                .or_else(|| port.name.clone())
        });
        let names = [service.name.clone(), port.unwrap_or_default()];
        self.services.insert(id.to_owned(), names);
    }

    pub(super) fn check_vhost(&self) -> Option<Finding> {
        let text = self.options.text(Key::UpstreamVhost)?;
        let rules = self.hosts.values().flat_map(|request| &request.rules);
        let mut all = rules
            .filter(|rule| rule.forwards())
            .map(|rule| self.names(rule));
        let unfit = all.find(|names| !names.make_authority(text))?.fill(text);
        let why = format!(
            "{unfit:.300} is no host with an optional port; give each backend a Service and a port's number"
        );
        Some(Finding::new(true, &Key::UpstreamVhost.field(), &why))
    }

    /// Replaces the variables in the headers of the route for `rule`.
    pub(in crate::ingress) fn fill_names(&self, rule: &Rule, route: &mut Route) {
        let Some(filters) = &mut route.filters else {
            return;
        };
        let names = self.names(rule);
        let changes = (filters.request_headers.iter_mut()).chain(&mut filters.response_headers);
        let values = changes
            .flat_map(|all| &mut all.templates)
            .map(|one| &mut one.value);
        for text in values.chain(filters.rewrite.as_mut().map(|one| &mut one.hostname)) {
            *text = names.fill(text);
        }
    }

    fn names(&self, rule: &Rule) -> RuleNames<'_> {
        let service = rule
            .id
            .split('@')
            .next()
            .and_then(|id| self.services.get(id));
        let (service, port) =
            service.map_or(("", ""), |[name, port]| (name.as_str(), port.as_str()));
        let ingress = self.name();
        RuleNames([
            ingress.namespace.as_str(),
            ingress.name.as_str(),
            service,
            port,
        ])
    }
}
