//! The background tasks that run while a [`Dataplane`](crate::Dataplane) is open.

pub(crate) mod announce;
pub(crate) mod encryption;
pub(crate) mod follow;
pub(crate) mod heartbeat;
pub(crate) mod holding;
pub(crate) mod orphans;
pub(crate) mod probing;
pub(crate) mod redirects;
pub(crate) mod resync;
pub(crate) mod source_probing;
pub(crate) mod sweep;
pub(crate) mod upkeep;
