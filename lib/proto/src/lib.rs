//! Messages and services between the parts: `node` (control plane ↔ agent), `raft` (member ↔
//! member), `proxy` (agent ↔ proxy), `bgp` (agent ↔ speaker), `follower` and `log_output` (agent ↔ log follower),
//! `device_plugin` (agent ↔ plugin), and `csi` and `plugin_registration` (agent → storage driver).
//!
//! The Rust code under `generated/` is made from `proto/*.proto` and kept in the repository, so
//! that a plain build needs no `protoc`; a test regenerates it and fails on a difference
//! (`FAIRLEAD_BLESS=1` writes it). Conversions live with the types they convert to.

#![forbid(unsafe_code)]

mod codec;

use std::{net::IpAddr, ops::RangeInclusive};

use prost::{DecodeError, Message as _, bytes::Bytes};

/// Control plane ↔ agent.
#[allow(missing_docs, unreachable_pub, clippy::all)] // generated; documented in node.proto
pub mod node {
    include!("generated/fairlead.node.v1.rs");
}

/// The state of a node's proxy, and agent ↔ proxy.
#[allow(missing_docs, unreachable_pub, clippy::all)] // generated; documented in proxy.proto
pub mod proxy {
    include!("generated/fairlead.proxy.v1.rs");
}

/// The routes that a node announces by BGP, and the state of its sessions.
#[allow(missing_docs, unreachable_pub, clippy::all)] // generated; documented in bgp.proto
pub mod bgp {
    include!("generated/fairlead.bgp.v1.rs");
}

/// Agent ↔ log follower.
#[allow(missing_docs, unreachable_pub, clippy::all)] // generated; documented in follower.proto
pub mod follower {
    include!("generated/fairlead.follower.v1.rs");
}

/// The receiver of a log pipeline.
#[allow(missing_docs, unreachable_pub, clippy::all)] // generated; documented in log_output.proto
pub mod log_output {
    include!("generated/fairlead.log_output.v1.rs");
}

/// Agent ↔ device plugin.
#[allow(missing_docs, unreachable_pub, clippy::all)] // generated; documented in device_plugin.proto
pub mod device_plugin {
    include!("generated/v1beta1.rs");
}

/// Agent → CSI driver.
#[allow(missing_docs, unreachable_pub, clippy::all)] // generated; documented in csi.proto
pub mod csi {
    include!("generated/csi.v1.rs");
}

/// Agent → a CSI driver's registrar.
#[allow(missing_docs, unreachable_pub, clippy::all)] // generated; documented in plugin_registration.proto
pub mod plugin_registration {
    include!("generated/pluginregistration.rs");
}

/// Member ↔ member of the control plane.
#[allow(missing_docs, unreachable_pub, clippy::all)] // generated; documented in raft.proto
pub mod raft {
    include!("generated/fairlead.raft.v1.rs");
}

/// The node ports of proxies' listeners. They need no privilege, and lie below the ports of masquerading, nat, Services
/// and the kernel's ephemeral range.
pub const LISTENER_PORTS: RangeInclusive<u16> = 1_025..=2_047;

/// The follower's error for a pipeline whose output the agent has held back.
pub const NO_LOG_OUTPUT: &str = "the pipeline has no output yet";

/// Encodes an address for a message: 4 bytes for IPv4, 16 for IPv6, in network order.
pub fn octets(address: IpAddr) -> Bytes {
    match address {
        IpAddr::V4(address) => Bytes::copy_from_slice(&address.octets()),
        IpAddr::V6(address) => Bytes::copy_from_slice(&address.octets()),
    }
}

/// Decodes an address of a message. `None` unless it has 4 or 16 bytes.
pub fn from_octets(octets: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from))
        .ok()
}

impl node::control_message::Message {
    /// Completes a Snapshot or a Delta with the joined pieces of [`node::ControlMessage::shared`].
    ///
    /// # Errors
    /// They are not an encoded message of the same type.
    pub fn merge_shared(&mut self, shared: &[u8]) -> Result<(), DecodeError> {
        match self {
            Self::Snapshot(snapshot) => snapshot.merge(shared),
            Self::Delta(delta) => delta.merge(shared),
            Self::OpenTunnel(_) | Self::Loads(_) | Self::Members(_) | Self::Authorities(_) => {
                Ok(())
            }
        }
    }
}
