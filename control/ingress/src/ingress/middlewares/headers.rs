//! The Middleware `headers`.

use std::collections::BTreeMap;

use fairlead_api::ingress::HeaderEdit;
use fairlead_proto_proxy::{Cors, Filters, Header, HeaderChanges, Rewrite};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::ingress::snippets::header;

/// The flags that stand for a header of the responses, with its value.
const FLAGS: [(&str, &str, &str); 3] = [
    ("browserXssFilter", "x-xss-protection", "1; mode=block"),
    ("contentTypeNosniff", "x-content-type-options", "nosniff"),
    ("frameDeny", "x-frame-options", "DENY"),
];
/// The fields that hold such a value. They win over the flags.
const TEXTS: [(&str, &str); 7] = [
    ("contentSecurityPolicy", "content-security-policy"),
    (
        "contentSecurityPolicyReportOnly",
        "content-security-policy-report-only",
    ),
    ("customBrowserXSSValue", "x-xss-protection"),
    ("customFrameOptionsValue", "x-frame-options"),
    ("featurePolicy", "feature-policy"),
    ("permissionsPolicy", "permissions-policy"),
    ("referrerPolicy", "referrer-policy"),
];
/// The proxy always sends `Vary`, and the ProxySettings decide whose headers it believes. The last two only shape the
/// redirect of `sslRedirect`, which here is always permanent and keeps the host.
const NEEDLESS: [&str; 5] = [
    "addVaryHeader",
    "hostsProxyHeaders",
    "sslProxyHeaders",
    "sslHost",
    "sslTemporaryRedirect",
];
/// The headers that describe a request to an authentication server. Traefik may keep or replace a custom value.
const OF_QUESTIONS: [&str; 11] = [
    "x-auth-request-redirect",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-method",
    "x-forwarded-port",
    "x-forwarded-prefix",
    "x-forwarded-uri",
    "x-original-method",
    "x-original-uri",
    "x-original-url",
    "x-real-ip",
];

/// The fields that have not been read yet.
struct Fields(Map<String, Value>);

/// Returns whether it demands HTTPS.
pub(super) fn apply(fields: Map<String, Value>, filters: &mut Filters) -> Result<bool, String> {
    let mut fields = Fields(fields);
    for (name, value) in fields.headers("customRequestHeaders")? {
        if name == "host" {
            filters.rewrite = Some(Rewrite {
                hostname: value,
                path: None,
            });
        } else {
            let changes = filters.request_headers.get_or_insert_default();
            changes.set.retain(|one| one.name != name);
            changes.remove.retain(|one| *one != name);
            change(changes, &name, &value)?;
        }
    }
    let mut of_responses = fields.headers("customResponseHeaders")?;
    for (field, name, value) in FLAGS {
        of_responses.extend(
            fields
                .take::<bool>(field)?
                .then(|| (name.to_owned(), value.to_owned())),
        );
    }
    for (field, name) in TEXTS {
        let value = Some(fields.take::<String>(field)?).filter(|text| !text.is_empty());
        of_responses.extend(value.map(|value| (name.to_owned(), value)));
    }
    let (policy, is_forced) = (fields.transport_security()?, fields.take("forceSTSHeader")?);
    if is_forced {
        of_responses.extend(policy.map(|value| ("strict-transport-security".to_owned(), value)));
    } else if filters.strict_transport_security.is_empty() {
        filters.strict_transport_security = policy.unwrap_or_default();
    }
    // A response passes the Middlewares backwards, so an earlier one has the last word.
    for (name, value) in of_responses {
        let changes = filters.response_headers.get_or_insert_default();
        if !changes.remove.contains(&name) && changes.set.iter().all(|one| one.name != name) {
            change(changes, &name, &value)?;
        }
    }
    filters.cors = filters.cors.take().or(fields.cors()?);
    let demands_https = fields.take("sslRedirect")?;
    match fields
        .0
        .iter()
        .find(|(field, value)| **value != false && !NEEDLESS.contains(&field.as_str()))
    {
        Some((field, _)) => Err(format!("spec.headers.{field} is not honoured; remove it")),
        None => Ok(demands_https),
    }
}

/// The changes to the request so far, for an authentication server. For the `copied` headers, the pod gets that server's
/// values instead.
pub(super) fn for_server(filters: &mut Filters, copied: &[String]) -> Result<Vec<Header>, String> {
    let Some(changes) = &mut filters.request_headers else {
        return Ok(Vec::new());
    };
    let mut all = changes.set.clone();
    all.extend(changes.remove.iter().map(|name| header(name, "")));
    // The server is told how the request really came.
    all.retain(|one| one.name != "x-forwarded-proto");
    for Header { name, .. } in &all {
        if OF_QUESTIONS
            .iter()
            .any(|one| one.eq_ignore_ascii_case(name))
        {
            return Err(format!("it cannot follow a change of {name}; put it first"));
        }
        if copied.iter().any(|one| one.eq_ignore_ascii_case(name)) {
            changes.set.retain(|one| one.name != *name);
            changes.remove.retain(|one| one != name);
        }
    }
    Ok(all)
}

impl Fields {
    fn take<T: Default + DeserializeOwned>(&mut self, field: &str) -> Result<T, String> {
        let given = self.0.remove(field).map(serde_json::from_value).transpose();
        Ok(given
            .map_err(|why| format!("spec.headers.{field}: {why}"))?
            .unwrap_or_default())
    }

    /// With their names in lower case.
    fn headers(&mut self, field: &str) -> Result<BTreeMap<String, String>, String> {
        let given = self.take::<BTreeMap<String, String>>(field)?.into_iter();
        Ok(given
            .map(|(name, value)| (name.to_ascii_lowercase(), value))
            .collect())
    }

    fn transport_security(&mut self) -> Result<Option<String>, String> {
        let seconds: u64 = self.take("stsSeconds")?;
        let mut policy = format!("max-age={seconds}");
        for (field, part) in [
            ("stsIncludeSubdomains", "; includeSubDomains"),
            ("stsPreload", "; preload"),
        ] {
            policy.extend(self.take::<bool>(field)?.then_some(part));
        }
        Ok((seconds > 0).then_some(policy))
    }

    fn cors(&mut self) -> Result<Option<Cors>, String> {
        let mut origins: Vec<String> = self.take("accessControlAllowOriginList")?;
        // Traefik compares whole texts. To `*` it answers `*`, with which browsers send no credentials.
        origins.retain(|one| one == "*" || !one.contains('*'));
        let cors = Cors {
            credentials: self.take("accessControlAllowCredentials")?
                && origins.iter().all(|one| one != "*"),
            origins,
            methods: self.take("accessControlAllowMethods")?,
            headers: self.take("accessControlAllowHeaders")?,
            exposed_headers: self.take("accessControlExposeHeaders")?,
            max_age_seconds: self.take("accessControlMaxAge")?,
            single_label_wildcards: true,
        };
        Ok(Some(cors).filter(|cors| !cors.origins.is_empty()))
    }
}

/// An empty value removes the header. As in Go, a line break becomes a space.
fn change(changes: &mut HeaderChanges, name: &str, value: &str) -> Result<(), String> {
    let value = value.trim().replace(['\r', '\n', '\t'], " ");
    HeaderEdit::check(name, &value).map_err(|why| format!("spec.headers: {why}"))?;
    if value.is_empty() {
        changes.remove.push(name.to_owned());
    } else {
        changes.set.push(header(name, &value));
    }
    Ok(())
}
