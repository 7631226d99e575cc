//! The rules by which two copies of a volume lose no acknowledged write.
//!
//! [`record`] has every change that the control plane may make to a volume's record. [`node`] chooses a node's next
//! step from that record and from DRBD's state. The record decides which copy may go on alone. The kernel has the last
//! word, because the record can learn too late that a copy has lost its disk.
//!
//! The crate has no I/O and no clock. No rule depends on time: the control plane may fail over at any moment.

#![forbid(unsafe_code)]

pub mod node;
pub mod record;

#[cfg(test)]
mod explorer;
#[cfg(test)]
mod fixture;
