//! The parts that all protocols share: the form of addresses, and the calls that programs make without knowing a node's state.
//!
//! Each protocol has a crate in a folder beside this one, so that an edit rebuilds only its users. Conversions live
//! with the types they convert to.
//!
//! The code in `generated/` is made from the `.proto` files and kept in the repository, so a build needs no `protoc`.
//! A test of this crate regenerates it and fails on a difference; `FAIRLEAD_BLESS=1` writes it instead.

#![forbid(unsafe_code)]

pub mod call;
pub mod codec;

use std::net::IpAddr;

use prost::bytes::Bytes;

/// The exchange of a join token for a certificate.
#[allow(missing_docs, unreachable_pub, clippy::all)] // generated; documented in join.proto
pub mod join {
    include!("generated/join.rs");
}

/// The frames that carry a stream through a node's connection.
#[allow(missing_docs, unreachable_pub, clippy::all)] // generated; documented in tunnel.proto
pub mod tunnel {
    include!("generated/tunnel.rs");
}

/// Encodes an address for a message: 4 bytes for IPv4, 16 for IPv6, in network order.
pub fn octets(address: IpAddr) -> Bytes {
    match address {
        IpAddr::V4(address) => Bytes::copy_from_slice(&address.octets()),
        IpAddr::V6(address) => Bytes::copy_from_slice(&address.octets()),
    }
}

/// Decodes an address of a message. `None` unless it has 4 or 16 bytes.
pub fn from_octets(octets: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from))
        .ok()
}
