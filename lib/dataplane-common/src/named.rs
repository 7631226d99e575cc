//! The addresses that the node's DNS has given for the name patterns of egress rules.
//!
//! `policy_names` maps a pod's VPC and an address to the patterns whose names resolved to it. The DNS
//! writes it, and the programs only read it. A name that matches several patterns takes one slot for each.
//! A pattern's id is a hash of its text, so no entry depends on the node's other patterns.

/// The most patterns that one address can have at a time.
pub const SLOTS: usize = 16;

/// One pattern of an address.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Slot {
    /// The pattern's id, see [`identity_words`](crate::identity_words). Its second word is never 0.
    pub pattern: [u32; 2],
    /// New connections match before this time, in the unit of [`ticks`]. 0 in a free slot.
    pub until: u32,
}

/// The value of `policy_names`. The used slots come first.
///
/// A writer replaces the whole element, and keeps expired slots as long as it has capacity: they still
/// match a TCP connection whose entry in `policy_flows` was evicted.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Patterns {
    /// The patterns, in any order.
    pub slots: [Slot; SLOTS],
}
map_struct!(Patterns, 12 * SLOTS);

/// Converts a time of `CLOCK_MONOTONIC` to the unit of [`Slot::until`], which is about 1.07 s.
#[inline(always)]
pub const fn ticks(monotonic_ns: u64) -> u32 {
    (monotonic_ns >> 30) as u32
}
