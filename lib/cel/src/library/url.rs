//! URLs as Go reads the target of a request: absolute, or an absolute path. Nothing is normalised.

use std::{collections::BTreeMap, net::Ipv6Addr, rc::Rc};

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use super::{Function, overloads, strings};
use crate::{
    budget::Meter,
    error::{Outcome, excerpt, failure},
    value::{
        Entries,
        Value::{self, Bool, String as Text},
    },
};

const ESCAPED_IN_PATHS: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'<')
    .add(b'>')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

#[derive(Default, PartialEq, Eq)]
pub(crate) struct Url {
    /// Of the whole text, in bytes.
    pub length: usize,
    scheme: String,
    user: String,
    /// With the port.
    host: String,
    path: String,
    /// What follows the scheme if that is no path, as in `mailto:a@b`.
    opaque: String,
    query: String,
    fragment: String,
}

macro_rules! part {
    ($name:literal, |$url:ident| $part:expr) => {
        overloads!($name, ".url -> string", |meter|
            [Value::Url($url)] => meter.scan($url.length).map(|()| Value::text($part)),
        )
    };
}

pub(super) static FUNCTIONS: &[Function] = &[
    overloads!("url", "string -> url", |meter| [Text(text)] => {
        meter.scan(text.len())?;
        let failed = |why| failure(format!("URL parse error during conversion from string: {why}"));
        Ok(Value::Url(Rc::new(Url::parse(text).map_err(failed)?)))
    }),
    overloads!("isURL", "string -> bool", |meter|
        [Text(text)] => meter.scan(text.len()).map(|()| Bool(Url::parse(text).is_ok())),
    ),
    part!("getScheme", |url| url.scheme.as_str()),
    part!("getHost", |url| url.host.as_str()),
    part!("getHostname", |url| split_port(&url.host)
        .0
        .trim_matches(['[', ']'])),
    part!("getPort", |url| split_port(&url.host).1),
    part!("getEscapedPath", |url| utf8_percent_encode(
        &url.path,
        ESCAPED_IN_PATHS
    )
    .to_string()),
    overloads!("getQuery", ".url -> map:string:list:string", |meter|
        [Value::Url(url)] => query(meter, &url.query),
    ),
];

impl Url {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        Self::split(text).map_err(|why| format!("parse {:?}: {why}", excerpt(text)))
    }

    fn split(text: &str) -> Result<Self, &'static str> {
        if text.is_empty() {
            return Err("empty url");
        }
        if text.bytes().any(|b| b.is_ascii_control()) {
            return Err("net/url: invalid control character in URL");
        }
        let (rest, fragment) = text.split_once('#').unwrap_or((text, ""));
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (scheme, rest) = match rest.split_once(':') {
            Some(("", _)) => return Err("missing protocol scheme"),
            Some((scheme, rest)) if is_scheme(scheme) => (scheme, rest),
            _ if rest.starts_with('/') || text == "*" => ("", rest),
            _ => return Err("invalid URI for request"),
        };
        let mut url = Self {
            length: text.len(),
            scheme: scheme.to_ascii_lowercase(),
            query: query.to_owned(),
            fragment: fragment.to_owned(),
            ..Self::default()
        };
        if let Some(rest) = rest.strip_prefix("//") {
            let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
            check_host(host)?;
            (url.user, url.host, url.path) = (user.to_owned(), host.to_owned(), path.to_owned());
        } else if rest.starts_with('/') || scheme.is_empty() {
            url.path = rest.to_owned();
        } else {
            url.opaque = rest.to_owned();
        }
        let is_escape =
            |after: &str| after.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
        if !url.path.split('%').skip(1).all(is_escape) {
            return Err("invalid URL escape");
        }
        Ok(url)
    }
}

fn is_scheme(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b"+-.".contains(&b))
}

fn split_port(host: &str) -> (&str, &str) {
    let parts = host.rsplit_once(':');
    parts
        .filter(|(_, port)| !port.contains(']'))
        .unwrap_or((host, ""))
}

fn check_host(host: &str) -> Result<(), &'static str> {
    let (name, port) = split_port(host);
    if !port.bytes().all(|b| b.is_ascii_digit()) {
        return Err("invalid port after host");
    }
    if let Some(bracketed) = name.strip_prefix('[') {
        let address = bracketed.strip_suffix(']').ok_or("missing ']' in host")?;
        let address = address.split_once("%25").map_or(address, |(ip, _)| ip);
        return address
            .parse::<Ipv6Addr>()
            .map(drop)
            .map_err(|_| "invalid host");
    }
    if name.contains([' ', '\\', '^', '`', '{', '|', '}']) {
        return Err("invalid character in host name");
    }
    Ok(())
}

fn query<'a>(meter: &mut Meter<'_>, query: &str) -> Outcome<Value<'a>> {
    meter.scan(query.len() * 3)?;
    let mut parameters: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (name, value) in form_urlencoded::parse(query.as_bytes()) {
        parameters.entry(name).or_default().push(value);
    }
    let mut map = Entries::default();
    for (name, values) in &parameters {
        let values = strings::list_of(meter, values.iter().map(|value| &**value))?;
        map.insert(meter, Value::text(&**name), values)?;
    }
    map.build()
}
