//! Reads the `match` of a route, in the syntax of Traefik 2 or 3.
//!
//! A matcher that is not honoured counts as true. The stopped route then still takes its requests from the others.

use std::collections::BTreeSet;

use k8s_openapi::api::networking::v1::HTTPIngressPath;
use serde::{Deserialize, Serialize};

use crate::ingress::{Options, Path, is_token, network, url::is_host};

const TERMS_MAX: usize = 256;
/// For the matchers of one term, and for the nesting.
const PARTS_MAX: usize = 16;
const ARGUMENT_BYTES_MAX: usize = 1024;
/// The usual ways to make `HostRegexp` match every host.
const ANY_HOST: [&str; 7] = [
    ".+",
    ".*",
    "^.+$",
    "^.*$",
    "{host:.+}",
    "{any:.+}",
    "{any:.*}",
];

/// One alternative of a match. All its parts must hold.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Term {
    /// Empty for any host.
    pub host: String,
    /// A pattern is still unchecked. It may match anywhere, and heeds case.
    pub path: Option<Path>,
    /// Empty for any method.
    pub method: String,
    /// The headers that a request must have.
    pub headers: Vec<Condition>,
    /// The parameters that its query must have.
    pub query: Vec<Condition>,
    /// The CIDR of the client's address. Empty for any.
    pub client: String,
    /// None of them may hold. Each has one part, which is no host.
    pub unless: Vec<Term>,
}

/// A header or a parameter.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Condition {
    /// Its name.
    pub name: String,
    /// Its value.
    pub value: String,
    /// Whether `value` is an unchecked pattern that may match anywhere.
    pub is_pattern: bool,
}

enum Matcher {
    /// The condition narrows a wildcard.
    Host(String, Option<Condition>),
    Path(Path),
    Method(String),
    Header(Condition),
    Query(Condition),
    Client(String),
    Not(Box<Term>),
    Any,
}

/// Each lists indices in [`Parser::matchers`].
type Alternatives = Vec<Vec<usize>>;

struct Parser<'a> {
    rest: &'a str,
    matchers: Vec<Matcher>,
    flaw: Option<String>,
    has_middlewares: bool,
    /// Whether an odd number of `!` applies. By De Morgan's laws, they move to the single matchers.
    is_negated: bool,
}

/// The terms, and why the route must be stopped. `None` if the text is malformed or too complex.
pub(super) fn parse(text: &str, has_middlewares: bool) -> Option<(Vec<Term>, Option<String>)> {
    let mut parser = Parser {
        rest: text,
        matchers: Vec::new(),
        flaw: None,
        has_middlewares,
        is_negated: false,
    };
    let all = parser.either(PARTS_MAX)?;
    if !parser.rest.trim().is_empty() {
        return None;
    }
    let terms = Vec::from_iter(all.iter().filter_map(|indices| parser.term(indices)));
    Some((terms, parser.flaw))
}

/// The hosts that a text names, even if it is malformed.
pub(super) fn hosts_in(text: &str) -> BTreeSet<String> {
    let text = text.to_ascii_lowercase();
    let calls = text.split(')').filter_map(|call| call.rsplit_once('('));
    let patterns = calls
        .clone()
        .filter(|(name, _)| name.trim_end().ends_with("hostregexp"));
    let wildcards =
        patterns.filter_map(|(_, given)| subdomains(given.trim().trim_matches(['`', '"'])));
    let lists =
        calls.filter(|(name, _)| name.trim_end().trim_end_matches("header").ends_with("host"));
    let names = lists.flat_map(|(_, list)| list.split(['`', '"', '\'', ',', ' ']));
    let wildcards = wildcards.map(|(wildcard, _)| wildcard);
    names.filter_map(host).chain(wildcards).collect()
}

impl<'a> Parser<'a> {
    fn either(&mut self, depth: usize) -> Option<Alternatives> {
        let mut all = self.both(depth)?;
        while self.skip("||") {
            all = join(all, self.both(depth)?, self.is_negated)?;
        }
        (all.len() <= TERMS_MAX).then_some(all)
    }

    fn both(&mut self, depth: usize) -> Option<Alternatives> {
        let mut all = self.operand(depth)?;
        while self.skip("&&") {
            all = join(all, self.operand(depth)?, !self.is_negated)?;
        }
        Some(all)
    }

    fn operand(&mut self, depth: usize) -> Option<Alternatives> {
        let depth = depth.checked_sub(1)?;
        if self.skip("!") {
            self.is_negated ^= true;
            let all = self.operand(depth);
            self.is_negated ^= true;
            return all;
        }
        if self.skip("(") {
            let all = self.either(depth)?;
            return self.skip(")").then_some(all);
        }
        let (name, arguments) = self.call()?;
        let first = self.matchers.len();
        if self.is_negated {
            let found = self.negate(name, &arguments);
            self.matchers.extend(found);
            let indices = Vec::from_iter(first..self.matchers.len());
            return (indices.len() <= PARTS_MAX).then(|| vec![indices]);
        }
        let found = self.interpret(name, &arguments);
        self.matchers.extend(found);
        Some(Vec::from_iter(
            (first..self.matchers.len()).map(|at| vec![at]),
        ))
    }

    /// All of the results must hold.
    fn negate(&mut self, name: &str, arguments: &[&str]) -> Vec<Matcher> {
        let earlier = self.flaw.take();
        let found = self.interpret(name, arguments);
        if name.to_ascii_lowercase().starts_with("host") {
            self.stop(
                "! before a host is not honoured; give that host a route with a higher priority",
            );
        }
        // What stands in for a flawed matcher is too wide, so its opposite would be too narrow.
        let is_exact = self.flaw.is_none();
        self.flaw = earlier.or(self.flaw.take());
        let exception = |matcher| {
            let mut term = Term::default();
            term.add(&matcher);
            Matcher::Not(Box::new(term))
        };
        found
            .into_iter()
            .filter(|_| is_exact)
            .map(exception)
            .collect()
    }

    fn call(&mut self) -> Option<(&'a str, Vec<&'a str>)> {
        let (name, rest) = self.rest.split_once('(')?;
        let (name, mut arguments) = (name.trim(), Vec::new());
        self.rest = rest;
        while arguments.is_empty() || self.skip(",") {
            let rest = self.rest.trim_start();
            let quote = rest.chars().next().filter(|c| matches!(c, '`' | '"'))?;
            let (argument, rest) = rest[1..].split_once(quote)?;
            if argument.len() > ARGUMENT_BYTES_MAX || (quote == '"' && argument.contains('\\')) {
                return None;
            }
            arguments.push(argument);
            self.rest = rest;
        }
        let is_word = name.len() < 32 && name.bytes().all(|byte| byte.is_ascii_alphabetic());
        (is_word && self.skip(")")).then_some((name, arguments))
    }

    /// One of the results must hold.
    fn interpret(&mut self, name: &str, arguments: &[&str]) -> Vec<Matcher> {
        let kind = name.to_ascii_lowercase();
        let condition = |name: &str, value: &str| Condition {
            name: name.to_owned(),
            value: value.to_owned(),
            is_pattern: kind.ends_with("regexp"),
        };
        let one = match (kind.as_str(), arguments) {
            ("host" | "hostheader", _) => {
                let hosts = Vec::from_iter(arguments.iter().copied().filter_map(host));
                if hosts.len() < arguments.len() {
                    self.stop("Host must have a DNS name without a port");
                }
                return hosts
                    .into_iter()
                    .map(|one| Matcher::Host(one, None))
                    .collect();
            }
            ("path" | "pathprefix", _) => {
                let paths = arguments.iter().map(|text| self.path(text, kind == "path"));
                return paths.map(Matcher::Path).collect();
            }
            ("method", _) if arguments.iter().copied().all(is_token) => {
                let methods = arguments.iter().map(|one| one.to_ascii_uppercase());
                return methods.map(Matcher::Method).collect();
            }
            ("hostregexp", [any]) if ANY_HOST.contains(any) => Matcher::Any,
            ("hostregexp", &[pattern]) => self.host_pattern(pattern),
            ("pathregexp", &[pattern]) => Matcher::Path(Path::Pattern(pattern.to_owned())),
            ("header" | "headers" | "headerregexp" | "headersregexp", &[header, value])
                if is_matchable(header) =>
            {
                Matcher::Header(condition(header, value))
            }
            ("query", &[pair]) if !pair.contains('{') => {
                let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
                Matcher::Query(condition(key, value))
            }
            ("query" | "queryregexp", &[key, value]) if !key.contains('=') => {
                Matcher::Query(condition(key, value))
            }
            ("clientip", _) => {
                let networks = arguments
                    .iter()
                    .map(|one| network(one).map(Matcher::Client));
                if let Some(all) = networks.collect() {
                    return all;
                }
                self.stop("ClientIP must have an address or a CIDR");
                Matcher::Any
            }
            _ => {
                self.stop(&format!("{name} is not honoured in this form; remove it"));
                Matcher::Any
            }
        };
        vec![one]
    }

    fn host_pattern(&mut self, text: &str) -> Matcher {
        match subdomains(text) {
            // Middlewares must also guard deeper names, and those with routes of their own. A match without a host does.
            Some((_, condition)) if self.has_middlewares => Matcher::Header(condition),
            Some((wildcard, condition)) => Matcher::Host(wildcard, Some(condition)),
            None => {
                self.stop(r"HostRegexp must stand for the subdomains of one domain, as ^.+\.example\.org$ does");
                Matcher::Any
            }
        }
    }

    fn path(&mut self, text: &str, is_exact: bool) -> Path {
        let given = HTTPIngressPath {
            path: Some(text.to_owned()),
            path_type: "Exact".to_owned(),
            ..HTTPIngressPath::default()
        };
        let is_plain = text.starts_with('/') && !text.contains('{');
        match Path::of(&given, &Options::default()) {
            Ok(path) if is_plain && is_exact => path,
            Ok(_) if is_plain => Path::text_prefix(text),
            Ok(_) | Err(_) => {
                self.stop(
                    "Path and PathPrefix must have a plain path; for a pattern, use PathRegexp",
                );
                // Unlike a quantifier, a brace of Traefik 2 leaves the text before it alone.
                let start = text
                    .split('{')
                    .next()
                    .filter(|start| start.starts_with('/'));
                Path::plain_start(start.unwrap_or("/"))
            }
        }
    }

    /// `None` if no request has all its hosts.
    fn term(&mut self, indices: &[usize]) -> Option<Term> {
        let (mut term, mut is_repeated) = (Term::default(), false);
        for index in indices {
            let matcher = &self.matchers[*index];
            if let Matcher::Host(host, _) = matcher
                && ![host.as_str(), ""].contains(&term.host.as_str())
                && !host.starts_with('*')
                && !term.host.starts_with('*')
            {
                return None;
            }
            is_repeated |= !term.add(matcher);
        }
        if is_repeated {
            self.stop("&& joins two hosts, two paths, two methods or two of ClientIP; keep one");
        }
        Some(term)
    }

    fn skip(&mut self, token: &str) -> bool {
        let rest = self.rest.trim_start().strip_prefix(token);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn stop(&mut self, why: &str) {
        self.flaw.get_or_insert_with(|| why.to_owned());
    }
}

impl Term {
    /// Returns false if it has a part of that kind already, and can have only one.
    fn add(&mut self, matcher: &Matcher) -> bool {
        if let Matcher::Host(_, Some(condition)) = matcher {
            self.headers.push(condition.clone());
        }
        match matcher {
            Matcher::Host(host, _) if self.host.is_empty() => self.host.clone_from(host),
            Matcher::Host(host, _) => return *host == self.host,
            Matcher::Path(path) if self.path.is_none() => self.path = Some(path.clone()),
            Matcher::Method(method) if self.method.is_empty() => self.method.clone_from(method),
            Matcher::Client(network) if self.client.is_empty() => self.client.clone_from(network),
            Matcher::Path(_) | Matcher::Method(_) | Matcher::Client(_) => return false,
            Matcher::Header(condition) => self.headers.push(condition.clone()),
            Matcher::Query(condition) => self.query.push(condition.clone()),
            Matcher::Not(exception) => self.unless.push((**exception).clone()),
            Matcher::Any => {}
        }
        true
    }
}

/// `None` if the result is too complex.
fn join(mut all: Alternatives, more: Alternatives, needs_both: bool) -> Option<Alternatives> {
    if !needs_both {
        all.extend(more);
        return (all.len() <= TERMS_MAX).then_some(all);
    }
    if all.len() * more.len() > TERMS_MAX {
        return None;
    }
    let pairs = all.iter().flat_map(|one| {
        more.iter()
            .map(move |other| [one.as_slice(), other.as_slice()].concat())
    });
    let all = Vec::from_iter(pairs);
    all.iter().all(|one| one.len() <= PARTS_MAX).then_some(all)
}

fn host(text: &str) -> Option<String> {
    let host = text.trim_end_matches('.').to_ascii_lowercase();
    is_host(host.strip_prefix("*.").unwrap_or(&host)).then_some(host)
}

/// The wildcard for a `HostRegexp` that stands for subdomains, and the condition that holds for exactly its names.
fn subdomains(text: &str) -> Option<(String, Condition)> {
    const ONE_LABEL: &str = "[^.]+";
    let (start, domain) = if let Some(rest) = text.strip_prefix('{') {
        let (variable, domain) = rest.split_once("}.")?;
        let start = variable
            .split_once(':')
            .map_or(ONE_LABEL, |(_, start)| start);
        (start, domain.to_ascii_lowercase())
    } else {
        let inner = text.strip_prefix('^')?.strip_suffix('$')?;
        let (start, rest) = inner.split_once(r"\.")?;
        let labels = Vec::from_iter(rest.split(r"\."));
        // A bare dot stands for any character.
        if labels.iter().any(|label| label.contains('.')) {
            return None;
        }
        (start, labels.join("."))
    };
    let class = start
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix("]+"));
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let is_known = matches!(start, ".+" | ".*" | ONE_LABEL)
        || class.is_some_and(|all| all.chars().all(is_plain));
    if !is_known || !is_host(&domain) {
        return None;
    }
    let condition = Condition {
        name: "host".to_owned(),
        value: format!(r"(?i)^{start}\.{}\.*(?::.*)?$", domain.replace('.', r"\.")),
        is_pattern: true,
    };
    Some((format!("*.{domain}"), condition))
}

/// Traefik and the proxy give the other headers different values.
fn is_matchable(header: &str) -> bool {
    let name = header.to_ascii_lowercase();
    is_token(header) && !name.starts_with("x-forwarded-") && name != "x-real-ip"
}
