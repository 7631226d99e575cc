//! A Snapshot or a Delta on its way to one node. The part that all nodes get alike is encoded once.

use std::{
    collections::VecDeque,
    sync::{Mutex, PoisonError},
};

use bytes::Bytes;
use fairlead_proto::node::{ControlMessage, control_message::Message};

use crate::state::Dataplane;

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
    /// The generations and the node's workload.
    pub(crate) own: Message,
}

impl Update {
    /// Merges both parts, for an agent that cannot do so.
    pub(crate) fn whole(mut self) -> Message {
        let merged = self.own.merge_shared(&self.shared);
        merged.expect("this member has encoded it");
        self.own
    }

    /// The messages to send, in their order. `digest` is that of the state that they lead to.
    pub(crate) fn messages(mut self, digest: u64, reads_shared: bool) -> Vec<ControlMessage> {
        if !reads_shared {
            self = Self {
                own: self.whole(),
                shared: Bytes::new(),
            };
        }
        let mut messages = Vec::new();
        while self.shared.len() > PIECE_BYTES {
            messages.push(ControlMessage {
                shared: self.shared.split_to(PIECE_BYTES),
                ..ControlMessage::default()
            });
        }
        messages.push(ControlMessage {
            message: Some(self.own),
            shared: self.shared,
            digest,
        });
        messages
    }
}

/// The shared parts that sessions asked for last, the newest first.
#[derive(Default)]
pub(crate) struct Encodings(Mutex<VecDeque<Encoding>>);

struct Encoding {
    /// The digests of both states. A snapshot has no old one.
    step: (Option<u64>, u64),
    bytes: Bytes,
}

impl Encodings {
    /// The encoded change from `old`, or from nothing, to `new`. Only the first session that asks calls `encode`.
    pub(crate) fn between(
        &self,
        old: Option<&Dataplane>,
        new: &Dataplane,
        encode: impl FnOnce() -> Vec<u8>,
    ) -> Bytes {
        let step = (old.map(|old| old.digest), new.digest);
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(encoding) = known.iter().find(|encoding| encoding.step == step) {
            return encoding.bytes.clone();
        }
        let bytes = Bytes::from(encode());
        // Nobody asks for the snapshot of an outdated state, and it is large.
        known.retain(|encoding| encoding.step.0.is_some() || encoding.step.1 == new.digest);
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
    use fairlead_proto::node::Delta;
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
