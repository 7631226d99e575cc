//! The failures that only the proxy's clients see: CORS, handshakes, source ranges and redirects.

use fairlead_api::doctor::Check;
use fairlead_ingress::Source;
use fairlead_objects::{ObjectName, annotation};
use fairlead_proto_proxy::Rebuff;
use fairlead_views::{
    doctor::{Severity, Subject},
    vitals::Rebuffed,
};
use jiff::SignedDuration;
use k8s_openapi::api::networking::v1::Ingress;
use serde_json::json;

use super::{
    Survey,
    ages::SETTLED,
    backends,
    certificates::covers,
    set,
    statuses::{PREFIX, annotate},
    strays::Hosts,
};
use crate::{
    remedy::{create_tls, replace_tls, word},
    symptom::Symptom,
};

/// A node chooses what it reports.
const REBUFFED_MAX: usize = 128;
/// A node reports an attempt for this long, so an earlier one may have met the route before its fix.
const REPORTED: SignedDuration = SignedDuration::from_secs(55);
const GRACE: SignedDuration = SignedDuration::from_secs(20);
const ORIGINS: &str = "cors-allow-origin";

/// The message and the remedy.
type Account = (String, String);

struct Case<'a, 's> {
    survey: &'s Survey<'a>,
    seen: &'a Rebuffed,
    route: Subject,
    ingress: Option<&'a Ingress>,
}

/// Call it after the other checks of routes, which know better.
pub(super) fn check<'a>(survey: &Survey<'a>, hosts: &Hosts<'a>, found: &mut Vec<Symptom>) {
    let readings = survey.facts.nodes.readings.values();
    let mut all = Vec::from_iter(readings.flat_map(|it| &it.vitals.failures.rebuffed));
    all.sort_by_key(|&it| (it.is_public, &it.route, &it.url, &it.kind));
    all.dedup_by_key(|&mut it| (it.is_public, &it.route, &it.url, &it.kind));
    let cases = all.into_iter().take(REBUFFED_MAX);
    let cases = cases.filter_map(|seen| Case::new(survey, hosts, seen));
    let mut symptoms = Vec::from_iter(cases.filter_map(|it| it.symptom()));
    symptoms.sort_by_key(|it| it.severity == Severity::Info);
    for new in symptoms {
        let explains = |it: &Symptom| {
            let is_near = it.subject == new.subject || it.affects.contains(&new.subject);
            let is_cause = match it.check {
                Check::CertificateUnusable | Check::CertificateExpiring => {
                    new.check == Check::CertificateUnusable
                }
                _ => true,
            };
            (it.check == new.check && it.subject == new.subject)
                || (is_near && is_cause && it.severity > Severity::Info)
        };
        if !found.iter().any(explains) {
            found.push(new);
        }
    }
}

impl<'a, 's> Case<'a, 's> {
    fn new(survey: &'s Survey<'a>, hosts: &Hosts<'a>, seen: &'a Rebuffed) -> Option<Self> {
        let case = |route: Subject| {
            let name = ObjectName::new(&route.namespace, &route.name);
            let ingress = survey.objects.ingresses.get(&name).map(|it| &**it);
            let ingress = ingress.filter(|_| route.kind == "Ingress");
            let statuses = &survey.facts.verdicts.statuses;
            let is_served = statuses.contains_key(&Source::new(&route.kind, name)?);
            (is_served && (ingress.is_some() || route.kind != "Ingress")).then_some(Self {
                survey,
                seen,
                route,
                ingress,
            })
        };
        if let [kind, namespace, name] = Vec::from_iter(seen.route.split('/'))[..] {
            return case(Subject::new(kind, namespace, name));
        }
        // Of a host's routes, one decides its handshake.
        let all = hosts.routes(survey, &seen.url).into_iter().filter_map(case);
        all.min_by_key(|it| (it.setting("auth-tls-secret").is_none(), !it.has_tls()))
    }

    fn symptom(&self) -> Option<Symptom> {
        use Rebuff::*;
        let (kind, detail) = (Rebuff::from_name(&self.seen.kind)?, &self.seen.detail);
        let plural = format!("{}s", self.route.kind.to_lowercase());
        let (group, plural) = match self.ingress {
            Some(_) => ("networking.k8s.io", "ingresses"),
            None => (fairlead_api::gateway::GROUP, plural.as_str()),
        };
        let write = self.survey.facts.last_write(group, plural, &self.route);
        let age = self.survey.age(group, plural, &self.route);
        if age.is_some_and(|it| it < REPORTED) {
            return None;
        }
        let (message, remedy) = match kind {
            NoRoute => return None,
            NotAdmitted => self.not_admitted(),
            NoCertificate => self.no_certificate()?,
            Distrusted => self.distrusted()?,
            ClientCertificate => self.client_certificate(),
            InnerRedirect => self.inner_redirect()?,
            CorsOrigin | CorsMethod | CorsHeader | CorsCredentials | CorsStatus => {
                let (why, remedy) = self.cross_origin(kind);
                (
                    format!("Browsers refuse its responses to other origins (CORS): {why}."),
                    remedy,
                )
            }
        };
        let check = match kind {
            NoCertificate | Distrusted | ClientCertificate => Check::CertificateUnusable,
            _ => Check::RouteFailing,
        };
        let is_guard =
            kind == NotAdmitted || (kind == ClientCertificate && detail.contains("no certificate"));
        let may_be_meant =
            (self.seen.is_public && kind != InnerRedirect) || (is_guard && age > Some(SETTLED));
        let symptom = Symptom::new(check, self.route.clone(), &message, &remedy);
        Some(symptom.changed(write).info_if(may_be_meant).after(GRACE))
    }

    fn setting(&self, key: &str) -> Option<&'a str> {
        annotation(self.ingress?, &format!("{PREFIX}{key}"))
    }

    fn has_tls(&self) -> bool {
        let entries = self.ingress.and_then(|it| it.spec.as_ref()?.tls.as_ref());
        entries.is_some_and(|it| !it.is_empty())
    }

    fn change(&self, what: &str, key: &str, value: &str) -> String {
        match self.ingress {
            Some(_) => format!("{what}: `{}`.", annotate(&self.route, key, value)),
            None => format!("{what}."),
        }
    }

    fn not_admitted(&self) -> Account {
        let mut keys = [
            "whitelist-source-range",
            "allowlist-source-range",
            "denylist-source-range",
        ]
        .into_iter();
        let key = keys.find(|it| self.setting(it).is_some());
        let what = "If it should pass, list the ranges anew, or list a balancer in trustedNetworks of the ProxySettings";
        (
            format!(
                "Its {} refuses the client {} (403), which keeps trying.",
                key.unwrap_or("list of source ranges"),
                self.seen.detail
            ),
            self.change(what, key.unwrap_or("allowlist-source-range"), "CIDR"),
        )
    }

    fn no_certificate(&self) -> Option<Account> {
        let (ingress, host) = (self.ingress?, &self.seen.url);
        let spec = ingress.spec.as_ref()?;
        let hosts = Vec::from_iter(
            spec.rules
                .iter()
                .flatten()
                .filter_map(|it| it.host.as_ref()),
        );
        let mut entries = spec.tls.iter().flatten();
        let why = match entries.find(|it| it.hosts.as_ref().is_none_or(|it| it.contains(host))) {
            Some(entry) if entry.secret_name.is_some() => return None,
            Some(_) => "its entry of spec.tls has no secretName",
            None if self.has_tls() => "its spec.tls does not list that host",
            None => "it has no spec.tls",
        };
        let name = format!("{}-tls", self.route.name);
        let remedy = match spec.tls.iter().flatten().any(|it| it.secret_name.is_some()) {
            true => "Add that host to spec.tls, with a Secret whose certificate is valid for it."
                .to_owned(),
            false => {
                let create = create_tls(&Subject::new("Secret", &self.route.namespace, &name));
                let entry = json!([{"hosts": hosts, "secretName": name}]);
                let name_it = set(&self.route, [("/spec/tls".to_owned(), entry)]);
                format!("Give it one: `{create} && {}.", &name_it[1..])
            }
        };
        Some((
            format!(
                "Clients of https://{host} get the proxy's self-signed certificate, because {why}."
            ),
            remedy,
        ))
    }

    fn distrusted(&self) -> Option<Account> {
        let (host, entries) = (&self.seen.url, self.ingress?.spec.as_ref()?.tls.as_ref()?);
        let mut own = entries.iter().filter(|it| {
            it.hosts
                .as_ref()
                .is_none_or(|all| all.iter().any(|it| covers(it, host)))
        });
        let name = own.find_map(|it| it.secret_name.as_ref())?;
        let replace = replace_tls(&Subject::new("Secret", &self.route.namespace, name));
        Some((
            format!(
                "Clients end the handshake for {host}, because they do not trust the issuer of the certificate in Secret {name}. It is self-signed, private, or lacks its intermediate."
            ),
            format!(
                "Give the clients that authority, or use a whole chain that they trust: `{replace}`."
            ),
        ))
    }

    fn client_certificate(&self) -> Account {
        let (host, detail) = (&self.seen.url, self.seen.detail.as_str());
        let is_foreign = ["UnknownIssuer", "BadSignature"]
            .iter()
            .any(|it| detail.contains(it));
        let why = if is_foreign {
            "the client's certificate is from another authority"
        } else {
            detail
        };
        let demand = match self.setting("auth-tls-secret") {
            Some(secret) => format!("its auth-tls-secret {secret}"),
            None => "its listener".to_owned(),
        };
        (
            format!("Handshakes for {host} keep failing, because {demand} demands a client certificate: {why}."),
            "Give the clients a valid certificate from an authority in that ca.crt, or add their authority to it.".to_owned(),
        )
    }

    /// A redirect to another port may be meant, unless the pods listen there.
    fn inner_redirect(&self) -> Option<Account> {
        let (survey, location) = (self.survey, self.seen.detail.as_str());
        let (host, port) = location.split_once(':').unwrap_or((location, ""));
        let name = ObjectName::new(&self.route.namespace, &self.route.name);
        let own = match self.ingress {
            Some(ingress) => backends::of_ingress(ingress),
            None => backends::of_route(
                &self.route,
                survey.route(&Source::new(&self.route.kind, name)?)?.spec,
            ),
        };
        let services = own.iter().filter_map(|it| survey.service(&it.service));
        let slices = services.flat_map(|it| survey.slices(it));
        let mut targets = slices.flat_map(|it| it.ports.iter().flatten().filter_map(|it| it.port));
        let what = match host.contains(".svc") || host.ends_with(".local") {
            true => "a name inside the cluster",
            false => targets
                .any(|it| port.parse() == Ok(it))
                .then_some("their own port")?,
        };
        let mut remedy =
            "Tell the program its public URL, or let it redirect to relative paths.".to_owned();
        if self.ingress.is_some() {
            let command = annotate(&self.route, "proxy-redirect-from", "OLD_URL");
            remedy += &format!(
                " Or replace the beginning: `{command} {PREFIX}proxy-redirect-to=NEW_URL`."
            );
        }
        Some((
            format!("Its pods redirect to {location}, which is {what}, so clients cannot follow."),
            remedy,
        ))
    }

    fn cross_origin(&self, kind: Rebuff) -> Account {
        // Any client chooses the detail, and must not put its own advice into a finding.
        let detail = word(&self.seen.detail);
        let is_on = self.setting("enable-cors") == Some("true");
        let enable = || {
            self.change("Let the pods send the headers, or let the proxy do so. By default it allows every origin", "enable-cors", "true")
        };
        // The annotation replaces the list, so the command repeats it.
        let lacks = |key: &str, what: &str, placeholder: &str| match (is_on, self.setting(key)) {
            (true, Some(list)) => {
                let items = list.split(',').map(|it| it.trim().trim_end_matches('/'));
                let all = Vec::from_iter(items.chain([placeholder]));
                let is_plain = all.iter().all(|it| word(it) == *it);
                let all = if is_plain { all } else { vec!["LIST"] };
                (
                    format!("its {key} lacks the {what} {detail}"),
                    self.change("If that should pass", key, &all.join(",")),
                )
            }
            (true, None) => (
                format!("the default of {key} lacks the {what} {detail}"),
                self.change("List all that should pass", key, placeholder),
            ),
            (false, Some(_)) => (
                format!("its {key} has no effect without enable-cors"),
                enable(),
            ),
            (false, None) => {
                let lack = self
                    .ingress
                    .map_or("no CORS filter does", |_| "it lacks enable-cors");
                (
                    format!("its pods do not allow the {what} {detail}, and {lack}"),
                    enable(),
                )
            }
        };
        match kind {
            Rebuff::CorsMethod => lacks("cors-allow-methods", "method", "METHOD"),
            Rebuff::CorsHeader => lacks("cors-allow-headers", "header", "HEADER"),
            Rebuff::CorsCredentials if self.setting("cors-allow-credentials") == Some("false") => (
                format!(
                    "requests from {detail} have cookies, but its cors-allow-credentials is false"
                ),
                self.change("Allow them", "cors-allow-credentials", "true"),
            ),
            Rebuff::CorsCredentials => (
                format!(
                    "requests from {detail} have cookies, but the responses allow no credentials, as the origin * never does"
                ),
                self.change("Name the origin, and allow credentials", ORIGINS, "ORIGIN"),
            ),
            Rebuff::CorsStatus if detail.starts_with('3') => (
                format!("a preflight gets the redirect {detail}, which browsers do not follow"),
                "Let the page call the final URL, such as the one with https.".to_owned(),
            ),
            Rebuff::CorsStatus if is_on => (
                format!("a preflight gets {detail} from its source ranges or its limits"),
                "Let those admit the browsers.".to_owned(),
            ),
            Rebuff::CorsStatus => {
                let why = match detail {
                    "401" | "403" => "because it never has credentials",
                    _ => "because the pods do not respond to OPTIONS",
                };
                let lack = self.ingress.map_or("", |_| ", and it lacks enable-cors");
                (format!("a preflight gets {detail} {why}{lack}"), enable())
            }
            _ => lacks(ORIGINS, "origin", "ORIGIN"),
        }
    }
}
