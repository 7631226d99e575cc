//! The syntax of annotations' values.

use std::{net::IpAddr, sync::Arc};

use ipnetwork::IpNetwork;

use super::{
    RuleNames, Snippet, Url, pattern,
    snippet::Context,
    url::{self, is_host, is_spelled_well, is_visible},
    variables::{self, Use},
};

#[derive(Clone, Copy)]
pub(super) enum Syntax {
    Flag,
    /// `on` or `off`.
    Switch,
    /// From the least to the greatest.
    Number(u64, u64),
    /// Bytes, with the suffixes of nginx or of Kubernetes.
    Size,
    /// In any case.
    OneOf(&'static [&'static str]),
    /// A header's value.
    Line,
    /// The name of a header, a cookie or a method.
    Token,
    Tokens,
    Host,
    Hosts,
    /// A cookie's domain, which may begin with a dot.
    Domain,
    /// A host with an optional port. It may have the [`RuleNames`].
    Authority,
    Networks,
    Origins,
    /// An object of the Ingress's namespace.
    Reference,
    /// A Secret of any namespace. Whoever reads it must check that namespace's consent.
    SecretReference,
    LocalPath,
    /// A cookie's path.
    CookieScope,
    /// A path with `$1` to `$9`, or a URL with such a path.
    Template,
    Pattern,
    /// A URL for a client.
    Location,
    /// The same, with a host and without variables.
    FixedUrl,
    /// A URL for the proxy.
    Server,
    /// The conditions of nginx's `proxy_next_upstream`.
    Failures,
    /// HTTP's statuses that are no success.
    Statuses,
    /// A text with variables, by which a pod is chosen.
    HashKey,
    /// The beginning of a URL, or `off`.
    UrlStart,
    /// A snippet of nginx's configuration.
    Directives(Context),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Parsed {
    /// A flag is 0 or 1.
    Number(u64),
    Text(String),
    List(Vec<String>),
    Snippet(Arc<Snippet>),
}

const FAILURES: &[&str] = &[
    "error",
    "timeout",
    "invalid_header",
    "http_403",
    "http_404",
    "http_429",
    "http_500",
    "http_502",
    "http_503",
    "http_504",
    "off",
];

impl Syntax {
    /// The error is the broken rule.
    pub(super) fn parse(self, text: &str, namespace: &str) -> Result<Parsed, String> {
        let text_if = |is_valid: bool, rule: &str| {
            let parsed = is_valid.then(|| Parsed::Text(text.to_owned()));
            parsed.ok_or_else(|| format!("must be {rule}"))
        };
        let list = |what: &str, item: fn(&str) -> Option<String>| {
            let items = text.split(',').map(str::trim).filter(|one| !one.is_empty());
            let items: Option<Vec<String>> = items.map(item).collect();
            let parsed = items.filter(|items| !items.is_empty()).map(Parsed::List);
            parsed.ok_or_else(|| format!("must be {what}, separated by commas"))
        };
        match self {
            Self::Flag => match text.to_ascii_lowercase().as_str() {
                "true" | "t" | "1" => Ok(Parsed::Number(1)),
                "false" | "f" | "0" => Ok(Parsed::Number(0)),
                _ => Err(r#"must be "true" or "false""#.to_owned()),
            },
            Self::Switch => match text {
                "on" | "off" => Ok(Parsed::Number((text == "on").into())),
                _ => Err(r#"must be "on" or "off""#.to_owned()),
            },
            Self::Number(least, greatest) => {
                let number = text.parse::<u64>().ok();
                let number = number.filter(|number| (least..=greatest).contains(number));
                let rule =
                    || format!("must be a whole number from {least} to {greatest}, without a unit");
                number.map(Parsed::Number).ok_or_else(rule)
            }
            Self::Size => size(text)
                .map(Parsed::Number)
                .ok_or_else(|| "must be a size such as 512k, 8m or 1g, or 0 for none".to_owned()),
            Self::OneOf(words) => {
                let word = words.iter().find(|word| word.eq_ignore_ascii_case(text));
                word.map(|word| Parsed::Text((*word).to_owned()))
                    .ok_or_else(|| format!("must be {}", words.join(" or ")))
            }
            Self::Line => text_if(!text.contains(char::is_control), "one line of text"),
            Self::Token => text_if(is_token(text), "a name without spaces or separators"),
            Self::Tokens => list("names", |one| is_token(one).then(|| one.to_owned())),
            Self::Host => text_if(is_host(text), "a host name in lower case"),
            Self::Domain => text_if(
                is_host(text.strip_prefix('.').unwrap_or(text)),
                "a domain in lower case",
            ),
            Self::Hosts => list("host names", |one| {
                let host = one.to_ascii_lowercase();
                is_host(host.strip_prefix("*.").unwrap_or(&host)).then_some(host)
            }),
            Self::Authority => text_if(
                text.len() <= 1024 && RuleNames(["a", "a", "a", "1"]).make_authority(text),
                "a host with an optional port, with no variables but $namespace, $ingress_name, $service_name and $service_port",
            ),
            Self::Networks => list("addresses or CIDRs", network),
            Self::Origins => list("* or origins such as https://shop.example", origin),
            Self::Reference => match text.split_once('/').unwrap_or((namespace, text)) {
                (other, _) if other != namespace => Err(format!(
                    "must name an object of the namespace {namespace}; copy it there"
                )),
                (_, name) if is_host(name) => Ok(Parsed::Text(name.to_owned())),
                _ => Err("must be NAME or NAMESPACE/NAME".to_owned()),
            },
            Self::SecretReference => match text.split_once('/') {
                Some((other, name)) if other != namespace => text_if(
                    is_host(other) && !other.contains('.') && is_host(name),
                    "NAME or NAMESPACE/NAME",
                ),
                _ => Self::Reference.parse(text, namespace),
            },
            Self::LocalPath => text_if(is_local_path(text), "a path without variables"),
            Self::CookieScope => text_if(
                is_local_path(text) && !text.contains(';'),
                "a path without variables",
            ),
            Self::Template => text_if(
                is_template(text) || Url::of_target(text).is_some_and(|url| is_template(&url.path)),
                "a path or a URL that does not end in ?, with no variables but $1 to $9",
            ),
            Self::Pattern => pattern::check_pattern(text, &pattern::anywhere(text))
                .map(|()| Parsed::Text(text.to_owned())),
            Self::Location => url::location(text).map(Parsed::Text),
            Self::FixedUrl => text_if(
                text.len() <= 1024 && !text.contains('$') && Url::parse(text).is_ok(),
                "a URL with http:// or https://, at most 1024 characters and no variables",
            ),
            Self::Directives(context) => Ok(Parsed::Snippet(Snippet::read(text, context)?.into())),
            Self::Server => Url::parse(text).map(|_| Parsed::Text(text.to_owned())),
            Self::Statuses => list("statuses from 300 to 599", |one| {
                let status = one.parse::<u16>().ok()?;
                (300..600).contains(&status).then(|| status.to_string())
            }),
            Self::HashKey => {
                let text = text.replace("binary_remote_addr", "remote_addr");
                short_template(&text, Use::Key)
            }
            // With `default`, nginx replaces an upstream's name that no pod knows.
            Self::UrlStart if matches!(text, "off" | "default") => Ok(Parsed::Number(0)),
            Self::UrlStart if text.starts_with('~') => {
                Err("must be the beginning of a URL, and no regular expression".to_owned())
            }
            Self::UrlStart => short_template(text, Use::Url),
            Self::Failures => {
                let words = text.split_whitespace();
                if words.clone().all(|word| FAILURES.contains(&word)) {
                    return Ok(Parsed::List(words.map(str::to_owned).collect()));
                }
                Err(format!("must be some of {}", FAILURES.join(" ")))
            }
        }
    }

    /// What ingress-nginx goes on with if a text is invalid, and that in words.
    pub(super) fn fallback(self, text: &str) -> Option<(Parsed, &'static str)> {
        match self {
            Self::Size => Some((Parsed::Number(1 << 20), "the limit is 1m")),
            Self::Origins => {
                let valid = text.split(',').map(str::trim).filter_map(origin);
                Some((
                    Parsed::List(valid.collect()),
                    "only the valid ones are allowed",
                ))
            }
            _ => None,
        }
    }
}

/// Whether a text is a token of RFC 9110 §5.6.2, as the name of a header must be.
pub fn is_token(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    !text.is_empty() && text.bytes().all(is_allowed)
}

/// Each variable can repeat a request's longest header.
fn short_template(text: &str, used: Use) -> Result<Parsed, String> {
    if !is_visible(text) || text.len() > 1024 || text.matches('$').count() > 8 {
        return Err("must have at most 1024 characters and 8 variables, and no space".to_owned());
    }
    variables::respell(text, used).map(Parsed::Text)
}

fn is_local_path(text: &str) -> bool {
    text.starts_with('/') && is_visible(text) && !text.contains('$')
}

fn is_template(text: &str) -> bool {
    let mut groups = text.split('$').skip(1);
    text.starts_with(['/', '$'])
        && is_visible(text)
        // For nginx, a last `?` drops the request's query.
        && !text.ends_with('?')
        && !text.contains('#')
        && is_spelled_well(text)
        && groups.all(|after| matches!(after.bytes().next(), Some(b'1'..=b'9')))
}

fn size(text: &str) -> Option<u64> {
    let digits = text.trim_end_matches(char::is_alphabetic);
    let unit = text[digits.len()..].to_ascii_lowercase();
    let unit: u64 = match unit.strip_suffix('b').unwrap_or(&unit) {
        "" => 1,
        "k" | "ki" => 1 << 10,
        "m" | "mi" => 1 << 20,
        "g" | "gi" => 1 << 30,
        "t" | "ti" => 1 << 40,
        _ => return None,
    };
    digits.parse::<u64>().ok()?.checked_mul(unit)
}

/// An address or a CIDR, as a CIDR without host bits.
pub fn network(text: &str) -> Option<String> {
    let network = match text.split_once('/') {
        Some((address, prefix)) => {
            IpNetwork::new(address.parse().ok()?, prefix.parse().ok()?).ok()?
        }
        None => IpNetwork::from(text.parse::<IpAddr>().ok()?),
    };
    Some(format!("{}/{}", network.network(), network.prefix()))
}

fn origin(text: &str) -> Option<String> {
    if text != "*" {
        let (scheme, rest) = text.split_once("://")?;
        url::authority(rest.strip_prefix("*.").unwrap_or(rest)).filter(|_| is_token(scheme))?;
    }
    Some(text.to_ascii_lowercase())
}
