//! The settings of virtual routers and of the sync. The caller has checked their ranges.

use std::net::IpAddr;
use std::time::Duration;

/// A version of VRRP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// RFC 3768, for IPv4 only.
    Two {
        /// RFC 2338's simple text password, padded with zeroes.
        password: Option<[u8; 8]>,
    },
    /// RFC 5798.
    Three,
}

/// This machine's part in a virtual router.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouterSettings {
    /// The VRID, from 1.
    pub id: u8,
    /// The version that is sent and accepted.
    pub version: Version,
    /// From 1 to 254.
    pub priority: u8,
    /// The time between advertisements: 1 to 255 whole seconds in version 2, and 1 to 4,095
    /// centiseconds in version 3.
    pub interval: Duration,
    /// Whether a backup replaces a master of lower priority.
    pub preempt: bool,
    /// How long it listens to such a master first.
    pub preempt_delay: Duration,
    /// The interface for advertisements.
    pub interface: String,
    /// Further interfaces that must be up.
    pub track: Vec<String>,
    /// The preferred sources of advertisements, if the interface has them.
    pub own_addresses: Vec<IpAddr>,
    /// The receivers of advertisements, in the family of `vips`. Empty for multicast.
    pub peers: Vec<IpAddr>,
    /// The addresses in advertisements: 1 to 255 of one family.
    pub vips: Vec<IpAddr>,
    /// Further addresses that the master announces.
    pub unlisted: Vec<IpAddr>,
}

/// Identifies a virtual router on this machine.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RouterKey {
    pub(crate) interface: String,
    pub(crate) id: u8,
    pub(crate) is_v4: bool,
}

impl RouterSettings {
    /// All addresses that the master announces.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.vips.iter().chain(&self.unlisted).copied()
    }

    pub(crate) fn is_v4(&self) -> bool {
        self.vips.first().is_some_and(IpAddr::is_ipv4)
    }

    pub(crate) fn key(&self) -> RouterKey {
        RouterKey {
            interface: self.interface.clone(),
            id: self.id,
            is_v4: self.is_v4(),
        }
    }

    #[cfg(test)]
    pub(crate) fn example() -> Self {
        Self {
            id: 2,
            version: Version::Three,
            priority: 100,
            interval: Duration::from_millis(200),
            preempt: true,
            preempt_delay: Duration::ZERO,
            interface: "eth0".to_owned(),
            track: Vec::new(),
            own_addresses: Vec::new(),
            peers: Vec::new(),
            vips: vec![[198, 18, 0, 202].into()],
            unlisted: Vec::new(),
        }
    }
}

/// The sync of flows.
#[derive(Clone, PartialEq, Eq)]
pub struct SyncSettings {
    /// The other balancers.
    pub peers: Vec<IpAddr>,
    /// The TCP port of all balancers.
    pub port: u16,
    /// The secret that they share.
    pub key: [u8; 16],
    /// The key of the flow hash. Balancers with different ones refuse each other.
    pub hash_seed: [u8; 16],
}
