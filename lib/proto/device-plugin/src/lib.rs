//! The part that an agent needs of Kubernetes' device plugin API.

#![forbid(unsafe_code)]

#[allow(missing_docs, unreachable_pub, clippy::all)] // generated; documented in device_plugin.proto
mod generated {
    include!("generated/device_plugin.rs");
}

pub use self::generated::*;
