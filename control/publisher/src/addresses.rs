//! Addresses that the API admits but that agents refuse.

use std::net::IpAddr;

use crate::set_aside::Problem;

/// Whether an address can stand for one host. Agents refuse every other.
pub(crate) fn is_usable(address: &IpAddr) -> bool {
    let address = address.to_canonical();
    !address.is_unspecified() && !address.is_multicast()
}

/// Describes the first of `addresses` that is not usable. `field` names their place in the object.
pub(crate) fn first_unusable(
    field: &str,
    addresses: impl IntoIterator<Item = IpAddr>,
) -> Option<Problem> {
    let address = addresses.into_iter().find(|address| !is_usable(address))?;
    Some(Problem {
        reason: "UnusableAddress",
        message: format!("{field}: {address} is not the address of a host: give a unicast address"),
    })
}
