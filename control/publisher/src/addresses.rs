//! Addresses that the API admits but that agents refuse.

use std::net::IpAddr;

/// Whether an address can stand for one host. Agents refuse every other.
pub(crate) fn is_usable(address: &IpAddr) -> bool {
    let address = address.to_canonical();
    !address.is_unspecified() && !address.is_multicast()
}
