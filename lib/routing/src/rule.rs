//! One match of a route.

use std::{borrow::Cow, slice};

use fairlead_proto_proxy::{self as proto, r#match};
use http::{HeaderName, Method, header};
use smallvec::SmallVec;

use crate::{
    Networks, Pattern, Request,
    effort::Effort,
    path,
    pattern::SUBJECT_BYTES_MAX,
    unusable::{self, Unusable},
};

/// Finding a field of a request takes as long as this many steps, besides those for its bytes.
const LOOKUP_STEPS: usize = 16;

pub(crate) struct Rule {
    /// Its index in the item's `matches`.
    pub(crate) position: usize,
    pub(crate) path: PathRule,
    pub(crate) specificity: Specificity,
    conditions: Option<Box<Conditions>>,
}

/// A rule's demands besides the path. Most rules have none.
struct Conditions {
    method: Option<Method>,
    headers: Box<[(HeaderName, Expected)]>,
    query: Box<[(String, Expected)]>,
    cookies: Box<[(String, Expected)]>,
    clients: Option<Networks>,
    unless: Box<[Rule]>,
    is_metered: bool,
}

pub(crate) enum PathRule {
    Exact(Text),
    /// Without a slash at its end, so the root is empty.
    Prefix(Text),
    TextPrefix(Text),
    Pattern(Box<Pattern>),
}

/// How a request's path has matched its route. Rewrites and templates take the prefix or the groups from it.
#[derive(Clone, Copy)]
pub struct Matched<'a>(pub(crate) Option<&'a PathRule>);

/// A short path lies in its rule, and so costs no cache miss.
type Text = SmallVec<u8, 24>;

/// The greatest wins.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Specificity {
    is_exact: bool,
    path_length: usize,
    has_method: bool,
    headers_and_cookies: usize,
    parameters: usize,
}

enum Expected {
    Text(String),
    Pattern(Box<Pattern>),
}

impl Rule {
    pub(crate) fn new(
        position: usize,
        spec: &proto::Match,
        is_metered: bool,
    ) -> Result<Self, Unusable> {
        let spelled = |text: &str| {
            let spelled = path::respell(text).ok_or_else(|| Unusable::value("path", text))?;
            Ok::<_, Unusable>(Text::from(spelled.as_bytes()))
        };
        let (path, path_length) = match &spec.path {
            None => (PathRule::Prefix(Text::new()), 1),
            Some(r#match::Path::Exact(text)) => (PathRule::Exact(spelled(text)?), 0),
            Some(r#match::Path::Prefix(text)) => {
                let prefix = spelled(text.trim_end_matches('/'))?;
                (PathRule::Prefix(prefix), text.len().max(1))
            }
            Some(r#match::Path::TextPrefix(text)) => {
                (PathRule::TextPrefix(spelled(text)?), text.len())
            }
            Some(r#match::Path::Pattern(text)) => {
                let pattern = Pattern::compile(text, is_metered)?;
                (PathRule::Pattern(Box::new(pattern)), text.len())
            }
        };
        let method = (!spec.method.is_empty())
            .then(|| Method::try_from(&*spec.method))
            .transpose()
            .map_err(|_| Unusable::value("method", &spec.method))?;
        let specificity = Specificity {
            is_exact: spec.pattern_length == 0 && matches!(path, PathRule::Exact(_)),
            path_length: match spec.pattern_length {
                0 => path_length,
                stated => stated as usize,
            },
            has_method: method.is_some(),
            headers_and_cookies: spec.headers.len() + spec.cookies.len(),
            parameters: spec.query.len(),
        };
        let clients = (!spec.client_network.is_empty())
            .then(|| Networks::new(slice::from_ref(&spec.client_network)))
            .transpose()?;
        let has_conditions = specificity.has_method
            || clients.is_some()
            || specificity.headers_and_cookies + specificity.parameters + spec.unless.len() > 0;
        let unless = spec
            .unless
            .iter()
            .map(|one| Self::new(position, one, is_metered));
        let conditions = Conditions {
            method,
            headers: fields(&spec.headers, is_metered, unusable::header_name)?,
            query: fields(&spec.query, is_metered, |name| Ok(name.to_owned()))?,
            cookies: fields(&spec.cookies, is_metered, |name| Ok(name.to_owned()))?,
            clients,
            unless: unless.collect::<Result<_, _>>()?,
            is_metered,
        };
        Ok(Self {
            position,
            path,
            specificity,
            conditions: has_conditions.then(|| Box::new(conditions)),
        })
    }

    /// Text that every matching path begins with, if case is ignored.
    pub(crate) fn stem(&self) -> &[u8] {
        match &self.path {
            PathRule::Exact(text) | PathRule::Prefix(text) | PathRule::TextPrefix(text) => text,
            PathRule::Pattern(pattern) => pattern.stem(),
        }
    }

    /// Whether the stem may end inside a segment of a matching path.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self.path, PathRule::TextPrefix(_) | PathRule::Pattern(_))
    }

    /// False too if the rule is metered, and `effort` does not suffice to tell.
    pub(crate) fn holds(&self, request: &Request<'_>, effort: &mut Effort) -> bool {
        self.path.holds(request.path.as_bytes(), effort)
            && (self.conditions.as_ref()).is_none_or(|conditions| conditions.hold(request, effort))
    }

    /// Whether one of its exceptions holds.
    pub(crate) fn excludes(&self, request: &Request<'_>, effort: &mut Effort) -> bool {
        (self.conditions.as_ref()).is_some_and(|conditions| conditions.exclude(request, effort))
    }
}

impl Conditions {
    fn hold(&self, request: &Request<'_>, effort: &mut Effort) -> bool {
        if self.method.as_ref().is_some_and(|m| m != request.method) {
            return false;
        }
        if let Some(clients) = &self.clients
            && !request
                .client_address()
                .is_some_and(|one| clients.contains(one))
        {
            return false;
        }
        if self.is_metered && (effort.is_exhausted() || !effort.spend(self.steps(request))) {
            return false;
        }
        self.headers.iter().all(|(name, expected)| {
            let value = request.header(name);
            let values = request.headers.get_all(name);
            value.is_some_and(|value| expected.is(&value, effort))
                || (values.iter().nth(1).is_some() && expected.is_among(values.iter(), effort))
        }) && self.query.iter().all(|(name, expected)| {
            let mut values = request.parameters(name);
            let first = values.next();
            first.is_some_and(|value| expected.is(value.as_bytes(), effort))
                || expected.is_among(values.map(Cow::into_owned), effort)
        }) && self.cookies.iter().all(|(name, expected)| {
            let value = request.cookie(name);
            value.is_some_and(|value| expected.is(value, effort))
        }) && !self.exclude(request, effort)
    }

    /// A doubt that counts for a rule counts against its exceptions, and the other way round.
    fn exclude(&self, request: &Request<'_>, effort: &mut Effort) -> bool {
        let is_generous = effort.is_generous;
        effort.is_generous = effort.favours_guards && !is_generous;
        let is_excluded = self.unless.iter().any(|one| one.holds(request, effort));
        effort.is_generous = is_generous;
        is_excluded
    }

    /// What it takes to find the values of all its fields in `request`.
    fn steps(&self, request: &Request<'_>) -> usize {
        let of_header = |name: &HeaderName| {
            let values = request.headers.get_all(name).into_iter();
            values.fold(LOOKUP_STEPS, |sum, value| sum + LOOKUP_STEPS + value.len())
        };
        let headers = self.headers.iter().map(|(name, _)| of_header(name));
        let cookies = self.cookies.iter().map(|_| of_header(&header::COOKIE));
        let query = self.query.len() * (LOOKUP_STEPS + request.query.map_or(0, str::len));
        query + headers.chain(cookies).sum::<usize>()
    }
}

impl PathRule {
    fn holds(&self, path: &[u8], effort: &mut Effort) -> bool {
        match self {
            Self::Exact(text) => path == text.as_slice(),
            Self::Prefix(text) => (path.strip_prefix(text.as_slice()))
                .is_some_and(|rest| matches!(rest, [] | [b'/', ..])),
            Self::TextPrefix(text) => path.starts_with(text),
            Self::Pattern(pattern) => pattern.matches(path, effort),
        }
    }
}

impl Expected {
    fn is(&self, value: &[u8], effort: &mut Effort) -> bool {
        match self {
            Self::Text(text) => text.as_bytes() == value,
            Self::Pattern(_) if value.len() > SUBJECT_BYTES_MAX => {
                effort.has_doubt = true;
                effort.is_generous
            }
            Self::Pattern(pattern) => pattern.matches(value, effort),
        }
    }

    /// For the untried `values` of a repeated field. They count only if `effort` says so.
    fn is_among(
        &self,
        mut values: impl Iterator<Item = impl AsRef<[u8]>>,
        effort: &mut Effort,
    ) -> bool {
        if effort.is_generous {
            return values.any(|value| self.is(value.as_ref(), effort));
        }
        effort.has_doubt |= values.next().is_some();
        false
    }
}

fn fields<Name>(
    specs: &[proto::Field],
    is_metered: bool,
    name: impl Fn(&str) -> Result<Name, Unusable>,
) -> Result<Box<[(Name, Expected)]>, Unusable> {
    let field = |spec: &proto::Field| {
        let expected = if spec.is_pattern {
            Expected::Pattern(Box::new(Pattern::compile(&spec.value, is_metered)?))
        } else {
            Expected::Text(spec.value.clone())
        };
        Ok((name(&spec.name)?, expected))
    };
    specs.iter().map(field).collect()
}
