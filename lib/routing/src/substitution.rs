//! A rewrite or a redirect for only some of a route's paths.

use fairlead_proto_proxy as proto;
use http::{HeaderValue, Method, StatusCode};

use crate::{
    Client, Matched, Pattern, Refusal, Request,
    effort::Effort,
    forward_authentication::original_url,
    path,
    pattern::SUBJECT_BYTES_MAX,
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
    step: u32,
    pub(crate) stripped_prefix: Option<HeaderValue>,
}

impl Substitution {
    pub(crate) fn new(spec: &proto::Substitution) -> Result<Self, Unusable> {
        unusable::header_value(&spec.template)?;
        let prefix = unusable::header_value(&spec.stripped_prefix)?;
        Ok(Self {
            paths: PathRule::Pattern(Box::new(Pattern::compile(&spec.pattern, false)?)),
            template: spec.template.clone(),
            drops_query: spec.drops_query,
            is_for_url: spec.is_for_url,
            status: unusable::status(spec.status)?,
            step: spec.step,
            stripped_prefix: Some(prefix).filter(|value| !value.is_empty()),
        })
    }

    /// If any of `all` applies: a redirect's status with its URL, or else the new path with the query. `note` gets each
    /// rewrite that applies.
    pub(crate) fn apply_all<'a>(
        all: impl IntoIterator<Item = &'a Self>,
        client: &Client,
        request: &Request<'_>,
        mut note: impl FnMut(&'a Self),
    ) -> Result<Option<(Option<StatusCode>, String)>, Refusal> {
        let mut changed: Option<(u32, String)> = None;
        for one in all {
            let current = match &changed {
                None => *request,
                Some((step, _)) if one.step <= *step => continue,
                Some((_, target)) => request.with_target(target),
            };
            // No pattern would match, and the step would be skipped silently.
            if current.path.len() > SUBJECT_BYTES_MAX {
                return Err(Refusal::LongPath);
            }
            let Some((status, target)) = one.apply(client, &current) else {
                continue;
            };
            // The expansion stops at the bound of this step's request, which may be below the original's.
            let target = template::bounded(target, &current)?;
            if status.is_some() {
                return Ok(Some((status, target)));
            }
            note(one);
            changed = Some((one.step, checked(target, request)?));
        }
        Ok(changed.map(|(_, mut target)| {
            if !target.starts_with('/') {
                target.insert(0, '/');
            }
            (None, target)
        }))
    }

    /// The rewrites of `all` that come before `step`.
    pub(crate) fn rewrites_before(all: &[Self], step: u32) -> impl Iterator<Item = &Self> {
        let earlier = all.iter().take_while(move |one| one.step < step);
        earlier.filter(|one| one.status.is_none())
    }

    fn apply(
        &self,
        client: &Client,
        request: &Request<'_>,
    ) -> Option<(Option<StatusCode>, String)> {
        if !self.is_for_url {
            let text = self.expand(client, request)?;
            return Some((self.status, self.complete(text, client, request)));
        }
        let path = if request.path.is_empty() {
            "/"
        } else {
            request.path
        };
        // A group could end inside a character of the query.
        let url = Some(original_url(client, &Request { path, ..*request }))
            .filter(|url| url.is_ascii())?;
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
            // As in Traefik, the next step sees an empty path without a slash.
            None if text.is_empty() || text.starts_with('?') => text,
            None => [slash, &text].concat(),
        }
    }
}

/// Refuses a new path with its query that is too long, or in which the client's part forms a dot segment.
pub(crate) fn checked(target: String, request: &Request<'_>) -> Result<String, Refusal> {
    let target = template::bounded(target, request)?;
    if path::can_climb(request.with_target(&target).path) {
        return Err(Refusal::AmbiguousPath);
    }
    Ok(target)
}
