//! A pod's limits on bandwidth.

/// The rates that a pod may use, in bits per second. `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bandwidth {
    /// For the packets that it receives.
    pub ingress: Option<u64>,
    /// For the packets that it sends.
    pub egress: Option<u64>,
}

impl Bandwidth {
    /// No limit in either direction.
    pub const UNLIMITED: Self = Self {
        ingress: None,
        egress: None,
    };
}
