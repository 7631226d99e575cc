//! The session between the control plane and a node's agent.

#![forbid(unsafe_code)]

#[allow(missing_docs, unreachable_pub, clippy::all)] // generated; documented in node.proto
mod generated {
    include!("generated/node.rs");
}

use prost::{DecodeError, Message as _};
use zlib_rs::{
    DeflateConfig, InflateConfig, ReturnCode, compress_bound, compress_slice, decompress_slice,
};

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

/// Compresses an encoded message, for [`ControlMessage::deflated_bytes`].
pub fn deflate(encoded: &[u8]) -> Vec<u8> {
    let mut buffer = vec![0; compress_bound(encoded.len())];
    // Level 1 has only fixed Huffman codes, and higher ones gain little for their time.
    let (written, code) = compress_slice(&mut buffer, encoded, DeflateConfig::new(2));
    assert_eq!(code, ReturnCode::Ok, "the buffer has room for any input");
    written.to_vec()
}

impl ControlMessage {
    /// The encoded message that the `joined` pieces up to this message stand for. `None` if they are damaged.
    pub fn inflate(&self, joined: Vec<u8>) -> Option<Vec<u8>> {
        if self.deflated_bytes == 0 {
            return Some(joined);
        }
        let (deflated, plain) = joined.split_at_checked(self.deflated_bytes.try_into().ok()?)?;
        let length = u32::try_from(self.inflated_bytes).ok()? as usize;
        let mut encoded = vec![0; length + plain.len()];
        let (first, rest) = encoded.split_at_mut(length);
        rest.copy_from_slice(plain);
        let (written, code) = decompress_slice(first, deflated, InflateConfig::default());
        (code == ReturnCode::Ok && written.len() == length).then_some(encoded)
    }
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

    /// Completes a Snapshot or a Delta with the joined and [inflated](ControlMessage::inflate) pieces of [`ControlMessage::shared`].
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
