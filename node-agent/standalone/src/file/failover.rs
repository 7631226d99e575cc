//! The file's `failover` section.

use std::net::IpAddr;

use serde::Deserialize;
use serde_saphyr::Spanned;

use super::Node;
use crate::field::{Milliseconds, Seed};

/// Shares VIPs with other machines by VRRP. It needs `node.hash_seed`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Failover {
    /// A virtual router: VIPs that move together, like keepalived's `vrrp_instance`.
    pub(crate) routers: Vec<VirtualRouter>,
    /// Copies flow entries, translations and affinities between the balancers.
    #[serde(default)]
    pub(crate) sync: Option<Spanned<FlowSync>>,
}

/// VIPs that move together.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct VirtualRouter {
    /// The virtual router's id, from 1 to 255. It is the same on all its machines.
    pub(crate) id: Spanned<u8>,
    /// The addresses that advertisements list, all of one family. Only the master announces them.
    pub(crate) vips: Vec<Spanned<IpAddr>>,
    /// Further addresses of either family that move with `vips`, and that advertisements omit.
    #[serde(default)]
    pub(crate) unlisted: Vec<Spanned<IpAddr>>,
    /// From 1 to 254. The machine with the highest priority becomes the master [default: `100`].
    #[serde(default)]
    pub(crate) priority: Option<Spanned<u8>>,
    /// VRRP's version: 2 or 3 [default: `3`].
    #[serde(default)]
    pub(crate) version: Option<Spanned<u8>>,
    /// The time between advertisements: a multiple of `10ms`, or of `1s` in version 2
    /// [default: `200ms`, or `1s` in version 2].
    #[serde(default)]
    pub(crate) interval: Option<Spanned<Milliseconds>>,
    /// The interface for advertisements [default: the first uplink].
    #[serde(default)]
    pub(crate) interface: Option<String>,
    /// Further interfaces. While one of them is down, this machine is never the master.
    #[serde(default)]
    pub(crate) track: Vec<String>,
    /// The other machines' addresses, for advertisements by unicast [default: multicast].
    #[serde(default)]
    pub(crate) peers: Vec<Spanned<IpAddr>>,
    /// Whether this machine takes the VIPs from a master of lower priority [default: `true`].
    #[serde(default)]
    pub(crate) preempt: Option<bool>,
    /// How long it leaves them to such a master first [default: no delay].
    #[serde(default)]
    pub(crate) preempt_delay: Option<Spanned<Milliseconds>>,
    /// Version 2's password of up to 8 bytes, which is sent in plain text [default: none].
    #[serde(default)]
    pub(crate) password: Option<Spanned<String>>,
}

/// The copying of flows between balancers.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FlowSync {
    /// The other balancers' addresses.
    pub(crate) peers: Vec<Spanned<IpAddr>>,
    /// A secret of 32 hexadecimal digits, the same on all balancers. It encrypts the copies.
    pub(crate) key: Seed,
    /// The TCP port on all balancers [default: `9647`].
    #[serde(default)]
    pub(crate) port: Option<Spanned<u16>>,
}

impl VirtualRouter {
    pub(crate) fn is_version_2(&self) -> bool {
        self.version.as_ref().is_some_and(|one| one.value == 2)
    }

    /// The interface for advertisements. `node` must have an uplink.
    pub(crate) fn interface_on<'a>(&'a self, node: &'a Node) -> &'a str {
        self.interface.as_ref().unwrap_or(&node.uplinks[0])
    }
}
