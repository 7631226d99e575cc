//! The part that an agent needs of the Container Storage Interface.

#![forbid(unsafe_code)]

#[allow(missing_docs, unreachable_pub, clippy::all)] // generated; documented in csi.proto
mod generated {
    include!("generated/csi.rs");
}

/// The calls to a driver's registrar.
#[allow(missing_docs, unreachable_pub, clippy::all)] // generated; documented in plugin_registration.proto
pub mod plugin_registration {
    include!("generated/plugin_registration.rs");
}

pub use self::generated::*;
