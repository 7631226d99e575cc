//! The decoders of all bytes that come from other machines, and their encoders, for fuzzing.

pub use crate::advertisement::Packet;
pub use crate::sync::channel::{Channel, End};

/// VRRP's message.
pub mod advertisement {
    pub use crate::advertisement::{Advertisement, Refusal, decode, encode, set_checksum};
}

/// The content of the sync's frames.
pub mod records {
    pub use crate::sync::wire::{decode, encode};
}
