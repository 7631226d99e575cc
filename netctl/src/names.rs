//! Formats names and addresses.

use std::fmt::Display;

/// Joins an address or prefix with a port. IPv6 gets brackets.
pub(crate) fn endpoint(address: impl Display, port: u16) -> String {
    let address = address.to_string();
    if address.contains(':') {
        format!("[{address}]:{port}")
    } else {
        format!("{address}:{port}")
    }
}

/// Puts the owner's name before an address, if the name is known.
pub(crate) fn labelled(name: Option<&str>, address: impl Display) -> String {
    match name {
        Some(name) => format!("{name} {address}"),
        None => address.to_string(),
    }
}
