//! The parts of a request that routes match.

use std::{
    borrow::Cow,
    net::{IpAddr, Ipv6Addr},
};

use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri, header};

use crate::{path, peer::REAL_IP, refusal::Refusal};

/// A request's head, normalised.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// Its method.
    pub method: &'a Method,
    /// The host and the port, as the client spelled them.
    pub authority: &'a str,
    /// In lower case, without a port or a final dot.
    pub host: &'a str,
    /// Normalised.
    pub path: &'a str,
    /// As sent, without the `?`.
    pub query: Option<&'a str>,
    /// Its header fields.
    pub headers: &'a HeaderMap,
}

/// The normalised parts of a request's URL. Most requests need no copy of them.
pub struct Location<'a> {
    authority: &'a str,
    host: Cow<'a, str>,
    path: Cow<'a, str>,
    query: Option<&'a str>,
}

impl<'a> Location<'a> {
    /// Normalises the host of `authority` and the path of `uri`.
    ///
    /// # Errors
    /// One of them is malformed.
    pub fn of(authority: &'a HeaderValue, uri: &'a Uri) -> Result<Self, Refusal> {
        let authority = authority.to_str().map_err(|_| Refusal::BadHost)?;
        Ok(Self {
            authority,
            host: host_of(authority).ok_or(Refusal::BadHost)?,
            path: path::normalise(uri.path())?,
            query: uri.query(),
        })
    }

    /// The request to this location.
    pub fn request<'r>(&'r self, method: &'r Method, headers: &'r HeaderMap) -> Request<'r> {
        Request {
            method,
            authority: self.authority,
            host: &self.host,
            path: &self.path,
            query: self.query,
            headers,
        }
    }
}

impl<'a> Request<'a> {
    /// The path with the query.
    pub fn target(&self) -> String {
        match self.query {
            Some(query) => [self.path, "?", query].concat(),
            None => self.path.to_owned(),
        }
    }

    /// The same request for another path with its query.
    pub(crate) fn with_target(self, target: &'a str) -> Self {
        let parts = target.split_once('?');
        Self {
            path: parts.map_or(target, |(path, _)| path),
            query: parts.map(|(_, query)| query),
            ..self
        }
    }

    /// The values of a header, joined by commas (RFC 9110 §5.3).
    pub(crate) fn header(&self, name: &HeaderName) -> Option<Cow<'a, [u8]>> {
        joined(self.headers, name, b",")
    }

    /// The address that [`Peer::introduce`](crate::Peer::introduce) has put in place of the client's own word.
    pub(crate) fn client_address(&self) -> Option<IpAddr> {
        self.headers.get(&REAL_IP)?.to_str().ok()?.parse().ok()
    }

    /// The values of a query parameter, decoded.
    pub(crate) fn parameters(&self, name: &str) -> impl Iterator<Item = Cow<'a, str>> {
        let parameters = form_urlencoded::parse(self.query.unwrap_or_default().as_bytes());
        parameters.filter_map(move |(key, value)| (key == name).then_some(value))
    }

    /// The first value of a cookie.
    pub(crate) fn cookie(&self, name: &str) -> Option<&'a [u8]> {
        let lines = self.headers.get_all(header::COOKIE).into_iter();
        let mut pairs = lines.flat_map(|line| line.as_bytes().split(|&byte| byte == b';'));
        pairs.find_map(|pair| {
            let rest = pair.trim_ascii().strip_prefix(name.as_bytes())?;
            rest.strip_prefix(b"=")
        })
    }
}

pub(crate) fn joined<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
    separator: &[u8],
) -> Option<Cow<'a, [u8]>> {
    let mut values = headers.get_all(name).into_iter();
    let mut joined = Cow::Borrowed(values.next()?.as_bytes());
    for value in values {
        joined.to_mut().extend_from_slice(separator);
        joined.to_mut().extend_from_slice(value.as_bytes());
    }
    Some(joined)
}

/// Hosts go into redirects, so nothing passes here that could end a URL's authority.
pub(crate) fn host_of(authority: &str) -> Option<Cow<'_, str>> {
    const NAME_BYTES_MAX: usize = 253;
    let host = match authority.bytes().rposition(|byte| !byte.is_ascii_digit()) {
        Some(at) if authority.as_bytes()[at] == b':' => &authority[..at],
        _ => authority,
    };
    let host = host.strip_suffix('.').unwrap_or(host);
    let is_valid = match host.strip_prefix('[').and_then(|h| h.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => {
            let is_letter = |b: &u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_');
            let is_label = |label: &[u8]| !label.is_empty() && label.iter().all(is_letter);
            let mut labels = host.as_bytes().split(|&byte| byte == b'.');
            authority.is_empty() || (host.len() <= NAME_BYTES_MAX && labels.all(is_label))
        }
    };
    is_valid.then(|| {
        if host.bytes().any(|byte| byte.is_ascii_uppercase()) {
            Cow::Owned(host.to_ascii_lowercase())
        } else {
            Cow::Borrowed(host)
        }
    })
}
