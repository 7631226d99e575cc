//! Connections that pods keep trying in vain, and the setting that misleads them.

use std::{collections::HashMap, net::IpAddr};

use fairlead_api::{doctor::Check, shares::sort_in_turns};
use fairlead_objects::Object;
use fairlead_views::{doctor::Subject, vitals::DeadEnd};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::{
    api::core::v1::{Service, ServicePort},
    apimachinery::pkg::util::intstr::IntOrString,
};
use serde_json::json;

use super::{
    CANDIDATES_MAX, Survey, is_headless, is_ready, name,
    ports::ports,
    set,
    settings::Location,
    workloads::{Workload, declared_ports},
};
use crate::{
    checks::address::{addresses, has_host, has_port},
    remedy::{kubectl, patch},
    symptom::{Symptom, subject_of},
};

/// Each costs a search of its client's settings, and a node chooses what it reports.
const DEAD_ENDS_MAX: usize = 100;
/// For a server that may only be starting.
const STARTING_GRACE: SignedDuration = SignedDuration::from_mins(2);

struct Case<'a, 's> {
    survey: &'s Survey<'a>,
    end: &'a DeadEnd,
    client: Workload<'a>,
    port: i32,
}

pub(super) fn check<'a>(survey: &Survey<'a>, found: &mut Vec<Symptom>) {
    let readings = survey.facts.nodes.readings.values();
    let mut all = Vec::from_iter(readings.flat_map(|it| &it.vitals.failures.dead_ends));
    if all.is_empty() {
        return;
    }
    let flow = |it: &'a DeadEnd| {
        (
            &it.client.namespace,
            &it.client.name,
            &it.server.name,
            it.port,
        )
    };
    all.sort_by_key(|&it| (flow(it), it.since_s));
    all.dedup_by_key(|it| flow(it));
    sort_in_turns(&mut all, |&it| (&it.client.namespace, 1));
    all.truncate(DEAD_ENDS_MAX);
    let owners = owners(survey, &all);
    let first = found.len();
    for end in all {
        let Some(client) = survey.workload_at(&end.client) else {
            continue;
        };
        let case = Case {
            survey,
            end,
            client,
            port: end.port.into(),
        };
        let symptom = case.alias_port().or_else(|| match end.server.address {
            Some(address) => match owners.get(&address.to_string()).copied().flatten() {
                Some((service, false)) => case.unknown_port(service),
                Some((service, true)) => case.dead_endpoint(service, address),
                None => case
                    .name_server(address)
                    .or_else(|| case.dead_address(address)),
            },
            None => case.closed_port(),
        });
        let symptom =
            symptom.filter(|new| found[first..].iter().all(|it| it.subject != new.subject));
        found.extend(symptom.map(|it| {
            it.began(Timestamp::from_second(end.since_s).ok())
                .follows(Check::ProgramFailing, client.subject())
        }));
    }
}

/// The Service of each server's address, and whether that is one of its endpoints instead of its own.
fn owners<'a>(
    survey: &Survey<'a>,
    all: &[&DeadEnd],
) -> HashMap<String, Option<(&'a Service, bool)>> {
    let addresses = all.iter().filter_map(|it| it.server.address);
    let mut owners = HashMap::from_iter(addresses.map(|it| (it.to_string(), None)));
    for service in survey.objects.services.iter().map(|it| &**it) {
        let Some(spec) = &service.spec else { continue };
        let balancer = service.status.iter().flat_map(|it| &it.load_balancer);
        let external = balancer.flat_map(|it| it.ingress.iter().flatten());
        let own = spec
            .cluster_ips
            .iter()
            .flatten()
            .chain(external.flat_map(|it| &it.ip));
        let manual = spec.selector.is_none().then(|| survey.endpoints(service));
        let manual = manual
            .into_iter()
            .flatten()
            .filter(|it| it.node_name.is_none());
        let manual = manual.flat_map(|it| &it.addresses).map(|it| (it, true));
        for (address, is_endpoint) in own.map(|it| (it, false)).chain(manual) {
            if let Some(owner) = owners.get_mut(address) {
                *owner = Some((service, is_endpoint));
            }
        }
    }
    owners
}

impl<'a> Case<'a, '_> {
    fn symptom(&self, subject: Subject, message: &str, remedy: &str) -> Symptom {
        Symptom::new(Check::ServiceUnanswered, subject, message, remedy)
    }

    fn outcome(&self) -> &'static str {
        if self.end.is_refused {
            "refuses the connections"
        } else {
            "does not answer"
        }
    }

    /// The remedy for a client that calls the wrong port.
    fn call(&self, service: &Service, right: i32) -> Option<String> {
        let what = format!("Call port {right}");
        // A number by itself may be the client's own port, and a URL leaves out 80 and 443.
        let with = |port: i32| {
            let beside = |text: &str| has_port(text, port) && text.contains(name(service));
            let alone = |text: &str| text.parse() == Ok(port) && ![80, 443].contains(&self.port);
            (self.survey.setting(&self.client, beside))
                .or_else(|| self.survey.setting(&self.client, alone))
        };
        Some(match with(self.port) {
            Some(location) => {
                let is_bare = matches!(&location, Location::Variable(_, it) if !it.contains(':'));
                let colon = if is_bare { "" } else { ":" };
                location.replace(
                    &self.client,
                    &what,
                    &format!("{colon}{}", self.port),
                    &format!("{colon}{right}"),
                )
            }
            // It has been fixed.
            None if with(right).is_some() => return None,
            None => {
                let (location, host) = (self.survey.naming(&self.client, service), name(service));
                let Some(location) = location else {
                    return Some(format!("{what}."));
                };
                let value = if let Location::Variable(_, value) = &location {
                    value.as_str()
                } else {
                    ""
                };
                let mut urls = addresses(value)
                    .into_iter()
                    .filter(|it| !it.scheme.is_empty());
                let old = urls.find(|it| it.host.starts_with(host)).map(|it| it.host);
                let new = old.map_or(String::new(), |old| format!("{old}:{right}"));
                location.replace(&self.client, &what, old.unwrap_or_default(), &new)
            }
        })
    }

    /// An alias is only a name in the DNS.
    fn alias_port(&self) -> Option<Symptom> {
        let services = self
            .survey
            .objects
            .services
            .in_namespace(self.client.namespace);
        let mut services = services.take(CANDIDATES_MAX).map(|it| &**it);
        let (alias, target) = services.find_map(|service| {
            service.spec.as_ref()?.external_name.as_ref()?;
            let own = ports(service).iter().find(|it| it.port == self.port)?;
            let Some(IntOrString::Int(target)) = own.target_port else {
                return None;
            };
            (target != self.port && self.survey.naming(&self.client, service).is_some())
                .then_some((service, target))
        })?;
        let message = format!(
            "Its pods keep connecting in vain to TCP port {} behind Service {}. That is an ExternalName, so it does not translate its port to the targetPort {target}.",
            self.port,
            name(alias)
        );
        Some(
            self.symptom(self.client.subject(), &message, &self.call(alias, target)?)
                .certain(),
        )
    }

    fn unknown_port(&self, service: &'a Service) -> Option<Symptom> {
        let (all, port) = (ports(service), self.port);
        let is_tcp = |it: &ServicePort| it.protocol.as_deref().is_none_or(|it| it == "TCP");
        if !self
            .survey
            .may_name(self.client.namespace, service.namespace_name())
            || all
                .iter()
                .any(|it| it.port == port && (is_tcp(it) || port == 53))
        {
            return None;
        }
        let shown = all
            .iter()
            .take(5)
            .map(|it| format!("{}/{}", it.port, it.protocol.as_deref().unwrap_or("TCP")));
        let meant = all
            .iter()
            .find(|it| it.target_port == Some(IntOrString::Int(port)));
        let message = format!(
            "Its pods keep connecting to TCP port {port} of Service {}, which has only {}.{}",
            service.object_name(),
            Vec::from_iter(shown).join(", "),
            match meant {
                Some(_) => " That number is only the targetPort.",
                None if all.iter().any(|it| it.node_port == Some(port)) =>
                    " That number is the nodePort, which is open only at the nodes' addresses.",
                None => "",
            }
        );
        let meant = meant.or(all.first())?;
        let added =
            json!({"name": format!("tcp-{port}"), "port": port, "targetPort": meant.target_port});
        let named = meant
            .name
            .is_none()
            .then(|| ("/spec/ports/0/name".to_owned(), json!("main")));
        let add = set(
            &subject_of(service),
            named
                .into_iter()
                .chain([("/spec/ports/-".to_owned(), added)]),
        );
        let remedy = match is_tcp(meant) {
            true => format!(
                "{} Or add the port to the Service: {add}.",
                self.call(service, meant.port)?
            ),
            false => format!("Add the port to the Service: {add}."),
        };
        Some(
            self.symptom(self.client.subject(), &message, &remedy)
                .certain(),
        )
    }

    fn dead_endpoint(&self, service: &'a Service, address: IpAddr) -> Option<Symptom> {
        let mut slices = self.survey.slices(service).iter();
        let slice = slices.find(|it| {
            it.ports
                .iter()
                .flatten()
                .any(|it| it.port == Some(self.port))
        });
        // Several namespaces may name one machine.
        let Some(slice) = slice.filter(|_| service.namespace_name() == self.client.namespace)
        else {
            return self.dead_address(address);
        };
        let message = format!(
            "Its endpoint {address} {} at TCP port {}.",
            self.outcome(),
            self.port
        );
        let labels = slice.metadata.labels.as_ref();
        let manager = labels.and_then(|it| it.get("endpointslice.kubernetes.io/managed-by"));
        let edit = match manager.is_some_and(|it| it.starts_with("endpointslicemirroring")) {
            true => Subject::new("Endpoints", service.namespace_name(), name(service)),
            false => subject_of(*slice),
        };
        let remedy = format!(
            "Start that server, and let its firewall admit the nodes. Or correct the address or the port with `{}`.",
            kubectl("edit", &edit)
        );
        Some(
            self.symptom(subject_of(service), &message, &remedy)
                .affects(self.client.subject()),
        )
    }

    fn name_server(&self, address: IpAddr) -> Option<Symptom> {
        let config = self
            .client
            .spec?
            .dns_config
            .as_ref()
            .filter(|_| self.port == 53)?;
        config
            .nameservers
            .iter()
            .flatten()
            .find(|it| it.parse() == Ok(address))?;
        let message = format!(
            "Its pods' lookups get no answer from {address}, which its dnsConfig lists as a name server."
        );
        let change = json!({"spec": {"template": {"spec": {"dnsPolicy": "ClusterFirst", "dnsConfig": {"nameservers": null}}}}});
        let remedy = format!(
            "Correct that, or use the cluster's DNS: `{}`.",
            patch(&self.client.subject(), &change)
        );
        Some(Symptom::new(
            Check::NameUnresolved,
            self.client.subject(),
            &message,
            &remedy,
        ))
    }

    /// Telemetry that a firewall stops harms nobody, so the client's settings must name the address or an unusual port.
    fn dead_address(&self, address: IpAddr) -> Option<Symptom> {
        let (written, port, client) = (address.to_string(), self.port, &self.client);
        let is_node = self.end.server.name.contains('/');
        let (location, named, remedy) = match self
            .survey
            .setting(client, |text| has_host(text, &written))
        {
            Some(location) => {
                let what = "Start that server, or name another. Addresses in the cluster change, so name a Service";
                let remedy = location.replace(client, what, &written, "HOST");
                (location, "address", remedy)
            }
            None if [53, 80, 443].contains(&port) || is_node => return None,
            None => {
                let remedy =
                    "Check that the server runs there, and that its firewall admits the nodes.";
                (
                    self.survey.naming_outside(client, port)?,
                    "port",
                    remedy.to_owned(),
                )
            }
        };
        let server = format!("TCP port {port} of {address}");
        let message = format!(
            "Its pods keep connecting to {}, which {}. That is {}, and {} names this {named}.",
            location.quote(&server, "a server"),
            self.outcome(),
            if is_node {
                "a node"
            } else {
                "no address of a Service or a pod"
            },
            location.title()
        );
        Some(self.symptom(client.subject(), &message, &remedy))
    }

    /// A headless Service's clients connect to the pods themselves. The other Services have a check of their own.
    fn closed_port(&self) -> Option<Symptom> {
        let (survey, port) = (self.survey, self.port);
        let is_visible = survey.may_name(self.client.namespace, &self.end.server.namespace);
        let server = survey
            .workload_at(&self.end.server)
            .filter(|_| is_visible && self.end.is_refused)?;
        let services = survey.services_of(&server);
        let targets = |service: &'a Service| {
            let all = survey
                .slices(service)
                .iter()
                .flat_map(|it| it.ports.iter().flatten());
            Vec::from_iter(
                all.filter_map(|it| Some((it.name.as_deref().unwrap_or_default(), it.port?))),
            )
        };
        let has = |service: &&'a Service| {
            ports(service).iter().any(|it| it.port == port)
                || targets(service).iter().any(|it| it.1 == port)
        };
        let (headless, others): (Vec<_>, Vec<_>) =
            services.into_iter().partition(|it| is_headless(it));
        let headless = headless
            .into_iter()
            .filter(|it| survey.endpoints(it).any(is_ready));
        let is_named = |it: &&'a Service| survey.naming(&self.client, it).is_some();
        let named = headless.clone().find(is_named);
        let service = named.or_else(|| {
            headless
                .clone()
                .find(has)
                .filter(|_| !others.iter().any(has))
        })?;
        let lead = format!(
            "Its pods keep connecting to TCP port {port} of {}, where nothing listens for other pods.",
            server.title()
        );
        let own = ports(service).iter().find(|it| it.port == port);
        let target = own.and_then(|own| {
            targets(service)
                .into_iter()
                .find(|it| it.0 == own.name.as_deref().unwrap_or_default())
        });
        if let Some((_, target)) = target.filter(|it| it.1 != port) {
            let message = format!(
                "{lead} Service {} is headless, so it does not translate its port to the targetPort {target}.",
                service.object_name()
            );
            return Some(
                self.symptom(
                    self.client.subject(),
                    &message,
                    &self.call(service, target)?,
                )
                .certain(),
            );
        }
        // A scraper tries every port that a chart lists.
        let service = named?;
        let declared = Vec::from_iter(declared_ports(server.spec).map(|it| it.container_port));
        let (message, remedy) = match declared.first().filter(|_| !declared.contains(&port)) {
            Some(other) => (
                format!("{lead} They declare port {other}."),
                self.call(service, *other)?,
            ),
            None => (
                format!("{lead} Its server listens at another port, or only on 127.0.0.1."),
                format!("Make it listen at 0.0.0.0:{port}, or call its own port."),
            ),
        };
        Some(
            self.symptom(self.client.subject(), &message, &remedy)
                .after(STARTING_GRACE),
        )
    }
}
