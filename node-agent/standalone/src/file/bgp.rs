//! The file's `bgp` section.

use std::{net::IpAddr, path::PathBuf};

use serde::Deserialize;
use serde_saphyr::Spanned;

use super::or;
use crate::field::{Milliseconds, Seconds, Word};

/// Announces VIPs to routers.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Bgp {
    /// Withdraws the routes of all VIPs, but keeps the BGP sessions up. Set this before maintenance on this machine.
    #[serde(default, deserialize_with = "or::default")]
    pub(crate) drain: bool,
    /// A router. Set one of `address`, `interface`, `default_gateway` and `kernel_table`.
    pub(crate) peers: Vec<Spanned<BgpPeer>>,
    /// Selects VIPs to announce, and sets the attributes of their routes. If there are no advertisements, all peers get
    /// all VIPs.
    #[serde(default)]
    pub(crate) advertisements: Vec<Spanned<BgpAdvertisement>>,
}

/// A router.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BgpPeer {
    /// Its name in advertisements, netctl and metrics.
    pub(crate) name: String,
    /// The router's address. A link-local one needs `interface` too.
    #[serde(default)]
    pub(crate) address: Option<IpAddr>,
    /// For an unnumbered session: the interface on which the router advertises itself.
    #[serde(default)]
    pub(crate) interface: Option<String>,
    /// The router is this machine's default gateway of that family.
    #[serde(default)]
    pub(crate) default_gateway: Option<Word<GatewayFamily>>,
    /// For a machine that runs FRR or BIRD: the number of a kernel routing table. The agent writes the routes into this
    /// table, and opens no BGP session.
    #[serde(default)]
    pub(crate) kernel_table: Option<u32>,
    /// The router's port [default: `179`].
    #[serde(default)]
    pub(crate) port: Option<u16>,
    /// This machine's AS. A session requires it.
    #[serde(default)]
    pub(crate) local_asn: Option<u32>,
    /// The router's AS [default: any but `local_asn`].
    #[serde(default)]
    pub(crate) peer_asn: Option<u32>,
    /// The address that this machine connects from [default: the kernel's choice].
    #[serde(default)]
    pub(crate) source_address: Option<IpAddr>,
    /// This machine's BGP identifier [default: its IPv4 address, or a hash of its IPv6 address].
    #[serde(default)]
    pub(crate) router_id: Option<IpAddr>,
    /// A file with the password for TCP-MD5, of at most 80 bytes. If the file's content changes, the session restarts.
    #[serde(default)]
    pub(crate) password_file: Option<PathBuf>,
    /// How long a session stays up while no message arrives from the router [default: `90s`].
    #[serde(default)]
    pub(crate) hold_time: Option<Seconds>,
    /// Whether the router is asked to keep this machine's routes while this machine's BGP speaker restarts
    /// [default: `true`].
    #[serde(default)]
    pub(crate) graceful_restart: Option<bool>,
    /// How long the router keeps the routes during such a restart [default: `30s`].
    #[serde(default)]
    pub(crate) graceful_restart_time: Option<Seconds>,
    /// Whether a router of another AS may be more than one hop away.
    #[serde(default, deserialize_with = "or::default")]
    pub(crate) multihop: bool,
    /// Whether both ends send with a TTL of 255 and accept no lower one (GTSM). The router must be one hop away.
    #[serde(default, deserialize_with = "or::default")]
    pub(crate) ttl_security: bool,
    /// Switches BFD on. `{}` takes the defaults.
    #[serde(default)]
    pub(crate) bfd: Option<Bfd>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum GatewayFamily {
    Ipv4,
    Ipv6,
}

/// The pace of BFD.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Bfd {
    /// The time between two packets, in both directions [default: `300ms`].
    #[serde(default)]
    pub(crate) interval: Option<Milliseconds>,
    /// How many packets may be missed [default: `3`].
    #[serde(default)]
    pub(crate) multiplier: Option<u8>,
}

/// A choice of VIPs and their attributes.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BgpAdvertisement {
    /// The names of the peers that get the routes [default: all].
    #[serde(default)]
    pub(crate) peers: Vec<String>,
    /// The names of the services whose VIPs are announced [default: all].
    #[serde(default)]
    pub(crate) services: Vec<String>,
    /// Announces whole prefixes of these lengths in place of the more specific VIPs within them.
    #[serde(default)]
    pub(crate) aggregation: Option<Aggregation>,
    /// Such as `"64512:100"`, `"4200000000:1:2"` or `no-export`.
    #[serde(default)]
    pub(crate) communities: Vec<String>,
    /// For routers of this machine's own AS [default: `100`].
    #[serde(default)]
    pub(crate) local_preference: Option<u32>,
    /// The multi-exit discriminator.
    #[serde(default)]
    pub(crate) med: Option<u32>,
}

/// A prefix length for each family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Aggregation {
    /// The prefix length for IPv4 [default: `32`].
    #[serde(default)]
    pub(crate) ipv4: Option<u8>,
    /// The prefix length for IPv6 [default: `128`].
    #[serde(default)]
    pub(crate) ipv6: Option<u8>,
}
