//! Finds the name patterns that the node's DNS has given an address for.

use fairlead_dataplane_common::EndpointKey;
use fairlead_dataplane_common::named::Patterns;

use crate::maps::POLICY_NAMES;

/// The patterns of an address, as the pods of one VPC have resolved it. Some may have expired.
#[inline(always)]
pub fn patterns(peer: &EndpointKey) -> Option<&'static Patterns> {
    // SAFETY: no writer changes an element in place, and the kernel keeps a removed one readable
    // until the program has ended.
    unsafe { POLICY_NAMES.get(peer) }
}
