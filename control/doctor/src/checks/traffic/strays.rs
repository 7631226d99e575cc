//! URLs that clients keep asking for, and that a rule only just misses.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};

use fairlead_api::doctor::Check;
use fairlead_ingress::Source;
use fairlead_objects::{Object, annotation};
use fairlead_proto_proxy::Rebuff;
use fairlead_views::doctor::{Severity, Subject};
use serde_json::json;

use super::{
    CANDIDATES_MAX, Survey, is_typo, set,
    statuses::{PREFIX, annotate},
};
use crate::{
    remedy::word,
    symptom::{Symptom, subject_of},
};

const STRAYS_MAX: usize = 64;
/// Browsers, crawlers and scanners ask every host for these.
const NOISE: [&str; 8] = [
    "/.",
    "favicon",
    "robots.txt",
    "sitemap",
    "apple-touch",
    ".php",
    "/wp-",
    "ads.txt",
];
const ASSETS: [&str; 6] = [".js", ".css", ".woff2", ".svg", ".png", ".json"];

/// A path of an Ingress or of an HTTPRoute.
struct Rule<'a> {
    route: Subject,
    path: &'a str,
    is_exact: bool,
    is_pattern: bool,
    is_rewritten: bool,
    sign_in: &'a str,
    /// The JSON pointers to its host, its path, and the type of that.
    fields: [String; 3],
}

/// The rules that Fairlead serves, by their host. They are read when a client has failed.
#[derive(Default)]
pub(super) struct Hosts<'a>(OnceCell<BTreeMap<&'a str, Vec<Rule<'a>>>>);

impl<'a> Hosts<'a> {
    /// The first routes of a host.
    pub(super) fn routes(&self, survey: &Survey<'a>, host: &str) -> Vec<Subject> {
        let rules = self.rules(survey, host).into_iter().flatten();
        let mut all = Vec::from_iter(rules.take(CANDIDATES_MAX).map(|it| &it.route));
        all.dedup();
        all.into_iter().take(8).cloned().collect()
    }

    fn all(&self, survey: &Survey<'a>) -> &BTreeMap<&'a str, Vec<Rule<'a>>> {
        self.0.get_or_init(|| rules(survey))
    }

    fn rules(&self, survey: &Survey<'a>, host: &str) -> Option<&Vec<Rule<'a>>> {
        let (all, wildcard) = (
            self.all(survey),
            format!("*.{}", host.split_once('.').map_or("", |it| it.1)),
        );
        all.get(host).or(all.get(wildcard.as_str()))
    }
}

pub(super) fn check<'a>(survey: &Survey<'a>, hosts: &Hosts<'a>, found: &mut Vec<Symptom>) {
    let failures = survey
        .facts
        .nodes
        .readings
        .values()
        .map(|it| &it.vitals.failures);
    let private = failures
        .clone()
        .flat_map(|it| &it.strays)
        .map(|it| (false, it));
    let public = failures.flat_map(|it| &it.rebuffed);
    let public = public
        .filter(|it| it.kind == Rebuff::NoRoute.name())
        .map(|it| (true, &it.url));
    let urls = private
        .chain(public)
        .filter(|(_, url)| !NOISE.iter().any(|it| url.contains(it)));
    let urls = BTreeSet::from_iter(
        urls.filter_map(|(is_public, url)| Some((is_public, url.split_at(url.find('/')?)))),
    );
    if urls.is_empty() {
        return;
    }
    let broken = found.iter().filter(|it| {
        matches!(it.check, Check::RouteBroken | Check::RouteFailing) && it.severity > Severity::Info
    });
    let mut reported = BTreeSet::from_iter(broken.map(|it| it.subject.clone()));
    let mut all = Vec::from_iter(urls.into_iter().take(STRAYS_MAX).filter_map(
        |(is_public, (host, path))| {
            let is_known = |it: &Rule<'_>| reported.contains(&it.route) || it.matches(path);
            let symptom = match hosts.rules(survey, host) {
                Some(rules) if rules.iter().any(is_known) => None,
                Some(rules) => of_path(rules, host, path),
                None => of_host(survey, hosts.all(survey), host),
            };
            // Anybody on the internet can ask for a near miss.
            Some(symptom?.info_if(is_public))
        },
    ));
    all.sort_by_key(|it| it.severity == Severity::Info);
    found.extend(
        all.into_iter()
            .filter(|it| reported.insert(it.subject.clone())),
    );
}

fn rules<'a>(survey: &Survey<'a>) -> BTreeMap<&'a str, Vec<Rule<'a>>> {
    let is_served = |source: Option<Source>| {
        source.is_some_and(|it| survey.facts.verdicts.statuses.contains_key(&it))
    };
    let mut all = BTreeMap::<_, Vec<_>>::new();
    let ingresses = survey.objects.ingresses.iter().map(|it| &**it);
    for ingress in ingresses.filter(|it| is_served(Source::new("Ingress", it.object_name()))) {
        let setting = |key: &str| annotation(ingress, &format!("{PREFIX}{key}"));
        let is_rewritten = setting("rewrite-target").is_some();
        for (at, rule) in ingress
            .spec
            .iter()
            .flat_map(|it| it.rules.iter().flatten())
            .enumerate()
        {
            for (index, path) in rule.http.iter().flat_map(|it| &it.paths).enumerate() {
                let field = |name: &str| format!("/spec/rules/{at}/http/paths/{index}/{name}");
                all.entry(rule.host.as_deref().unwrap_or_default())
                    .or_default()
                    .push(Rule {
                        route: subject_of(ingress),
                        path: path.path.as_deref().unwrap_or("/"),
                        is_exact: path.path_type == "Exact",
                        is_pattern: is_rewritten || setting("use-regex") == Some("true"),
                        is_rewritten,
                        sign_in: setting("auth-signin").unwrap_or_default(),
                        fields: [
                            format!("/spec/rules/{at}/host"),
                            field("path"),
                            field("pathType"),
                        ],
                    });
            }
        }
    }
    let routes = survey.objects.http_routes.iter().map(|it| &**it);
    for route in routes.filter(|it| is_served(Source::new("HTTPRoute", it.object_name()))) {
        for (at, rule) in route.spec.rules.iter().enumerate() {
            for (index, path) in rule
                .matches
                .iter()
                .enumerate()
                .filter_map(|(index, it)| Some((index, it.path.as_ref()?)))
            {
                let field = |name: &str| format!("/spec/rules/{at}/matches/{index}/path/{name}");
                for (host_index, host) in route.spec.hostnames.iter().enumerate() {
                    all.entry(host.as_str()).or_default().push(Rule {
                        route: subject_of(route),
                        path: path.value.as_deref().unwrap_or("/"),
                        is_exact: path.r#type.as_deref() == Some("Exact"),
                        is_pattern: path.r#type.as_deref() == Some("RegularExpression"),
                        is_rewritten: !rule.filters.is_empty(),
                        sign_in: "",
                        fields: [
                            format!("/spec/hostnames/{host_index}"),
                            field("value"),
                            field("type"),
                        ],
                    });
                }
            }
        }
    }
    all
}

impl Rule<'_> {
    /// Its path up to the first character of a pattern, without a final slash.
    fn stem(&self) -> &str {
        let end = self
            .path
            .find(['*', '(', '[', '$', '?', '.'])
            .filter(|_| self.path.contains(['*', '(', '[', '$']));
        self.path[..end.unwrap_or(self.path.len())].trim_end_matches('/')
    }

    fn is_above(&self, path: &str) -> bool {
        path.strip_prefix(self.stem())
            .is_some_and(|it| it.is_empty() || it.starts_with('/'))
    }

    fn is_literal(&self) -> bool {
        self.stem() == self.path.trim_end_matches('/')
    }

    /// Then the URL has a route by now, or misses for a reason that is not its path.
    fn matches(&self, path: &str) -> bool {
        match (self.is_exact, self.is_literal()) {
            (true, _) => path == self.path,
            (false, true) => self.is_above(path),
            (false, false) => {
                self.is_pattern && self.is_above(path) && path.len() > self.stem().len()
            }
        }
    }

    /// The command that makes it the prefix `path`.
    fn widen(&self, path: &str) -> String {
        let kind = if self.route.kind == "Ingress" {
            "Prefix"
        } else {
            "PathPrefix"
        };
        let (path, [_, of_path, of_type]) = (
            if path.is_empty() { "/" } else { path },
            self.fields.clone(),
        );
        set(
            &self.route,
            [(of_path, json!(path)), (of_type, json!(kind))],
        )
    }
}

fn of_path(rules: &[Rule<'_>], host: &str, path: &str) -> Option<Symptom> {
    // The rest of a path may hold a token.
    let shown = |rule: &Rule<'_>| {
        let begin = if rule.is_above(path) {
            rule.stem().len()
        } else {
            0
        };
        let end = path[begin..]
            .match_indices('/')
            .nth(1)
            .map(|(at, _)| begin + at);
        end.map_or(path.to_owned(), |end| format!("{}/…", &path[..end]))
    };
    let symptom = |rule: &Rule<'_>, why: &str, remedy: &str| {
        let message = format!("Clients keep getting 404 for {host}{}: {why}.", shown(rule));
        Symptom::new(Check::RouteFailing, rule.route.clone(), &message, remedy)
    };
    let first = path.split('/').nth(1)?;
    let near = rules.iter().find_map(|rule| {
        let (own, is_above) = (rule.path, rule.is_above(path));
        let (why, remedy) = if is_above && !rule.is_literal() && !rule.is_pattern {
            let mut remedy = format!("Use a prefix: {}.", rule.widen(rule.stem()));
            if rule.route.kind == "Ingress" {
                remedy += &format!(
                    " For a regular expression: `{}`.",
                    annotate(&rule.route, "use-regex", "true")
                );
            }
            (
                format!("its path {own} is taken letter by letter, and not as a pattern"),
                remedy,
            )
        } else if is_above && rule.is_exact {
            (
                format!("its path {own} has the type Exact, so it matches nothing below"),
                format!(
                    "If all below it may be served, make it a prefix: {}.",
                    rule.widen(own)
                ),
            )
        } else if is_above {
            (
                format!("its pattern {own} needs more after {}", rule.stem()),
                format!(
                    "Write it as {}(/|$)(.*), with $2 in the rewrite-target.",
                    word(rule.stem())
                ),
            )
        } else if rule.is_literal() && is_typo(rule.stem().trim_start_matches('/'), first) {
            (
                format!("its path is spelled {own}"),
                format!("If that is a slip: {}.", rule.widen(&format!("/{first}"))),
            )
        } else if !rule.is_exact
            && !rule.stem().is_empty()
            && rule.is_literal()
            && path.starts_with(rule.stem())
            && !rule.is_rewritten
        {
            (
                format!(
                    "its path {own} is a prefix of whole segments, so it does not match within one"
                ),
                "If that should be served, add a rule for it.".to_owned(),
            )
        } else if !first.is_empty() && rule.sign_in.contains(path) {
            (
                "its auth-signin leads there, but no rule has that path".to_owned(),
                "Route that path to the sign-in server, by an Ingress without auth-url.".to_owned(),
            )
        } else if rule.is_rewritten
            && (first == "login" || ASSETS.iter().any(|it| path.ends_with(it)))
        {
            (
                format!(
                    "it removes the prefix {}, so its pods link to paths outside it",
                    rule.stem()
                ),
                "Tell the program its base path, or give it a host of its own.".to_owned(),
            )
        } else {
            return None;
        };
        Some(symptom(rule, &why, &remedy).certain())
    });
    // The path may be closed on purpose.
    let rule = rules.first().filter(|_| path != "/");
    near.or_else(|| {
        let remedy = "If that should be served, add a rule for it.";
        Some(symptom(rule?, "no rule of that host has this path", remedy).info_if(true))
    })
}

fn of_host(
    survey: &Survey<'_>,
    hosts: &BTreeMap<&str, Vec<Rule<'_>>>,
    host: &str,
) -> Option<Symptom> {
    hosts.iter().take(CANDIDATES_MAX).find_map(|(own, rules)| {
        let (rule, domain) = (rules.first()?, own.strip_prefix("*."));
        // Such a host may be another namespace's.
        let may_guess = !survey.facts.is_tenant(&rule.route.namespace);
        let why = if domain.is_some_and(|it| host == it || (may_guess && host.ends_with(&own[1..]))) {
            "a wildcard stands for exactly one label"
        } else if host.strip_prefix("www.") == Some(*own) || own.strip_prefix("www.") == Some(host) {
            "the name with www is another host"
        } else if may_guess && is_typo(own, host) {
            "the two are spelled differently"
        } else {
            return None;
        };
        let message = format!("Clients keep getting 404 for the host {host}, which no rule has. Its own is {own}: {why}.");
        let command = set(&rule.route, [(rule.fields[0].clone(), json!(host))]);
        let remedy = format!("Any client can ask for any host. If that one is meant, add a rule for it, or stop serving the old one: {command}.");
        Some(Symptom::new(Check::RouteFailing, rule.route.clone(), &message, &remedy).certain())
    })
}
