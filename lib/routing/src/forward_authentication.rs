//! The question to an authentication server, and the use of its response.

use std::cmp::Ordering;

use fairlead_proto_proxy as proto;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header};

use crate::{
    Client, Derived, Found, Matched, Request,
    external_auth::{self, ExternalAuth},
    path,
    peer::{compare_alike, is_like, remove_where},
    substitution::Substitution,
    template,
    unusable::{self, Unusable},
};

/// The proxy's own words about a request, which every question has.
const ALWAYS_KEPT: [&str; 5] = [
    "host",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-proto",
];

/// A server that decides whether a request may pass.
pub struct ForwardAuthentication {
    /// The key of its upstream.
    pub upstream: String,
    host: HeaderValue,
    path: String,
    method: Method,
    /// Sorted by [`compare`], so that a request's work hardly grows with their number.
    response_headers: Vec<HeaderName>,
    sign_in: String,
    external: Option<ExternalAuth>,
    step: u32,
    request_headers: Derived,
    /// Empty for all. Sorted.
    kept_headers: Vec<String>,
}

impl ForwardAuthentication {
    pub(crate) fn new(spec: &proto::ForwardAuthentication) -> Result<Self, Unusable> {
        let method = match spec.method.as_str() {
            "" => Method::GET,
            _ if spec.external.is_some()
                || spec.step > 0
                || !spec.request_headers.is_empty()
                || !spec.kept_headers.is_empty() =>
            {
                Method::GET
            }
            other => (other.try_into().ok().filter(|m| *m != Method::CONNECT))
                .ok_or_else(|| Unusable::value("method", other))?,
        };
        let path = match spec.path.starts_with(['/', '$']) {
            true => spec.path.clone(),
            false => format!("/{}", spec.path),
        };
        unusable::header_value(&spec.sign_in)?;
        let copied = spec.response_headers.iter();
        let copied = copied.map(|name| unusable::changeable_name(name));
        let mut response_headers = copied.collect::<Result<Vec<_>, _>>()?;
        response_headers.sort_unstable_by(compare);
        let mut request_headers = Derived::default();
        for one in &spec.request_headers {
            let name = unusable::changeable_name(&one.name)?;
            request_headers.push(name, unusable::header_value(&one.value)?);
        }
        let mut kept_headers = Vec::from_iter(
            spec.kept_headers
                .iter()
                .map(|name| name.to_ascii_lowercase()),
        );
        kept_headers.sort_unstable();
        let external = spec.external.as_ref();
        let external = external.map(|own| ExternalAuth::new(own, &spec.path));
        Ok(Self {
            external: external.transpose()?,
            upstream: spec.upstream.clone(),
            host: unusable::header_value(&spec.host)?,
            path,
            method,
            response_headers,
            sign_in: spec.sign_in.clone(),
            step: spec.step,
            request_headers,
            kept_headers,
        })
    }

    /// The question about `request`: its headers without its body, and its method and URL in the headers that servers
    /// made for ingress-nginx or for Traefik read. `None` if its path, or the rewritten one, is not valid.
    pub fn question(
        &self,
        found: Found<'_>,
        client: &Client,
        request: &Request<'_>,
    ) -> Option<http::Request<()>> {
        if let Some(external) = &self.external {
            return external.question(request);
        }
        let (mut headers, filters) = (request.headers.clone(), found.route.filters.iter());
        self.request_headers.clone().apply(&mut headers);
        if !self.kept_headers.is_empty() {
            remove_where(&mut headers, |name| {
                let listed = self
                    .kept_headers
                    .binary_search_by(|one| one.as_str().cmp(name));
                listed.is_err() && !ALWAYS_KEPT.contains(&name)
            });
        }
        let earlier =
            filters.flat_map(|all| Substitution::rewrites_before(&all.substitutions, self.step));
        let changed = Substitution::apply_all(earlier, client, request, |one| {
            if let Some(prefix) = &one.stripped_prefix {
                headers.append("x-forwarded-prefix", prefix.clone());
            }
        });
        let changed = changed.ok()?;
        let request =
            (changed.as_ref()).map_or(*request, |(_, target)| request.with_target(target));
        // A rewrite can make `//admin`, which the server's rule for `/admin` would miss.
        let normalised = path::normalise(request.path).ok()?;
        let request = &Request {
            path: &normalised,
            ..request
        };
        let target = template::expand(&self.path, found.matched(), client, request);
        let uri = Uri::try_from(template::bounded(target, request).ok()?).ok()?;
        let method = request.method.as_str();
        let about = [
            ("x-original-url", &*original_url(client, request)),
            ("x-original-uri", &*request.target()),
            ("x-original-method", method),
            ("x-forwarded-uri", &*request.target()),
            ("x-forwarded-method", method),
            ("x-auth-request-redirect", &*request.target()),
        ]
        .map(|(name, value)| (name, HeaderValue::from_bytes(value.as_bytes())));
        remove_where(&mut headers, |name| {
            matches!(name, "content-length" | "expect" | "te" | "upgrade")
                || about.iter().any(|field| is_like(name, field.0))
        });
        for (name, value) in about {
            headers.insert(name, value.ok()?);
        }
        if !self.host.is_empty() {
            headers.insert(header::HOST, self.host.clone());
        }
        let mut question = http::Request::new(());
        *question.method_mut() = self.method.clone();
        *question.uri_mut() = uri;
        *question.headers_mut() = headers;
        Some(question)
    }

    /// Whether a response with this status lets the request pass.
    pub fn admits(&self, status: StatusCode) -> bool {
        match self.external {
            Some(_) => status == StatusCode::OK,
            None => status.is_success(),
        }
    }

    /// Replaces the client's own values of the chosen headers by those in the server's `response`.
    pub fn copy(&self, response: &HeaderMap, request: &mut HeaderMap) {
        if self.external.is_some() && self.response_headers.is_empty() {
            let names = response
                .keys()
                .filter(|name| external_auth::is_for_pod(name));
            let mut all = Vec::from_iter(names.cloned());
            all.sort_unstable_by(compare);
            copy_chosen(&all, response, request);
        } else {
            copy_chosen(&self.response_headers, response, request);
        }
    }

    /// Where a client goes that the server does not know, if there is such a page and its URL is not too long.
    pub fn sign_in(
        &self,
        matched: Matched<'_>,
        client: &Client,
        request: &Request<'_>,
    ) -> Option<String> {
        if self.sign_in.is_empty() {
            return None;
        }
        let page = template::expand(&self.sign_in, matched, client, request);
        let mut url = template::bounded(page, request).ok()?;
        if !self.sign_in.contains("?rd=") && !self.sign_in.contains("&rd=") {
            url.push(if url.contains('?') { '&' } else { '?' });
            url.extend(["rd=", &path::escape(&original_url(client, request))]);
        }
        Some(url)
    }
}

/// `chosen` is sorted by [`compare`].
fn copy_chosen(chosen: &[HeaderName], response: &HeaderMap, request: &mut HeaderMap) {
    remove_where(request, |name| {
        let found = chosen.binary_search_by(|other| compare_alike(other.as_str(), name));
        found.is_ok()
    });
    for (name, value) in response {
        let found = chosen.binary_search_by(|other| compare(other, name));
        if found.is_ok() {
            request.append(name, value.clone());
        }
    }
}

/// An order in which names that look alike are neighbours.
fn compare(name: &HeaderName, other: &HeaderName) -> Ordering {
    let (name, other) = (name.as_str(), other.as_str());
    compare_alike(name, other).then_with(|| name.cmp(other))
}

pub(crate) fn original_url(client: &Client, request: &Request<'_>) -> String {
    [client.scheme(), "://", request.authority, &request.target()].concat()
}
