//! The session between the control plane and a node's agent.

#![forbid(unsafe_code)]

#[allow(missing_docs, unreachable_pub, clippy::all)] // generated; documented in node.proto
mod generated {
    include!("generated/node.rs");
}

use prost::{DecodeError, Message as _};

pub use fairlead_proto::{join::*, tunnel::*};

pub use self::generated::*;

/// The leader ends a session at a longer [`AgentMessage`].
pub const REPORT_BYTES_MAX: usize = 4 << 20;

impl AgentMessage {
    /// Whether it has at most [`REPORT_BYTES_MAX`].
    pub fn fits(&self) -> bool {
        self.encoded_len() <= REPORT_BYTES_MAX
    }
}

/// The [`Endpoint::uid_hash`] of a pod. No user chooses a uid, so the hash needs no key.
pub fn uid_hash(uid: &str) -> u64 {
    uid.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

impl control_message::Message {
    /// Gives each field of a Delta its own memory. A received field is a slice of the whole message's buffer, so one
    /// small object that stays would keep all that came with it.
    ///
    /// # Errors
    /// The copy cannot be decoded.
    pub fn detach(&mut self) -> Result<(), DecodeError> {
        if let Self::Delta(delta) = self {
            let encoded = std::mem::take(delta).encode_to_vec();
            delta.merge(encoded.as_slice())?;
        }
        Ok(())
    }

    /// Completes a Snapshot or a Delta with the joined pieces of [`ControlMessage::shared`].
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
