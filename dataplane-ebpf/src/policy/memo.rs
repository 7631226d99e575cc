//! A per-CPU cache of the rules that have lately allowed a connection. A client's next connection to the same port then
//! needs no trie, and no identity.

use fairlead_dataplane_common::hash;
use fairlead_dataplane_common::tiers::Value;

/// The entries of each CPU: 10 KiB.
const COUNT: usize = 128;

/// All inputs of a decision.
#[repr(C)]
#[derive(Clone, Copy)]
pub(super) struct Question {
    pub(super) address: [u64; 2],
    /// The subject's identity.
    pub(super) subject: u64,
    /// The request's flags, the protocol, the port and the VPC.
    pub(super) flow: u64,
    /// The subject's revision and its flags, which are never 0.
    pub(super) rules: u64,
    /// The epoch, and the time by which names expire. An entry thus lasts a second at most.
    pub(super) time: u64,
}

/// The matches for a question.
#[repr(C)]
pub(super) struct Entry {
    question: Question,
    pub(super) best: Value,
    pub(super) tag: u32,
}

#[repr(C)]
pub(super) struct Memo {
    /// The current question.
    pub(super) question: Question,
    entries: [Entry; COUNT],
}

impl Memo {
    /// The entry for the current question, if it has one.
    #[inline(always)]
    pub(super) fn find(&self) -> Option<&Entry> {
        let entry = self.entries.get(self.index())?;
        let (one, other) = (&entry.question, &self.question);
        let difference = (one.address[0] ^ other.address[0])
            | (one.address[1] ^ other.address[1])
            | (one.subject ^ other.subject)
            | (one.flow ^ other.flow)
            | (one.rules ^ other.rules)
            | (one.time ^ other.time);
        (difference == 0).then_some(entry)
    }

    /// Keeps the matches for the current question.
    #[inline(always)]
    pub(super) fn keep(&mut self, best: &Value, tag: u32) {
        let index = self.index();
        if let Some(entry) = self.entries.get_mut(index) {
            (entry.question, entry.best, entry.tag) = (self.question, *best, tag);
        }
    }

    #[inline(always)]
    fn index(&self) -> usize {
        let question = &self.question;
        let ends = hash::mix(question.address[1] ^ question.subject);
        (hash::mix(ends ^ question.flow) >> (u64::BITS - COUNT.ilog2())) as usize
    }
}
