//! IP addresses and CIDR prefixes. Zones and IPv4 addresses mapped into IPv6 are refused.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::{Function, overloads};
use crate::{
    error::{Outcome, excerpt, failure},
    value::Value::{self, Bool, Cidr, Int, Ip, String as Text},
};

/// No address or prefix is longer. The check keeps parsing constant in time.
const TEXT_BYTES_MAX: usize = 64;
const TEST: &str = ".ip -> bool";

pub(super) static FUNCTIONS: &[Function] = &[
    overloads!("ip", "string -> ip; .cidr -> ip", |_|
        [Text(text)] => parse_ip(text).map(Ip),
        [Cidr(address, _)] => Ok(Ip(*address)),
    ),
    overloads!("isIP", "string -> bool", |_| [Text(text)] => Ok(Bool(parse_ip(text).is_ok()))),
    overloads!("ip.isCanonical", "string -> bool", |_|
        [Text(text)] => Ok(Bool(parse_ip(text)?.to_string() == **text)),
    ),
    overloads!("family", ".ip -> int", |_| [Ip(ip)] => Ok(Int(if ip.is_ipv4() { 4 } else { 6 }))),
    overloads!("isUnspecified", TEST, |_| [Ip(ip)] => Ok(Bool(ip.is_unspecified()))),
    overloads!("isLoopback", TEST, |_| [Ip(ip)] => Ok(Bool(ip.is_loopback()))),
    overloads!("isLinkLocalUnicast", TEST, |_| [Ip(ip)] => Ok(Bool(is_link_local(*ip)))),
    overloads!("isLinkLocalMulticast", TEST, |_|
        [Ip(IpAddr::V4(ip))] => Ok(Bool(matches!(ip.octets(), [224, 0, 0, _]))),
        [Ip(IpAddr::V6(ip))] => Ok(Bool(ip.segments()[0] & 0xff0f == 0xff02)),
    ),
    overloads!("isGlobalUnicast", TEST, |_| [Ip(ip)] => {
        let special = ip.is_unspecified() || ip.is_loopback() || ip.is_multicast();
        Ok(Bool(!special && !is_link_local(*ip) && *ip != Ipv4Addr::BROADCAST))
    }),
    overloads!("cidr", "string -> cidr", |_|
        [Text(text)] => parse_cidr(text).map(|(address, length)| Cidr(address, length)),
    ),
    overloads!("isCIDR", "string -> bool", |_| [Text(text)] => Ok(Bool(parse_cidr(text).is_ok()))),
    overloads!("prefixLength", ".cidr -> int", |_| [Cidr(_, length)] => Ok(Int((*length).into()))),
    overloads!("masked", ".cidr -> cidr", |_|
        [Cidr(address, length)] => Ok(Cidr(masked(*address, *length), *length)),
    ),
    overloads!("containsIP", ".cidr ip -> bool; .cidr string -> bool", |_|
        [Cidr(a, m), Ip(ip)] => Ok(covers((*a, *m), (*ip, u8::MAX))),
        [Cidr(a, m), Text(text)] => Ok(covers((*a, *m), (parse_ip(text)?, u8::MAX))),
    ),
    overloads!("containsCIDR", ".cidr cidr -> bool; .cidr string -> bool", |_|
        [Cidr(a, m), Cidr(b, n)] => Ok(covers((*a, *m), (*b, *n))),
        [Cidr(a, m), Text(text)] => Ok(covers((*a, *m), parse_cidr(text)?)),
    ),
];

fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

fn covers<'a>((outer, length): (IpAddr, u8), (inner, inner_length): (IpAddr, u8)) -> Value<'a> {
    Bool(length <= inner_length && masked(outer, length) == masked(inner, length))
}

fn masked(address: IpAddr, length: u8) -> IpAddr {
    let mask = !u128::MAX.checked_shr(length.into()).unwrap_or(0);
    match address {
        IpAddr::V4(ip) => Ipv4Addr::from_bits(ip.to_bits() & (mask >> 96) as u32).into(),
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & mask).into(),
    }
}

fn parse_ip(text: &str) -> Outcome<IpAddr> {
    let text = &text[..text.floor_char_boundary(TEXT_BYTES_MAX)];
    let address = text.parse().map_err(|_| {
        failure(match text.split_once('%') {
            Some((ip, _)) if ip.parse::<Ipv6Addr>().is_ok() => {
                format!("IP address {text:?} with zone value is not allowed")
            }
            _ => format!(
                "IP Address {text:?} parse error during conversion from string: unable to parse IP"
            ),
        })
    })?;
    unmapped(address, text)
}

fn parse_cidr(text: &str) -> Outcome<(IpAddr, u8)> {
    let read = |(address, digits): (&str, &str)| {
        let (address, length): (IpAddr, u8) = (address.parse().ok()?, digits.parse().ok()?);
        let bits = if address.is_ipv4() { 32 } else { 128 };
        (length <= bits && length.to_string() == digits).then_some((address, length))
    };
    let short = Some(text).filter(|text| text.len() <= TEXT_BYTES_MAX);
    let parts = short.and_then(|text| text.split_once('/'));
    let (address, length) = parts.and_then(read).ok_or_else(|| {
        let text = excerpt(text);
        failure(format!(
            "network address parse error during conversion from string: {text:?}"
        ))
    })?;
    Ok((unmapped(address, text)?, length))
}

fn unmapped(address: IpAddr, text: &str) -> Outcome<IpAddr> {
    if address.to_canonical() == address {
        Ok(address)
    } else {
        Err(failure(format!(
            "IPv4-mapped IPv6 address {text:?} is not allowed"
        )))
    }
}
