//! The state of a decision of [`policy`](crate::policy) by cluster rules, names or audit mode.

use aya_ebpf::maps::lpm_trie::Key;
use fairlead_dataplane_common::EndpointKey;
use fairlead_dataplane_common::tiers::{self, Value};

/// The flow that is being decided, and the matches so far.
#[repr(C)]
pub struct Inquiry {
    /// The orders of the matches for [`Self::tag`], the admin tier's in the upper half.
    pub tag_order: u64,
    pub key: Key<tiers::Key>,
    /// The subject's flags.
    pub flags: u32,
    pub peer: EndpointKey,
    pub identity: [u32; 2],
    /// Whether `identity` is valid.
    pub has_identity: u32,
    /// Whether the peer is the subject's own node, from which only a rule can keep it.
    pub is_node: u32,
    /// Whether the peer is a backend of the flow's ClusterIP.
    pub is_backend: u32,
    /// The flow's protocol and port, see [`tiers::ports`].
    pub ports: u32,
    /// The time by which names expire.
    pub now: u32,
    /// The tag of the name that the flow was opened for, or 0.
    pub former_tag: u32,
    /// The tag of the first name that matches, or 0.
    pub tag: u32,
    pub best: Value,
}
