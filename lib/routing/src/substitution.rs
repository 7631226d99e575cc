//! A rewrite or a redirect for only some of a route's paths.

use fairlead_proto_proxy as proto;
use http::{Method, StatusCode};

use crate::{
    Client, Matched, Pattern, Request,
    effort::Effort,
    forward_authentication::original_url,
    rule::PathRule,
    template,
    unusable::{self, Unusable},
};

pub(crate) struct Substitution {
    /// Always a pattern.
    paths: PathRule,
    template: String,
    drops_query: bool,
    is_for_url: bool,
    /// If it has one, it redirects.
    status: Option<StatusCode>,
}

impl Substitution {
    pub(crate) fn new(spec: &proto::Substitution) -> Result<Self, Unusable> {
        unusable::header_value(&spec.template)?;
        Ok(Self {
            paths: PathRule::Pattern(Box::new(Pattern::compile(&spec.pattern, false)?)),
            template: spec.template.clone(),
            drops_query: spec.drops_query,
            is_for_url: spec.is_for_url,
            status: unusable::status(spec.status)?,
        })
    }

    /// If it applies: a redirect's status with its URL, or else the new path with the query.
    pub(crate) fn apply(
        &self,
        client: &Client,
        request: &Request<'_>,
    ) -> Option<(Option<StatusCode>, String)> {
        if !self.is_for_url {
            let text = self.expand(client, request)?;
            return Some((self.status, self.complete(text, client, request)));
        }
        // A group could end inside a character of the query.
        let url = Some(original_url(client, request)).filter(|url| url.is_ascii())?;
        let other = self.expand(
            client,
            &Request {
                path: &url,
                ..*request
            },
        )?;
        let status = match self.status? {
            status if request.method == Method::GET => status,
            StatusCode::MOVED_PERMANENTLY => StatusCode::PERMANENT_REDIRECT,
            _ => StatusCode::TEMPORARY_REDIRECT,
        };
        (other != url).then_some((Some(status), other))
    }

    fn expand(&self, client: &Client, request: &Request<'_>) -> Option<String> {
        let (path, effort) = (request.path.as_bytes(), &mut Effort::default());
        matches!(&self.paths, PathRule::Pattern(pattern) if pattern.matches(path, effort))
            .then(|| template::expand(&self.template, Matched(Some(&self.paths)), client, request))
    }

    /// Adds the query, and a redirect's host.
    fn complete(&self, mut text: String, client: &Client, request: &Request<'_>) -> String {
        if let Some(query) = request.query.filter(|_| !self.drops_query) {
            text.extend([if text.contains('?') { "&" } else { "?" }, query]);
        }
        // The template decides that, so that no group can name another host.
        let is_url = ["http", "$scheme"]
            .iter()
            .any(|start| self.template.starts_with(start));
        let slash = if text.starts_with('/') { "" } else { "/" };
        match self.status {
            Some(_) if is_url => text,
            Some(_) => [client.scheme(), "://", request.authority, slash, &text].concat(),
            None => [slash, &text].concat(),
        }
    }
}
