//! Watches the host's network: its addresses, uplinks, routes and neighbours. Sets its offloads for SCTP.
//! Tries its firewall and its paths with packets.

pub(crate) mod addresses;
pub(crate) mod cluster_routes;
pub(crate) mod echo;
pub(crate) mod firewall;
pub(crate) mod monitor;
pub(crate) mod neighbours;
pub(crate) mod own_addresses;
pub(crate) mod sctp;
pub(crate) mod sides;
pub(crate) mod sources;
pub(crate) mod uplinks;
