//! Which errors get a page from another server, and what that server is asked.

use fairlead_proto_proxy as proto;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};

use crate::{
    Client, Request,
    forward_authentication::original_url,
    path,
    unusable::{self, Unusable},
};

/// The request may be one that a guard has refused, so none of its other claims and credentials go along.
const PASSED: [&str; 6] = [
    "host",
    "accept",
    "accept-language",
    "user-agent",
    "x-forwarded-proto",
    "x-request-id",
];

/// The error pages of a route.
pub struct ErrorPages {
    /// The key of the upstream that has the pages. It may be empty.
    pub upstream: String,
    statuses: Vec<u32>,
    headers: Vec<(HeaderName, HeaderValue)>,
    spares_targets: bool,
    replaces_refusals: bool,
    spared_statuses: Vec<u32>,
    /// Empty for `/`. The page then has its server's status.
    target: String,
    status_changes: Vec<(u32, StatusCode)>,
}

/// Who has answered a request.
#[derive(Clone, Copy)]
pub enum Author {
    /// A target of the route.
    Target,
    /// The route's authentication server.
    Login,
    /// The proxy itself.
    Proxy,
}

impl ErrorPages {
    pub(crate) fn new(spec: &proto::ErrorPages) -> Result<Self, Unusable> {
        let field = |field: &proto::Header| {
            let name = unusable::changeable_name(&field.name)?;
            Ok::<_, Unusable>((name, unusable::header_value(&field.value)?))
        };
        let mut status_changes = Vec::new();
        for change in &spec.status_changes {
            status_changes.extend(unusable::status(change.to)?.map(|to| (change.from, to)));
        }
        Ok(Self {
            upstream: spec.upstream.clone(),
            statuses: spec.statuses.clone(),
            headers: spec.headers.iter().map(field).collect::<Result<_, _>>()?,
            spares_targets: spec.spares_targets,
            replaces_refusals: spec.replaces_refusals,
            spared_statuses: spec.spared_statuses.clone(),
            target: spec.target.clone(),
            status_changes,
        })
    }

    /// Whether a page replaces a response with this status.
    pub fn replace(&self, status: StatusCode, author: Author) -> bool {
        let status = u32::from(status.as_u16());
        let is_spared = match author {
            Author::Target => self.spares_targets,
            Author::Login => !self.replaces_refusals,
            Author::Proxy => self.spared_statuses.contains(&status),
        };
        !is_spared && self.statuses.contains(&status)
    }

    /// The request's URL for [`Self::location`], which otherwise needs none.
    pub fn url(&self, client: &Client, request: &Request<'_>) -> String {
        match self.target.contains("{url}") {
            true => original_url(client, request),
            false => String::new(),
        }
    }

    /// Where the page for an error at `url` is. `None` if no request can ask for that.
    pub fn location(&self, error: StatusCode, url: &str) -> Option<Uri> {
        let Some(status) = self.status_for(error) else {
            return Some(Uri::default());
        };
        let target = (self.target.replace("{status}", status.as_str()))
            .replace("{originalStatus}", error.as_str())
            .replacen("{url}", &path::escape(url), 1);
        target.try_into().ok()
    }

    /// The status that the client gets with the page for `error`. `None` if the page's server decides that.
    pub fn status_for(&self, error: StatusCode) -> Option<StatusCode> {
        let mut changes = self.status_changes.iter();
        let changed = changes.find(|(from, _)| *from == u32::from(error.as_u16()));
        (!self.target.is_empty()).then(|| changed.map_or(error, |(_, to)| *to))
    }

    /// The headers that ask for a page, still without `X-Code`.
    pub fn question(&self, client: &Client, request: &Request<'_>) -> HeaderMap {
        let mut headers = HeaderMap::from_iter(self.headers.iter().cloned());
        for name in PASSED {
            if let Some(value) = request.headers.get(name) {
                headers.insert(name, value.clone());
            }
        }
        if !self.target.is_empty() {
            // The server may build a URL to return to.
            let host = request.headers.get("x-forwarded-host").cloned();
            headers.extend(host.map(|host| (HeaderName::from_static("x-forwarded-host"), host)));
        }
        if let Some(formats) = request.headers.get(header::ACCEPT) {
            headers.insert("x-format", formats.clone());
        }
        for (name, text) in [
            ("x-original-uri", request.target()),
            ("x-forwarded-for", client.address.to_string()),
        ] {
            if let Ok(value) = HeaderValue::try_from(text) {
                headers.insert(name, value);
            }
        }
        headers
    }
}
