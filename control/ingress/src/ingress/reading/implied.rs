//! The rules and the hosts that follow from an Ingress's annotations.

use fairlead_api::{
    host_claims,
    ingress::{Finding, Key, Path},
};
use fairlead_proto_proxy::Redirect;

use super::{Action, COPIES_BYTES_MAX, HostRequest, Rank, Reading, Rule};
use crate::ingress::aliases::Inherited;

impl Reading {
    pub(super) fn imply_rules(&mut self) {
        self.add_own_responses();
        if self.imitates_nginx && !self.options.is_on(Key::RewriteTarget) {
            self.add_slashes();
        }
        let original = self.hosts.keys().find(|host| !host.is_empty()).cloned();
        if self.options.is_on(Key::WwwRedirect) {
            self.add_twins();
        }
        if let Some(original) = original {
            let names = self
                .options
                .list(Key::ServerAlias)
                .unwrap_or_default()
                .to_vec();
            self.add_aliases(&Vec::from_iter(
                names.iter().map(|name| (&*original, &**name)),
            ));
        }
    }

    /// Call it after the barred hosts have gone, because the other Ingresses hold the claims to these.
    pub(super) fn inherit(&mut self, aliases: &[Inherited<'_>]) {
        let is_new = |one: &&Inherited<'_>| {
            self.hosts.contains_key(one.original) && !self.hosts.contains_key(one.name)
        };
        let aliases = Vec::from_iter(aliases.iter().filter(is_new));
        self.add_aliases(&Vec::from_iter(
            aliases.iter().map(|one| (one.original, one.name)),
        ));
        for alias in aliases {
            if let Some(request) = self.hosts.get_mut(alias.name) {
                request.is_inherited = true;
                // The Ingress that declares the alias stays the oldest there, and so decides its certificate.
                (self.tenure.since).insert(alias.name.to_owned(), alias.since.saturating_add(1));
            }
        }
    }

    fn add_own_responses(&mut self) {
        let root = self.options.text(Key::AppRoot).filter(|root| *root != "/");
        let snippet = self.options.snippet(Key::ServerSnippet);
        for (host, request) in &mut self.hosts {
            request.rules.extend(root.map(|root| {
                let (path, url) = (
                    Path::Exact("/".into()),
                    format!("$scheme://$http_host{root}"),
                );
                implied(format!("root@{host}"), path, redirect(302, url))
            }));
            for (at, location) in snippet.iter().flat_map(|one| &one.locations).enumerate() {
                let action = match location.url.as_str() {
                    "" => Action::Refuse(location.status.into()),
                    url => redirect(location.status, url.to_owned()),
                };
                request.rules.push(Rule {
                    rank: Rank::Location,
                    ..implied(
                        format!("location{at}@{host}"),
                        location.path.clone(),
                        action,
                    )
                });
            }
        }
    }

    /// nginx redirects `/a` if it has a location `/a/` with a backend. A rewrite turns that location into a pattern.
    fn add_slashes(&mut self) {
        for (host, request) in &mut self.hosts {
            let rules = request.rules.iter().enumerate();
            let slashes = Vec::from_iter(rules.filter_map(|(at, rule)| {
                let (Rank::Written, Path::TextPrefix(text)) = (rule.rank, &rule.path) else {
                    return None;
                };
                let path = Path::Exact(text.strip_suffix('/')?.to_owned());
                let url = "$scheme://$http_host$uri/$is_args$args".to_owned();
                Some(Rule {
                    rank: Rank::Slash,
                    ..implied(format!("slash{at}@{host}"), path, redirect(301, url))
                })
            }));
            request.rules.extend(slashes);
        }
    }

    fn add_twins(&mut self) {
        let twins = Vec::from_iter(self.hosts.iter().filter_map(|(host, request)| {
            let twin = host_claims::www_twin(host)?;
            let action = redirect(308, format!("$scheme://{host}$request_uri"));
            let request = HostRequest {
                rules: vec![implied(format!("www@{twin}"), Path::root(), action)],
                certificates: request.certificates.clone(),
                is_unlisted: request.is_unlisted,
                ..HostRequest::default()
            };
            Some((twin, request))
        }));
        for (twin, request) in twins {
            self.hosts.entry(twin).or_insert(request);
        }
    }

    /// Each pair has a host of this Ingress, and an alias of it.
    fn add_aliases(&mut self, aliases: &[(&str, &str)]) {
        let mut bytes = 0;
        for (original, _) in aliases {
            bytes += self.hosts[*original].bytes();
            if bytes > COPIES_BYTES_MAX {
                let why = "too many aliases for this many rules; remove some";
                return self.note(
                    "Ignored",
                    Finding::new(false, &Key::ServerAlias.field(), why).message,
                );
            }
        }
        for &(original, alias) in aliases {
            let mut request = self.hosts[original].clone();
            request.original = Some(original.to_owned());
            for rule in &mut request.rules {
                rule.id = format!("{}@{alias}", rule.id);
                if rule.rank == Rank::Written {
                    rule.rank = Rank::Aliased;
                }
            }
            self.hosts.entry(alias.to_owned()).or_insert(request);
        }
    }
}

fn implied(id: String, path: Path, action: Action) -> Rule {
    Rule {
        id,
        rank: Rank::Implied,
        path,
        action,
        is_rewritten: false,
        conditions: None,
    }
}

fn redirect(status: u16, url: String) -> Action {
    Action::Redirect(Box::new(Redirect {
        status: status.into(),
        url,
        ..Redirect::default()
    }))
}
