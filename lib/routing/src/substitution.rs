//! A rewrite or a redirect for only some of a route's paths.

use fairlead_proto_proxy as proto;
use http::StatusCode;

use crate::{
    Client, Matched, Pattern, Request,
    effort::Effort,
    rule::PathRule,
    template,
    unusable::{self, Unusable},
};

pub(crate) struct Substitution {
    /// Always a pattern.
    paths: PathRule,
    template: String,
    drops_query: bool,
    /// If it has one, it redirects.
    pub(crate) status: Option<StatusCode>,
}

impl Substitution {
    pub(crate) fn new(spec: &proto::Substitution) -> Result<Self, Unusable> {
        unusable::header_value(&spec.template)?;
        Ok(Self {
            paths: PathRule::Pattern(Box::new(Pattern::compile(&spec.pattern, false)?)),
            template: spec.template.clone(),
            drops_query: spec.drops_query,
            status: unusable::status(spec.status)?,
        })
    }

    pub(crate) fn matches(&self, request: &Request<'_>) -> bool {
        let (path, effort) = (request.path.as_bytes(), &mut Effort::default());
        matches!(&self.paths, PathRule::Pattern(pattern) if pattern.matches(path, effort))
    }

    /// The new path with the query, or a redirect's URL.
    pub(crate) fn result(&self, client: &Client, request: &Request<'_>) -> String {
        let mut text =
            template::expand(&self.template, Matched(Some(&self.paths)), client, request);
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
