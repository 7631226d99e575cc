//! A Snapshot or a Delta on its way to one node. The part that all nodes get alike is encoded once.

use std::{
    collections::VecDeque,
    sync::{Mutex, PoisonError},
};

use bytes::Bytes;
use fairlead_proto_node::{ControlMessage, control_message::Message};

/// A connection buffers a few pieces at most, so a thousand snapshots under way need no thousand copies. A session
/// keeps a buffer for its largest message, rounded up to a power of two.
const PIECE_BYTES: usize = 12 << 10;
/// Slow nodes ask for differences from older states.
const ENCODINGS_MAX: usize = 16;

/// See the [module](self).
#[derive(Debug, PartialEq)]
pub(crate) struct Update {
    /// An encoded message of the same type as `own`.
    pub(crate) shared: Bytes,
    /// Another such message, which only nodes with a proxy get.
    pub(crate) proxy: Bytes,
    /// The generations and the node's workload.
    pub(crate) own: Message,
}

impl Update {
    /// Merges both parts, for an agent that cannot do so.
    pub(crate) fn whole(mut self) -> Message {
        for part in [&self.shared, &self.proxy] {
            let merged = self.own.merge_shared(part);
            merged.expect("this member has encoded it");
        }
        self.own
    }

    /// The messages to send, in their order. `digest` is that of the state that they lead to.
    pub(crate) fn messages(mut self, digest: u64, reads_shared: bool) -> Vec<ControlMessage> {
        if !reads_shared {
            self = Self {
                own: self.whole(),
                shared: Bytes::new(),
                proxy: Bytes::new(),
            };
        }
        let mut messages = Vec::new();
        for mut part in [self.shared, self.proxy] {
            while !part.is_empty() {
                messages.push(ControlMessage {
                    shared: part.split_to(part.len().min(PIECE_BYTES)),
                    ..ControlMessage::default()
                });
            }
        }
        let last = messages.pop().unwrap_or_default();
        messages.push(ControlMessage {
            message: Some(self.own),
            shared: last.shared,
            digest,
            ..ControlMessage::default()
        });
        messages
    }
}

/// The encodings of both shared parts.
#[derive(Default)]
pub(crate) struct Encodings {
    pub(crate) dataplane: Recent,
    pub(crate) proxy: Recent,
}

/// The encodings that sessions asked for last, the newest first.
#[derive(Default)]
pub(crate) struct Recent(Mutex<VecDeque<Encoding>>);

struct Encoding {
    /// The digests of both states. A snapshot has no old one.
    step: (Option<u64>, u64),
    bytes: Bytes,
}

impl Recent {
    /// The encoded change from the digest `old`, or from nothing, to `new`. Only the first session that asks calls `encode`.
    pub(crate) fn between(
        &self,
        old: Option<u64>,
        new: u64,
        encode: impl FnOnce() -> Vec<u8>,
    ) -> Bytes {
        let step = (old, new);
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(encoding) = known.iter().find(|encoding| encoding.step == step) {
            return encoding.bytes.clone();
        }
        let bytes = Bytes::from(encode());
        // Nobody asks for the snapshot of an outdated state, and it is large.
        known.retain(|encoding| encoding.step.0.is_some() || encoding.step.1 == new);
        known.truncate(ENCODINGS_MAX - 1);
        known.push_front(Encoding {
            step,
            bytes: bytes.clone(),
        });
        bytes
    }
}

#[cfg(test)]
mod tests {
    use fairlead_proto_node::Delta;
    use prost::Message as _;

    use super::*;

    #[test]
    fn pieces_add_up_to_what_an_older_agent_gets_at_once() {
        let shared = Delta {
            removed_services: (0..40_000).collect(),
            ..Delta::default()
        };
        let update = || Update {
            shared: shared.encode_to_vec().into(),
            proxy: Bytes::new(),
            own: Message::Delta(Delta {
                generation: 7,
                ..Delta::default()
            }),
        };
        let expected = Message::Delta(Delta {
            generation: 7,
            ..shared.clone()
        });
        let at_once = update().messages(9, false);
        assert_eq!(at_once.len(), 1);
        assert_eq!(at_once[0].message.as_ref(), Some(&expected));

        let mut pieces = update().messages(9, true);
        assert_eq!(pieces.len(), 9);
        let joined = Vec::from_iter(pieces.iter().flat_map(|piece| piece.shared.to_vec()));
        let last = pieces.pop().unwrap();
        let mut message = last.message.unwrap();
        message.merge_shared(&joined).unwrap();
        assert_eq!((message, last.digest), (expected, 9));
    }
}
