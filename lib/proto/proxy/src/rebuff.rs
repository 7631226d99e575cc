//! Failures that only the client sees, so that no status counts them.

use std::net::IpAddr;

/// Why a client does not get what it asks for. Each says what the `detail` of [`Rebuffed`](crate::Rebuffed) holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rebuff {
    /// No route matches.
    NoRoute,
    /// The source ranges refuse the address in the detail.
    NotAdmitted,
    /// The host has no certificate, so the client gets the self-signed one.
    NoCertificate,
    /// The client ends the handshake, because it does not know the certificate's issuer.
    Distrusted,
    /// The client's certificate is missing or refused. The detail says why.
    ClientCertificate,
    /// The pod redirects to the host and port in the detail, which lie behind the proxy.
    InnerRedirect,
    /// The response does not allow the origin in the detail.
    CorsOrigin,
    /// The response to a preflight does not allow the method in the detail.
    CorsMethod,
    /// The response to a preflight does not allow the header in the detail.
    CorsHeader,
    /// A request from the origin in the detail has cookies, and the response allows no credentials.
    CorsCredentials,
    /// A preflight gets the status in the detail, which is no success.
    CorsStatus,
}

impl Rebuff {
    const ALL: [Self; 11] = [
        Self::NoRoute,
        Self::NotAdmitted,
        Self::NoCertificate,
        Self::Distrusted,
        Self::ClientCertificate,
        Self::InnerRedirect,
        Self::CorsOrigin,
        Self::CorsMethod,
        Self::CorsHeader,
        Self::CorsCredentials,
        Self::CorsStatus,
    ];

    /// Its name in messages.
    pub fn name(self) -> String {
        format!("{self:?}")
    }

    /// `None` for one of a later version.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name() == name)
    }
}

/// Whether a scanner on the internet can have this address.
pub fn is_public(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(it) => {
            // RFC 6598 and RFC 2544.
            let is_shared = matches!(it.octets(), [100, 64..=127, ..] | [198, 18 | 19, ..]);
            !(it.is_private() || it.is_loopback() || it.is_documentation() || is_shared)
        }
        IpAddr::V6(it) => !(it.is_unique_local() || it.is_loopback()),
    }
}
