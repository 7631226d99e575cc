//! URLs in annotations.

use std::net::Ipv6Addr;

use crate::names;

/// The variables of nginx that the proxy knows.
const VARIABLES: [&str; 5] = [
    "scheme",
    "host",
    "http_host",
    "request_uri",
    "escaped_request_uri",
];

/// The URL of a server that the proxy asks.
#[derive(Clone, Debug, PartialEq)]
pub struct Url {
    /// Whether its scheme is `https`.
    pub is_tls: bool,
    /// In lower case, and without brackets. `None` for `$host`: the host of the Ingress's rule.
    pub host: Option<String>,
    /// The port, if it names one.
    pub port: Option<u16>,
    /// With the query. It may have variables.
    pub path: String,
}

impl Url {
    /// Parses `auth-url`.
    ///
    /// # Errors
    /// The rule that `text` breaks.
    pub fn parse(text: &str) -> Result<Self, String> {
        const RULE: &str = "must begin with http:// or https://, and a host or $host";
        check_variables(text)?;
        let (is_tls, rest) = match text.split_once("://") {
            Some(("http", rest)) => (false, rest),
            Some(("https", rest)) => (true, rest),
            _ => return Err(RULE.to_owned()),
        };
        let end = [rest.find(['/', '?']), rest.find("$request_uri")];
        let (server, path) = rest.split_at(end.into_iter().flatten().min().unwrap_or(rest.len()));
        let (host, port) = match server {
            "$host" | "$http_host" => (None, None),
            _ => authority(server)
                .map(|(host, port)| (Some(host), port))
                .ok_or(RULE)?,
        };
        let root = if path.starts_with(['/', '$']) {
            ""
        } else {
            "/"
        };
        Ok(Self {
            is_tls,
            host,
            port,
            path: format!("{root}{path}"),
        })
    }
}

/// Checks a URL to which clients are redirected.
pub(super) fn check_location(text: &str) -> Result<(), String> {
    let starts = ["http://", "https://", "$scheme://", "/"];
    if !starts.iter().any(|start| text.starts_with(start)) {
        return Err("must begin with http://, https:// or /".to_owned());
    }
    check_variables(text)
}

/// Splits `host[:port]`.
pub(crate) fn authority(text: &str) -> Option<(String, Option<u16>)> {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !text.ends_with(']') => {
            let port = port.parse::<u16>().ok().filter(|port| *port > 0)?;
            (host, Some(port))
        }
        _ => (text, None),
    };
    if let Some(inner) = host.strip_prefix('[') {
        let address: Ipv6Addr = inner.strip_suffix(']')?.parse().ok()?;
        return Some((address.to_string(), port));
    }
    let host = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
    is_host(&host).then_some((host, port))
}

fn check_variables(text: &str) -> Result<(), String> {
    let is_known = |after: &str| {
        let end = after.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        VARIABLES.contains(&&after[..end.unwrap_or(after.len())])
    };
    if is_visible(text) && text.split('$').skip(1).all(is_known) {
        return Ok(());
    }
    let known = VARIABLES.join(", $");
    Err(format!(
        "must be a URL without spaces, and with no variables but ${known}"
    ))
}

pub(super) fn is_host(text: &str) -> bool {
    names::dns_1123_subdomain(text).is_none()
}

pub(super) fn is_visible(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Whether a request's path can have this text.
pub(super) fn is_spelled_well(text: &str) -> bool {
    let is_escape = |after: &str| {
        let digits = after.as_bytes().get(..2);
        digits.is_some_and(|digits| digits != b"00" && digits.iter().all(u8::is_ascii_hexdigit))
    };
    !text.contains(['\\', '\0']) && text.split('%').skip(1).all(is_escape)
}
