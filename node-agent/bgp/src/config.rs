//! A peer's settings, checked and with their defaults.

use std::{
    net::{IpAddr, Ipv4Addr},
    ops::RangeInclusive,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use fairlead_proto::from_octets;
use fairlead_proto_bgp::{self as bgp, Family};

use crate::{
    bfd::Timers,
    invalid::Invalid,
    message::AS_TRANS,
    route::{self, Routes},
};

/// A checked [`bgp::Peer`].
#[derive(Clone)]
pub struct Config {
    pub(crate) terms: Terms,
    pub(crate) bfd: Option<Timers>,
    pub(crate) routes: Arc<Routes>,
    /// The fault of the first route that was left out.
    pub(crate) bad_route: Option<Invalid>,
}

/// The settings whose change needs a new session.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Terms {
    pub(crate) router: Router,
    pub(crate) port: u16,
    pub(crate) source: Option<IpAddr>,
    pub(crate) password: Bytes,
    pub(crate) is_multihop: bool,
    pub(crate) has_ttl_security: bool,
    pub(crate) local_as: u32,
    /// `None` accepts any AS but the local one.
    pub(crate) peer_as: Option<u32>,
    pub(crate) id: Ipv4Addr,
    pub(crate) hold_seconds: u16,
    pub(crate) restart_seconds: u16,
    /// The node's own addresses.
    pub(crate) addresses: Vec<IpAddr>,
}

/// How the router is found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Router {
    /// A link-local address has an interface.
    Address(IpAddr, Option<String>),
    Unnumbered(String),
    Gateway {
        is_ipv6: bool,
    },
}

impl Config {
    /// `addresses` are those of [`bgp::Settings`]. Invalid routes are left out.
    ///
    /// # Errors
    /// The first field that cannot be used.
    pub fn new(peer: &bgp::Peer, addresses: &[Bytes]) -> Result<Self, Invalid> {
        let addresses = Vec::from_iter(addresses.iter().filter_map(|bytes| from_octets(bytes)));
        if peer.local_as == 0 || peer.local_as == u32::from(AS_TRANS) {
            return Err(Invalid::new("local_as", "must be neither 0 nor 23456"));
        }
        if peer.password.len() > libc::TCP_MD5SIG_MAXKEYLEN {
            return Err(Invalid::new("password", "may have at most 80 bytes"));
        }
        let (router, source) = (router(peer)?, address("source", &peer.source)?);
        let is_ipv6 = match &router {
            Router::Address(address, _) => address.is_ipv6(),
            Router::Unnumbered(_) => true,
            Router::Gateway { is_ipv6 } => *is_ipv6,
        };
        if source.is_some_and(|source| source.is_ipv6() != is_ipv6) {
            return Err(Invalid::new("source", "must be of the router's family"));
        }
        let terms = Terms {
            router,
            port: number("port", peer.port, 179, 1..=u16::MAX)?,
            source,
            password: peer.password.clone(),
            is_multihop: peer.multihop,
            has_ttl_security: peer.ttl_security,
            local_as: peer.local_as,
            peer_as: (peer.peer_as != 0).then_some(peer.peer_as),
            id: identifier(peer.router_id, &addresses)?,
            hold_seconds: number("hold_seconds", peer.hold_seconds, 90, 3..=u16::MAX)?,
            restart_seconds: number("restart_seconds", peer.restart_seconds, 0, 0..=4_095)?,
            addresses,
        };
        let (routes, bad_route) = route::read_all(&peer.routes);
        Ok(Self {
            terms,
            bfd: peer.bfd.map(timers).transpose()?,
            routes: Arc::new(routes),
            bad_route,
        })
    }
}

impl Terms {
    pub(crate) fn is_internal(&self) -> bool {
        self.peer_as == Some(self.local_as)
    }
}

fn router(peer: &bgp::Peer) -> Result<Router, Invalid> {
    let interface = (!peer.interface.is_empty()).then(|| peer.interface.clone());
    if peer.interface.len() >= libc::IFNAMSIZ {
        return Err(Invalid::new("interface", "may have at most 15 bytes"));
    }
    match (
        address("address", &peer.address)?,
        interface,
        peer.gateway(),
    ) {
        (Some(address), interface, Family::Unspecified) => {
            if is_link_local(address) != interface.is_some() {
                let reason = "goes with an address if, and only if, that is link-local";
                return Err(Invalid::new("interface", reason));
            }
            Ok(Router::Address(address, interface))
        }
        (None, Some(interface), Family::Unspecified) => Ok(Router::Unnumbered(interface)),
        (None, None, Family::Ipv4) => Ok(Router::Gateway { is_ipv6: false }),
        (None, None, Family::Ipv6) => Ok(Router::Gateway { is_ipv6: true }),
        _ => Err(Invalid::new(
            "address",
            "give exactly one of address, interface and gateway",
        )),
    }
}

pub(crate) fn is_link_local(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if address.is_unicast_link_local())
}

fn address(field: &'static str, bytes: &[u8]) -> Result<Option<IpAddr>, Invalid> {
    match from_octets(bytes) {
        Some(address) if !address.is_unspecified() && !address.is_multicast() => Ok(Some(address)),
        None if bytes.is_empty() => Ok(None),
        Some(_) | None => Err(Invalid::new(field, "must be a unicast address")),
    }
}

fn identifier(given: u32, addresses: &[IpAddr]) -> Result<Ipv4Addr, Invalid> {
    if given != 0 {
        return Ok(given.into());
    }
    // IPv4 sorts first.
    match addresses.iter().min() {
        Some(IpAddr::V4(address)) => Ok(*address),
        // Older routers insist on a unicast address, so the hash goes into 64.0.0.0/3.
        Some(IpAddr::V6(address)) => {
            Ok(((crc32fast::hash(&address.octets()) >> 3) | (1 << 30)).into())
        }
        None => Err(Invalid::new(
            "router_id",
            "is needed, because the node has no address",
        )),
    }
}

fn timers(bfd: bgp::Bfd) -> Result<Timers, Invalid> {
    let interval_ms = number("bfd.interval_ms", bfd.interval_ms, 300, 10..=60_000)?;
    Ok(Timers {
        interval: Duration::from_millis(interval_ms.into()),
        multiplier: number("bfd.multiplier", bfd.multiplier, 3, 1..=255)? as u8,
    })
}

/// 0 stands for `default`.
fn number(
    field: &'static str,
    given: u32,
    default: u16,
    range: RangeInclusive<u16>,
) -> Result<u16, Invalid> {
    match u16::try_from(given) {
        Ok(0) => Ok(default),
        Ok(value) if range.contains(&value) => Ok(value),
        Ok(_) | Err(_) => {
            let reason = format!("must be between {} and {}", range.start(), range.end());
            Err(Invalid::new(field, reason))
        }
    }
}

#[cfg(test)]
mod tests {
    use fairlead_proto::octets;

    use super::*;

    fn ip(text: &str) -> Bytes {
        octets(text.parse().unwrap())
    }

    fn route(address: &str, length: u32) -> bgp::Route {
        let address = ip(address);
        bgp::Route {
            prefix: Some(bgp::Prefix { address, length }),
            ..bgp::Route::default()
        }
    }

    fn peer() -> bgp::Peer {
        bgp::Peer {
            address: ip("192.0.2.1"),
            local_as: 64_513,
            routes: vec![route("203.0.113.0", 24)],
            ..bgp::Peer::default()
        }
    }

    #[test]
    fn bad_field_is_named() {
        type Spoil = fn(&mut bgp::Peer);
        let cases: [(&str, Spoil); 14] = [
            ("local_as", |peer| peer.local_as = 0),
            ("address", |peer| peer.address = Bytes::new()),
            ("address", |peer| peer.set_gateway(Family::Ipv4)),
            ("interface", |peer| peer.address = ip("fe80::1")),
            ("interface", |peer| peer.interface = "eth0".to_owned()),
            ("source", |peer| peer.source = ip("2001:db8::1")),
            ("port", |peer| peer.port = 65_536),
            ("password", |peer| peer.password = vec![0; 81].into()),
            ("hold_seconds", |peer| peer.hold_seconds = 2),
            ("restart_seconds", |peer| peer.restart_seconds = 4_096),
            ("routes", |peer| peer.routes.push(route("203.0.113.0", 24))),
            ("prefix", |peer| peer.routes.push(route("203.0.113.1", 24))),
            ("prefix", |peer| peer.routes.push(route("224.0.0.1", 32))),
            ("communities", |peer| {
                peer.routes[0].communities = vec![1; 101]
            }),
        ];
        let fault = |peer: &bgp::Peer| {
            Config::new(peer, &[ip("192.0.2.2")]).map_or_else(Some, |config| config.bad_route)
        };
        assert_eq!(fault(&peer()), None);
        for (field, spoil) in cases {
            let mut peer = peer();
            spoil(&mut peer);
            assert_eq!(fault(&peer).unwrap().field, field);
        }
    }

    #[test]
    fn bad_route_leaves_the_others() {
        let mut peer = peer();
        peer.routes.insert(0, route("203.0.113.1", 33));
        let config = Config::new(&peer, &[ip("192.0.2.2")]).unwrap();
        assert_eq!(route::write_all(&config.routes), [route("203.0.113.0", 24)]);
    }

    #[test]
    fn identifier_prefers_the_ipv4_address() {
        let id = |addresses: &[Bytes]| Config::new(&peer(), addresses).unwrap().terms.id;
        assert_eq!(
            id(&[ip("2001:db8::2"), ip("192.0.2.2")]),
            Ipv4Addr::new(192, 0, 2, 2)
        );
        assert_ne!(id(&[ip("2001:db8::2")]), id(&[ip("2001:db8::3")]));
    }
}
