//! Keeps tenants' [masquerade](crate::masquerade) ports apart.
//!
//! A flow's entries can expire or be evicted while its server still uses the port. So each tenant gets a *block* of
//! ports on each node that masquerades its pods, and nobody else gets a port of that block. A flow that finds
//! no port there takes one of the *shared* ports, which nat uses too.
//!
//! `identities` leads from a pod's address to its identity, and from there by [`key`] to the first port of the block.
//! An identity without such an entry is no tenant's.

use crate::{Address, EndpointKey};

/// The ports of a block.
pub const BLOCK_PORTS: u32 = 128;
/// In place of a block's first port: the ports of all pods that are no tenant's.
pub const COMMON: u32 = 0;
/// In place of a block's first port: the pod has only the shared ports.
pub const NO_BLOCK: u32 = 1;

/// No VPC has this bit. It marks the entries of `identities` that are about blocks.
pub const BLOCKS_VPC: u32 = 1 << 30;

/// The key of the block of a tenant's identity. The value's second word is the block's first port, or [`NO_BLOCK`].
#[inline(always)]
pub const fn key([high, low]: [u32; 2]) -> EndpointKey {
    EndpointKey {
        address: Address {
            words: [0, 0, high, low],
        },
        vpc: BLOCKS_VPC,
    }
}
