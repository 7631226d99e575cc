//! The keys by which [`prefix`](crate::prefix) looks for a frontend.

use fairlead_dataplane_common::{FrontendKey, RouteKey};

/// The keys of a prefix lookup.
#[repr(C)]
pub struct PrefixQuery {
    /// With `route_key`, the key of `vip_prefixes`: the prefix length and the data.
    pub bits: u32,
    pub route_key: RouteKey,
    /// The key of `frontends`. It holds the address at first, then each enclosing prefix in turn.
    pub frontend: FrontendKey,
    /// The port that `frontend` does not hold now: the packet's, or that of its block.
    pub other_port_be: u16,
}
