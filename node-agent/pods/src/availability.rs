//! The node's pressure and devices, as its status and its pods' admission see them.

use std::collections::BTreeMap;

use crate::Pressure;

/// The part of the node's capacity that changes while it runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Availability {
    /// What it is short of.
    pub pressure: Pressure,
    /// By resource: all devices, and the healthy ones.
    pub devices: BTreeMap<String, (usize, usize)>,
}
