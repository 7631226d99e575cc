//! Who the client is, and the headers that tell a pod.

use std::{
    cmp::Ordering,
    net::{IpAddr, SocketAddr},
};

use http::{HeaderMap, HeaderName, HeaderValue, header};

use crate::{Networks, request::joined};

static FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
static HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
static PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
static PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub(crate) static REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// The other end of a connection: a client, or a proxy in front of this one.
pub struct Peer {
    client: Client,
    // Formatted once for all requests of the connection.
    address: HeaderValue,
    port: HeaderValue,
}

/// Who made a request, and how.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Client {
    /// Its address.
    pub address: IpAddr,
    /// Whether its URL begins with `https`.
    pub is_https: bool,
    /// The port of its URL.
    pub port: u16,
}

impl Peer {
    /// `client` describes the connection itself.
    pub fn new(client: Client) -> Self {
        let (address, port) = (address_value(client.address), client.port.into());
        Self {
            client,
            address,
            port,
        }
    }

    /// Finds a request's client, and names it in `X-Forwarded-*` and `X-Real-IP`. Unless the peer is in `trusted`, all
    /// that it says about the client is removed first. With `drops_chain`, `X-Forwarded-For` names only the client.
    pub fn introduce(
        &self,
        trusted: &Networks,
        drops_chain: bool,
        authority: &HeaderValue,
        headers: &mut HeaderMap,
    ) -> Client {
        if trusted.contains(self.client.address) {
            let client = self.relay(trusted, authority, headers);
            if drops_chain {
                headers.insert(&FOR, address_value(client.address));
            }
            return client;
        }
        remove_where(headers, is_claim);
        let _ = headers.try_reserve(5);
        headers.insert(&FOR, self.address.clone());
        headers.insert(&REAL_IP, self.address.clone());
        headers.insert(&PROTO, HeaderValue::from_static(self.client.scheme()));
        headers.insert(&HOST, authority.clone());
        headers.insert(&PORT, self.port.clone());
        self.client
    }

    /// Whether a request says that it began as HTTPS. Ask before [`Self::introduce`] replaces that header.
    pub fn claims_https(headers: &HeaderMap) -> bool {
        headers.get(&PROTO).is_some_and(|scheme| scheme == "https")
    }

    fn relay(
        &self,
        trusted: &Networks,
        authority: &HeaderValue,
        headers: &mut HeaderMap,
    ) -> Client {
        // The peer vouches only for the spellings that it knows.
        remove_where(headers, |name| {
            name == "proxy" || (name.contains('_') && is_claim(name))
        });
        let hops = hops(headers, &FOR, "for");
        let mut client = self.client;
        // Each trusted hop vouches for the one before it. The client itself may have written anything further left.
        for hop in hops.iter().rev() {
            match parse_hop(hop) {
                Some(address) if trusted.contains(client.address) => client.address = address,
                _ => break,
            }
        }
        let scheme = self::hops(headers, &PROTO, "proto").pop();
        let is_https = scheme.map(|scheme| scheme.eq_ignore_ascii_case("https"));
        if let Some(is_https) = is_https.filter(|&is_https| is_https != client.is_https) {
            (client.is_https, client.port) = (is_https, usual_port(is_https));
        }
        let port = headers.get(&PORT).and_then(|port| port.to_str().ok());
        client.port = port.and_then(|p| p.parse().ok()).unwrap_or(client.port);

        let mut chain: Vec<&[u8]> = hops.iter().map(|hop| hop.as_bytes()).collect();
        chain.push(self.address.as_bytes());
        let chain = HeaderValue::try_from(chain.join(&b", "[..]));
        headers.insert(&FOR, chain.unwrap_or_else(|_| self.address.clone()));
        headers.insert(&REAL_IP, address_value(client.address));
        headers.insert(&PROTO, HeaderValue::from_static(client.scheme()));
        headers.insert(&PORT, client.port.into());
        headers.entry(&HOST).or_insert_with(|| authority.clone());
        client
    }
}

impl Client {
    /// "http" or "https".
    pub fn scheme(&self) -> &'static str {
        if self.is_https { "https" } else { "http" }
    }
}

/// Removes the headers whose names begin with `start`, also if they have `_` for `-`: CGI and its heirs confuse the two.
pub fn remove_lookalikes(headers: &mut HeaderMap, start: &str) {
    remove_where(headers, |name| begins_like(name, start));
}

pub(crate) fn usual_port(is_https: bool) -> u16 {
    if is_https { 443 } else { 80 }
}

pub(crate) fn remove_where(headers: &mut HeaderMap, is_unwanted: impl Fn(&str) -> bool) {
    let unwanted = headers.keys().filter(|name| is_unwanted(name.as_str()));
    for name in unwanted.cloned().collect::<Vec<_>>() {
        headers.remove(name);
    }
}

pub(crate) fn is_like(name: &str, other: &str) -> bool {
    name.len() == other.len() && begins_like(name, other)
}

/// An order in which two names are equal if [`is_like`] holds.
pub(crate) fn compare_alike(name: &str, other: &str) -> Ordering {
    name.bytes().map(dashed).cmp(other.bytes().map(dashed))
}

fn dashed(byte: u8) -> u8 {
    if byte == b'_' { b'-' } else { byte }
}

fn begins_like(name: &str, start: &str) -> bool {
    let mut pairs = name.bytes().zip(start.bytes());
    name.len() >= start.len() && pairs.all(|(a, b)| dashed(a) == dashed(b))
}

/// Whether pods take the header for a proxy's word. Some take `Proxy` for their variable `HTTP_PROXY`.
fn is_claim(name: &str) -> bool {
    begins_like(name, "x-forwarded-")
        || begins_like(name, "ssl-client-")
        || is_like(name, "x-real-ip")
        || name == "forwarded"
        || name == "proxy"
}

/// The list in `name`, or else the values of `parameter` in `Forwarded` (RFC 7239). The nearest hop is last.
fn hops(headers: &HeaderMap, name: &HeaderName, parameter: &str) -> Vec<String> {
    let text = |name| joined(headers, name, b",").map(|t| String::from_utf8_lossy(&t).into_owned());
    if let Some(list) = text(name) {
        return list.split(',').map(|hop| hop.trim().to_owned()).collect();
    }
    let Some(list) = text(&header::FORWARDED) else {
        return Vec::new();
    };
    let value = |element: &str| {
        let mut pairs = element.split(';').filter_map(|pair| pair.split_once('='));
        let pair = pairs.find(|pair| pair.0.trim().eq_ignore_ascii_case(parameter))?;
        Some(pair.1.trim().trim_matches('"').to_owned())
    };
    // A hop that is silent ends what can be believed.
    let mut hops: Vec<String> = list.rsplit(',').map_while(value).collect();
    hops.reverse();
    hops
}

/// An address, perhaps in brackets or with a port.
fn parse_hop(hop: &str) -> Option<IpAddr> {
    let with_port = hop.parse().map(|address: SocketAddr| address.ip());
    let address = with_port.or_else(|_| hop.trim_matches(['[', ']']).parse());
    Some(address.ok()?.to_canonical())
}

fn address_value(address: IpAddr) -> HeaderValue {
    HeaderValue::try_from(address.to_string()).expect("an address is printable")
}
