//! The addresses that the Internet does not route (RFC 6890).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Whether only a site's own networks can have this address.
pub fn is_private(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => is_private_v4(address),
        IpAddr::V6(address) => is_private_v6(address),
    }
}

fn is_private_v4(address: Ipv4Addr) -> bool {
    address.is_private()
        || address.is_link_local()
        || address.is_documentation()
        || matches!(
            address.octets(),
            [100, 64..=127, ..] | [192, 0, 0, _] | [198, 18 | 19, ..] | [240..=255, ..]
        )
}

fn is_private_v6(address: Ipv6Addr) -> bool {
    match address.segments() {
        // The protocols' own range, which has Teredo, and the ranges for documentation.
        [0x2001, 0..=0x1ff | 0xdb8, ..] | [0x3fff, 0..=0xfff, ..] => true,
        // A cluster without IPv4 reaches much of the Internet by NAT64.
        [0x2000..=0x3fff, ..] | [0x64, 0xff9b, 0, 0, 0, 0, ..] => false,
        _ => true,
    }
}
