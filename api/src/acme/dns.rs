//! The DNS zones in which the leader answers the challenge DNS-01.

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use super::SecretEntry;

const PORT: u16 = 53;

/// One of `spec.acme.dnsZones` of the ProxySettings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "AcmeZone", rename_all = "camelCase")]
pub struct Zone {
    /// Required. The zone's name, such as `shop.example`. The zone is used for the challenges of this name and of all
    /// names below it.
    pub name: String,
    /// Other domains whose `dns-01` challenges are answered in this zone. For each host, `_acme-challenge.HOST` must be
    /// a CNAME of a name in the zone. Defaults to none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub delegated_domains: Vec<String>,
    /// A namespace can normally use the zone only for the hosts that its annotation `fairlead.io/hosts` grants to it.
    /// The namespaces in this list may also use the zone for hosts that are granted to no namespace. Defaults to none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
    /// The name servers that must serve the challenge's TXT record before the issuer is asked to check it. Give each as
    /// an address with an optional port. Defaults to the servers in the zone's NS records.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub name_servers: Vec<String>,
    /// Writes the records by dynamic updates. Set either this or cloudflare.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rfc2136: Option<Rfc2136>,
    /// Writes the records by Cloudflare's API. Set either this or rfc2136.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cloudflare: Option<Cloudflare>,
}

/// A name server that takes updates (RFC 2136) with a signature (RFC 8945).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "AcmeRfc2136", rename_all = "camelCase")]
pub struct Rfc2136 {
    /// Required. The address of the zone's primary server, with an optional port. It gets the updates by TCP.
    pub server: String,
    /// Required. The name of the TSIG key.
    pub key_name: String,
    /// The key's algorithm: `hmac-sha256`, `hmac-sha384` or `hmac-sha512`. Defaults to `hmac-sha256`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub algorithm: Option<String>,
    /// Required. The entry of a Secret that holds the TSIG key, in base64 as `tsig-keygen` prints it.
    pub secret: SecretEntry,
}

/// A zone at Cloudflare.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "AcmeCloudflare")]
pub struct Cloudflare {
    /// Required. The entry of a Secret that holds an API token. The token must be allowed to read the zone and edit its
    /// DNS records.
    pub secret: SecretEntry,
}

/// The zone with the longest name or delegated domain that covers `host`, and whether it is a delegated domain.
///
/// A zone that has the name of the host's TXT record comes first, because no other zone can hold that record.
pub fn zone_of<'a>(zones: &'a [Zone], host: &str) -> Option<(&'a Zone, bool)> {
    let bare = host.trim_start_matches("*.");
    let is_own = |zone: &&Zone| zone.name.strip_prefix("_acme-challenge.") == Some(bare);
    if let Some(zone) = zones.iter().find(is_own) {
        return Some((zone, false));
    }
    let domains = zones.iter().flat_map(|zone| {
        let delegated = zone.delegated_domains.iter();
        let delegated = delegated.map(move |domain| (domain, zone, true));
        delegated.chain([(&zone.name, zone, false)])
    });
    let covering = domains.filter(|(domain, ..)| is_within(host, domain));
    let (_, zone, is_delegated) = covering.max_by_key(|(domain, ..)| domain.len())?;
    Some((zone, is_delegated))
}

/// Whether `name` is `domain`, or lies below it.
pub fn is_within(name: &str, domain: &str) -> bool {
    let rest = name.strip_suffix(domain);
    rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// Reads a name server's address, such as `192.0.2.1`, `192.0.2.1:5353` or `[2001:db8::1]:53`.
pub fn server_address(text: &str) -> Option<SocketAddr> {
    match text.parse::<IpAddr>() {
        Ok(address) => Some(at_usual_port(address)),
        Err(_) => text.parse().ok(),
    }
}

/// The name server at this address.
pub fn at_usual_port(address: IpAddr) -> SocketAddr {
    SocketAddr::new(address, PORT)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn longest_domain_chooses_the_zone() {
        let zones: Vec<Zone> = from_value(json!([
            {"name": "a.test"},
            {"name": "acme.b.test", "delegatedDomains": ["b.test", "far.a.test"]},
            {"name": "_acme-challenge.c.a.test"},
        ]))
        .unwrap();
        for (host, expected) in [
            ("a.test", Some(("a.test", false))),
            ("*.x.a.test", Some(("a.test", false))),
            ("*.far.a.test", Some(("acme.b.test", true))),
            ("b.test", Some(("acme.b.test", true))),
            ("x.acme.b.test", Some(("acme.b.test", false))),
            ("c.a.test", Some(("_acme-challenge.c.a.test", false))),
            ("*.c.a.test", Some(("_acme-challenge.c.a.test", false))),
            ("x.c.a.test", Some(("a.test", false))),
            ("aa.test", None),
            ("*.test", None),
        ] {
            let found = zone_of(&zones, host);
            let found = found.map(|(zone, is_delegated)| (zone.name.as_str(), is_delegated));
            assert_eq!(found, expected, "{host}");
        }
    }
}
