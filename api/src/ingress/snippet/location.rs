//! The directives that rewrite, redirect or refuse some paths.

use super::{
    Context,
    condition::Hosts,
    directive::{Directive, quoted},
};
use crate::ingress::{
    Path, at_start, check_pattern,
    url::{self, is_spelled_well, is_visible},
    variables::{self, Use},
};

/// Paths of a host that the proxy answers itself.
#[derive(Clone, Debug, PartialEq)]
pub struct Location {
    /// As in nginx, a pattern wins over every prefix.
    pub path: Path,
    /// Of the response.
    pub status: u16,
    /// Of a redirect. Otherwise it is empty.
    pub url: String,
}

/// A `rewrite` for the paths of one Ingress.
#[derive(Clone, Debug, PartialEq)]
pub struct Rewrite {
    /// A regular expression for the whole path.
    pub pattern: String,
    /// With variables and groups.
    pub template: String,
    /// Of a redirect. Otherwise it is 0.
    pub status: u16,
    /// Whether the request's query is left out.
    pub drops_query: bool,
    /// If it is in an `if` for `$host`.
    pub hosts: Option<Hosts>,
}

impl Location {
    /// `block` must have no directives that only tune nginx.
    pub(super) fn of(arguments: &[&str], block: &[&Directive]) -> Result<Self, String> {
        let is_plain =
            |path: &str| path.starts_with('/') && is_spelled_well(path) && !path.contains("//");
        let path = match *arguments {
            ["=", path] if is_plain(path) => Path::Exact(path.to_owned()),
            [path] if is_plain(path) && path != "/" => Path::TextPrefix(path.to_owned()),
            // It must win over the Ingresses' patterns.
            ["^~", path] if is_plain(path) && is_visible(path) && path != "/" => Path::Pattern(
                unanchored(&format!("^{}", regex_syntax::escape(path)), "-i")?,
            ),
            ["~", pattern] => Path::Pattern(unanchored(pattern, "-i")?),
            ["~*", pattern] => Path::Pattern(unanchored(pattern, "i")?),
            _ => return Err("must have a path below /, or a regular expression".to_owned()),
        };
        let (mut returned, mut denied) = (None, None);
        for directive in block {
            match Vec::from_iter(directive.words.iter().map(String::as_str))[..] {
                ["return", ref arguments @ ..] => {
                    returned = returned.or(Some(parse_return(arguments)?))
                }
                ["deny", "all"] => denied = denied.or(Some((403, String::new()))),
                // The location has no `proxy_pass`, so nginx looks for a file of its own, and finds none.
                ["allow", "all"] => denied = denied.or(Some((404, String::new()))),
                _ => {
                    let name = quoted(&directive.words[0]);
                    return Err(format!(
                        "can have `return`, `deny all` and `allow all`, but not this {name}; give these paths an Ingress of their own"
                    ));
                }
            }
        }
        let (status, url) = returned
            .or(denied)
            .ok_or("must have `return` or `deny all`")?;
        Ok(Self { path, status, url })
    }
}

impl Rewrite {
    pub(super) fn of(arguments: &[&str], context: Context) -> Result<Self, String> {
        let [pattern, replacement, ref flag @ ..] = *arguments else {
            return Err("must have a regular expression and a replacement".to_owned());
        };
        let is_url = ["http://", "https://", "$scheme://"]
            .iter()
            .any(|start| replacement.starts_with(start));
        let status = match flag {
            ["permanent"] => 301,
            ["redirect"] => 302,
            [] | ["last" | "break"] if is_url => 302,
            ["break"] => 0,
            [] | ["last"] if context == Context::Server => 0,
            _ => return Err("must end in break, redirect or permanent, because the proxy chooses a route only once".to_owned()),
        };
        if !is_visible(replacement) || !(is_url || replacement.starts_with(['/', '$'])) {
            return Err("must have a path or a URL without spaces as its replacement".to_owned());
        }
        let without_query = replacement.strip_suffix('?');
        Ok(Self {
            pattern: at_start(&unanchored(pattern, "-i")?),
            template: variables::respell(without_query.unwrap_or(replacement), Use::Replacement)?,
            status,
            drops_query: without_query.is_some(),
            hosts: None,
        })
    }

    /// A `return` with a URL, which redirects every path.
    pub(super) fn of_all(status: u16, url: String) -> Self {
        Self {
            pattern: ".*".to_owned(),
            template: url,
            status,
            drops_query: true,
            hosts: None,
        }
    }
}

/// The status and the URL of a `return`.
pub(super) fn parse_return(arguments: &[&str]) -> Result<(u16, String), String> {
    let status = arguments.first().and_then(|text| text.parse().ok());
    match (status, arguments) {
        (Some(status @ (301..=303 | 307 | 308)), [_, url]) => Ok((status, url::location(url)?)),
        (None, [url]) => Ok((302, url::location(url)?)),
        // nginx closes the connection.
        (Some(444), [_]) => Ok((403, String::new())),
        (Some(status @ 400..600), [_] | [_, _]) => Ok((status, String::new())),
        _ => Err("must be a redirect with its URL, or a status from 400 on".to_owned()),
    }
}

/// Spells a pattern that nginx finds anywhere as one for a path's beginning.
pub(super) fn unanchored(pattern: &str, flags: &str) -> Result<String, String> {
    let spelled = format!(".*?(?{flags}:{pattern})");
    check_pattern(pattern, &at_start(&spelled))?;
    Ok(spelled)
}
