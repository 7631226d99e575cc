//! Changes to a request and to its response.

use fairlead_proto_proxy::{self as proto, path_change::Change};
use http::{HeaderValue, StatusCode, header, uri::PathAndQuery};

use crate::{
    Client, Cors, Derived, ErrorPages, HeaderChanges, LocationChange, Matched, Refusal, Request,
    fnv,
    peer::usual_port,
    request::host_of,
    rule::PathRule,
    substitution::{self, Substitution},
    template,
    unusable::{self, Unusable},
};

/// The filters of a route or of a target.
pub struct Filters {
    /// For the request. They include a rewritten `Host`.
    pub request_headers: HeaderChanges,
    /// For the response.
    pub response_headers: HeaderChanges,
    /// Answers the request in place of a target.
    pub redirect: Option<Redirect>,
    /// Where copies of the request go.
    pub mirrors: Vec<Mirror>,
    /// Answers preflights, and marks other responses.
    pub cors: Option<Cors>,
    /// Whether a body of unknown length is collected first.
    pub collects_body: bool,
    /// Whether a request without `X-Request-ID` gets one.
    pub adds_request_id: bool,
    /// Whether responses are compressed, whatever the settings say.
    pub compresses: bool,
    /// Replace some errors.
    pub error_pages: Option<Box<ErrorPages>>,
    /// The key of the upstream that gets the requests while the target's has no endpoints.
    pub spare_upstream: Option<String>,
    hash_key: Option<String>,
    location_change: Option<Box<proto::LocationChange>>,
    pub(crate) keeps_path: bool,
    strict_transport_security: Option<HeaderValue>,
    pub(crate) substitutions: Vec<Substitution>,
    path: Option<Change>,
}

/// Sends the client elsewhere.
pub struct Redirect {
    /// The response's status.
    pub status: StatusCode,
    is_https: Option<bool>,
    host: Option<String>,
    port: Option<u16>,
    path: Option<Change>,
    url: Option<String>,
}

/// Gets copies of a share of the requests.
pub struct Mirror {
    /// The upstream's key.
    pub upstream: String,
    numerator: u32,
    denominator: u32,
}

impl Filters {
    /// `None` if they change nothing.
    pub(crate) fn new(spec: Option<&proto::Filters>) -> Result<Option<Box<Self>>, Unusable> {
        let Some(spec) = spec.filter(|spec| **spec != Default::default()) else {
            return Ok(None);
        };
        let rewrite = spec.rewrite.clone().unwrap_or_default();
        let host = hostname(&rewrite.hostname)?;
        let request_headers =
            HeaderChanges::of_request(spec.request_headers.as_ref(), host.as_deref())?;
        let security = unusable::header_value(&spec.strict_transport_security)?;
        let substitutions = spec.substitutions.iter().map(Substitution::new);
        let mirror = |spec: &proto::Mirror| Mirror {
            upstream: spec.upstream.clone(),
            numerator: spec.numerator,
            denominator: spec.denominator,
        };
        Ok(Some(Box::new(Self {
            request_headers,
            response_headers: HeaderChanges::new(spec.response_headers.as_ref())?,
            redirect: spec.redirect.as_ref().map(Redirect::new).transpose()?,
            mirrors: spec.mirrors.iter().map(mirror).collect(),
            cors: spec.cors.as_ref().map(Cors::new).transpose()?,
            collects_body: spec.collects_body,
            adds_request_id: spec.adds_request_id,
            error_pages: spec
                .error_pages
                .as_ref()
                .map(ErrorPages::new)
                .transpose()?
                .map(Box::new),
            spare_upstream: Some(spec.spare_upstream.clone()).filter(|key| !key.is_empty()),
            hash_key: Some(spec.hash_key.clone()).filter(|text| !text.is_empty()),
            location_change: spec.location_change.clone().map(Box::new),
            keeps_path: spec.keeps_path,
            compresses: spec.compresses,
            strict_transport_security: Some(security).filter(|value| !value.is_empty()),
            substitutions: substitutions.collect::<Result<_, _>>()?,
            path: path_change(rewrite.path.as_ref())?,
        })))
    }

    /// The status and the `Location`, if the filters send the client elsewhere.
    ///
    /// # Errors
    /// The new URL is too long, or [`rewrite`](Self::rewrite) would fail.
    pub fn redirection(
        &self,
        matched: Matched<'_>,
        client: &Client,
        request: &Request<'_>,
    ) -> Result<Option<(StatusCode, String)>, Refusal> {
        let (status, url) = match (self.substitute(client, request)?, &self.redirect) {
            (Some((Some(status), url)), _) => (status, url),
            (None, Some(redirect)) => {
                (redirect.status, redirect.location(matched, client, request))
            }
            (Some((None, _)), _) | (None, None) => return Ok(None),
        };
        Ok(Some((status, template::bounded(url, request)?)))
    }

    /// The response's headers that depend on the request.
    ///
    /// # Errors
    /// Their values are too long.
    pub fn derive_for_response(
        &self,
        matched: Matched<'_>,
        client: &Client,
        request: &Request<'_>,
    ) -> Result<Derived, Refusal> {
        let mut derived = self.response_headers.derive(matched, client, request)?;
        if let Some(value) = self
            .strict_transport_security
            .as_ref()
            .filter(|_| client.is_https)
        {
            derived.push(header::STRICT_TRANSPORT_SECURITY, value.clone());
        }
        Ok(derived)
    }

    /// The number that chooses the request's endpoint, if one does. It is the same on every proxy.
    pub fn hash(
        &self,
        matched: Matched<'_>,
        client: &Client,
        request: &Request<'_>,
    ) -> Option<u64> {
        let key = template::expand(self.hash_key.as_ref()?, matched, client, request);
        (!key.is_empty()).then(|| fnv::hash(fnv::START, key.as_bytes()))
    }

    /// The change of the redirects with which a target answers this request.
    pub fn location_change(
        &self,
        matched: Matched<'_>,
        client: &Client,
        request: &Request<'_>,
    ) -> Option<Box<LocationChange>> {
        // The request holds both texts until its response comes.
        const BYTES_MAX: usize = 16 << 10;
        let spec = self.location_change.as_ref()?;
        let [from, to] =
            [&spec.from, &spec.to].map(|text| template::expand(text, matched, client, request));
        (from.len() + to.len() <= BYTES_MAX).then(|| Box::new(LocationChange { from, to }))
    }

    /// The new path with the query, if the filters rewrite it.
    ///
    /// # Errors
    /// The new path is too long, or the client's part of it forms a dot segment, which would lead out of the rewritten prefix.
    pub fn rewrite(
        &self,
        matched: Matched<'_>,
        client: &Client,
        request: &Request<'_>,
    ) -> Result<Option<String>, Refusal> {
        match (self.substitute(client, request)?, &self.path) {
            (Some((_, target)), _) => Ok(Some(target)),
            (None, Some(change)) => {
                let target = changed_target(change, matched, client, request);
                substitution::checked(target, request).map(Some)
            }
            (None, None) => Ok(None),
        }
    }

    fn substitute(
        &self,
        client: &Client,
        request: &Request<'_>,
    ) -> Result<Option<(Option<StatusCode>, String)>, Refusal> {
        Substitution::apply_all(&self.substitutions, client, request, |_| {})
    }
}

impl Redirect {
    fn new(spec: &proto::Redirect) -> Result<Self, Unusable> {
        unusable::header_value(&spec.url)?;
        Ok(Self {
            status: unusable::status(spec.status)?.unwrap_or(StatusCode::FOUND),
            is_https: match spec.scheme.as_str() {
                "" => None,
                "http" => Some(false),
                "https" => Some(true),
                other => return Err(Unusable::value("scheme", other)),
            },
            host: hostname(&spec.hostname)?,
            port: unusable::port(spec.port)?,
            path: path_change(spec.path.as_ref())?,
            url: (!spec.url.is_empty()).then(|| spec.url.clone()),
        })
    }

    /// The response's `Location`.
    pub fn location(&self, matched: Matched<'_>, client: &Client, request: &Request<'_>) -> String {
        if let Some(url) = &self.url {
            return template::expand(url, matched, client, request);
        }
        let target = match &self.path {
            Some(change) => changed_target(change, matched, client, request),
            None => request.target(),
        };
        let port = self.port.or(self.is_https.map(usual_port));
        url(
            self.is_https.unwrap_or(client.is_https),
            self.host.as_deref().unwrap_or(request.host),
            port.unwrap_or(client.port),
            &target,
        )
    }
}

impl Mirror {
    /// Whether a request that drew the number `random` is copied. A denominator of 0 copies all.
    pub fn takes(&self, random: u64) -> bool {
        let point = random.checked_rem(self.denominator.into());
        point.is_none_or(|point| point < self.numerator.into())
    }
}

/// Leaves out the scheme's usual port.
pub(crate) fn url(is_https: bool, host: &str, port: u16, target: &str) -> String {
    let scheme = if is_https { "https" } else { "http" };
    if port == usual_port(is_https) {
        format!("{scheme}://{host}{target}")
    } else {
        format!("{scheme}://{host}:{port}{target}")
    }
}

fn hostname(text: &str) -> Result<Option<String>, Unusable> {
    host_of(text).ok_or_else(|| Unusable::value("host name", text))?;
    Ok((!text.is_empty()).then(|| text.to_owned()))
}

fn path_change(spec: Option<&proto::PathChange>) -> Result<Option<Change>, Unusable> {
    let change = spec.and_then(|spec| spec.change.clone());
    if let Some(Change::Whole(text) | Change::Prefix(text) | Change::Template(text)) = &change
        && PathAndQuery::try_from(format!("/{text}")).is_err()
    {
        return Err(Unusable::value("path", text));
    }
    Ok(change)
}

/// The changed path, with the request's query after the change's own.
fn changed_target(
    change: &Change,
    matched: Matched<'_>,
    client: &Client,
    request: &Request<'_>,
) -> String {
    let mut target = match change {
        Change::Whole(path) => path.clone(),
        Change::Template(template) => template::expand(template, matched, client, request),
        Change::Prefix(new) => {
            let rest = match matched.0 {
                Some(PathRule::Prefix(old) | PathRule::TextPrefix(old)) => {
                    &request.path[old.len()..]
                }
                Some(PathRule::Exact(_) | PathRule::Pattern(_)) => "",
                None => request.path,
            };
            let is_joined_by_slash = rest.is_empty() || rest.starts_with('/');
            let new = match new.strip_suffix('/') {
                Some(shorter) if is_joined_by_slash => shorter,
                _ => new,
            };
            [new, rest].concat()
        }
    };
    if !target.starts_with('/') {
        target.insert(0, '/');
    }
    if let Some(query) = request.query {
        target.push(if target.contains('?') { '&' } else { '?' });
        target.push_str(query);
    }
    target
}
