//! Keys and values for network policies.
//!
//! A *subject* is a pod, or the node itself, that a policy selects. The programs identify a pod by
//! the host's end of its veth, see [`SubjectEntry`]. They look up the peer of a connection three
//! times: by its identity if it is a pod, by the class of its address, and as "anyone". A *class*
//! is the set of address blocks that contain an address, among the blocks that this node's policies
//! name. The longest matching prefix determines the class, so one lookup finds it.
//!
//! `policies` holds only allow entries. Each is a prefix of a [`PolicyKey`] and covers all
//! protocols, all ports of one protocol, or a port range whose size is a power of two.

use crate::Address;

/// A flag of [`PodEntry`](crate::PodEntry) and [`EndpointEntry`](crate::EndpointEntry): the
/// programs check the pod's packets, because a policy selects it or its policies are not known yet.
pub const POD_SUBJECT: u16 = 1;

/// The node's own key in `subjects`. A pod's key is an ifindex.
pub const SUBJECT_NODE: u32 = 0;
/// The key in `subjects` of the node's node ports, see [`SERVICE_NODE_POLICY`](crate::SERVICE_NODE_POLICY).
/// An ifindex has 31 bits.
pub const SUBJECT_NODE_PORTS: u32 = 1 << 31;

/// The subject receives only traffic that a policy allows.
pub const SUBJECT_ISOLATED_INGRESS: u32 = 1;
/// The subject sends only traffic that a policy allows.
pub const SUBJECT_ISOLATED_EGRESS: u32 = 2;

/// An element of `subjects`. A pod with [`POD_SUBJECT`] but without an entry reaches only its own
/// node.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct SubjectEntry {
    /// The subject's identity, see [`identity_words`].
    pub identity: [u32; 2],
    /// The network it belongs to.
    pub vpc: u32,
    /// [`SUBJECT_ISOLATED_INGRESS`] and [`SUBJECT_ISOLATED_EGRESS`].
    pub flags: u32,
    /// Changes whenever a permission may have been withdrawn. Flows allowed under another revision
    /// are checked again.
    pub revision: u32,
    /// The id of the subject's network namespace as the node's namespace sees it, plus one. 0 if
    /// unknown.
    pub namespace: u32,
}
map_struct!(SubjectEntry, 24);

/// Splits an identity into two words. A 64-bit field would add padding to the map structs.
#[inline(always)]
pub const fn identity_words(identity: u64) -> [u32; 2] {
    [(identity >> 32) as u32, identity as u32]
}

/// The inverse of [`identity_words`].
#[inline(always)]
pub const fn identity_of(words: [u32; 2]) -> u64 {
    (words[0] as u64) << 32 | words[1] as u64
}

/// Set in [`PolicyKey::flags`] if the subject begins the connection.
pub const POLICY_EGRESS: u8 = 1;
/// In [`PolicyKey::flags`]: the peer is an identity.
pub const POLICY_PEER_IDENTITY: u8 = 0;
/// In [`PolicyKey::flags`]: the peer is the class of an address.
pub const POLICY_PEER_CLASS: u8 = 2;
/// In [`PolicyKey::flags`]: any peer matches, and [`PolicyKey::peer`] is 0.
pub const POLICY_PEER_ANY: u8 = 4;

/// A permission of a subject; the key of `policies`, matched by prefix.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct PolicyKey {
    /// The identity of the subject.
    pub subject: [u32; 2],
    /// The other end: an identity, a class, or 0.
    pub peer: [u32; 2],
    /// The kind of peer (`POLICY_PEER_*`), and the direction ([`POLICY_EGRESS`]).
    pub flags: u8,
    /// IP protocol.
    pub protocol: u8,
    /// The connection's destination port, network order.
    pub port_be: u16,
}
map_struct!(PolicyKey, 20);

impl PolicyKey {
    /// Bits of a whole key.
    pub const BITS: u32 = 160;
    /// The length of a prefix that covers all ports of one protocol.
    pub const PROTOCOL_BITS: u32 = Self::BITS - 16;
    /// The length of a prefix that covers all protocols.
    pub const PEER_BITS: u32 = Self::PROTOCOL_BITS - 8;
}

/// The value of `policies`: the number of the rule that allows the key. Only the agent interprets
/// it, see [`RuleKey`].
pub type PolicyValue = [u32; 2];

/// A subject and a rule whose connections are counted; the key of `policy_counts`.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub struct RuleKey {
    /// The identity of the subject.
    pub subject: [u32; 2],
    /// The rule that allows them, or [`RULE_DENIED`].
    pub rule: PolicyValue,
}
map_struct!(RuleKey, 16);

/// The first word of [`RuleKey::rule`] for connections that no rule allows. The second word is 1
/// for egress and 0 for ingress.
pub const RULE_DENIED: u32 = 0;

/// Prefixes of `policy_blocks`: an address of any network.
pub type BlockKey = Address;

/// A flow that policies have allowed.
///
/// The key of `policy_flows` always has the subject as its source, whichever end opened the flow.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct PolicyFlow {
    /// [`SubjectEntry::revision`] when it was allowed.
    pub revision: u32,
    /// [`BEGUN_BY_SUBJECT`], [`BEGUN_BY_PEER`] or [`BEGUN_BY_NODE`], and a backend's slot at
    /// [`BEGUN_AT_SHIFT`].
    pub begun_by: u32,
    /// `CLOCK_MONOTONIC_COARSE` at the flow's last packet, accurate to a second. The bits of
    /// [`TAG_MASK`](crate::tiers::TAG_MASK) hold the tag of the name that the flow was opened for, or 0.
    pub seen_ns: u64,
}
map_struct!(PolicyFlow, 16);

/// The subject opened the flow, so its egress rules apply.
pub const BEGUN_BY_SUBJECT: u32 = 0;
/// The peer opened the flow, so the subject's ingress rules apply.
pub const BEGUN_BY_PEER: u32 = 1;
/// The pod's own node opened the flow, which is always allowed.
pub const BEGUN_BY_NODE: u32 = 2;
/// The position of a backend's slot in [`PolicyFlow::begun_by`]. If the slot is not 0, the flow goes
/// to a ClusterIP, and the rules allowed it for this backend.
pub const BEGUN_AT_SHIFT: u32 = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_survives_its_words_and_prefixes_end_between_fields() {
        let identity = 0x0102_0304_0506_0708;
        assert_eq!(identity_of(identity_words(identity)), identity);
        let bits = |offset: usize| 8 * offset as u32;
        let offsets = (
            core::mem::offset_of!(PolicyKey, protocol),
            core::mem::offset_of!(PolicyKey, port_be),
        );
        assert_eq!(bits(offsets.0), PolicyKey::PEER_BITS);
        assert_eq!(bits(offsets.1), PolicyKey::PROTOCOL_BITS);
    }
}
