//! The file's `failover` section.

use std::net::IpAddr;

use ipnetwork::IpNetwork;
use serde::{Deserialize, Deserializer};
use serde_saphyr::Spanned;

use super::{
    Node,
    track::{Notify, Script, Track},
};
use crate::field::{Milliseconds, Seed, Shorthand, short_or_long};

/// Shares VIPs with other machines by VRRP.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Failover {
    /// A virtual router: VIPs that move together, like keepalived's `vrrp_instance`.
    pub(crate) routers: Vec<VirtualRouter>,
    /// A sync group: routers that always have the same master, like keepalived's `vrrp_sync_group`.
    #[serde(default)]
    pub(crate) groups: Vec<SyncGroup>,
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
    /// The router's name, which `groups` refers to and which notify scripts receive [default: the id].
    #[serde(default)]
    pub(crate) name: Option<Spanned<String>>,
    /// The addresses that advertisements list, all of one family. Only the master announces them. An entry has one of
    /// three forms: a service's VIP, an address with a prefix length, or a table with the keys below. With the second
    /// and third form, the master also adds the address to an interface.
    #[serde(default)]
    pub(crate) vips: Vec<Spanned<Vip>>,
    /// Further addresses of either family that move with `vips`, and that advertisements omit. They are
    /// written like `vips`.
    #[serde(default)]
    pub(crate) unlisted: Vec<Spanned<Vip>>,
    /// From 1 to 255. The machine with the highest priority becomes the master. The weights under `track` do not change
    /// a priority of 255 [default: `100`].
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
    /// A route of the main table that only the master has.
    #[serde(default)]
    pub(crate) routes: Vec<Spanned<Route>>,
    /// An interface, a script or a process that this machine needs in order to be the master, or that changes its
    /// priority. An entry that is only a name refers to an interface.
    #[serde(default)]
    pub(crate) track: Vec<Spanned<Track>>,
    /// Scripts that run, one after the other, when this machine's role in the router changes.
    #[serde(default)]
    pub(crate) notify: Option<Spanned<Notify>>,
    /// The other machines' addresses, for advertisements by unicast [default: multicast].
    #[serde(default)]
    pub(crate) peers: Vec<Spanned<IpAddr>>,
    /// Whether this machine takes the VIPs from a master of lower priority. If false, the VIPs stay on the master even
    /// when a `weight` under its `track` lowers its priority [default: `true`].
    #[serde(default)]
    pub(crate) preempt: Option<bool>,
    /// How long this machine waits before it takes the VIPs from a master of lower priority [default: no delay].
    #[serde(default)]
    pub(crate) preempt_delay: Option<Spanned<Milliseconds>>,
    /// Version 2's password of up to 8 bytes, which is sent in plain text [default: none].
    #[serde(default)]
    pub(crate) password: Option<Spanned<String>>,
}

/// An address that a virtual router moves.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, remote = "Self")]
pub(crate) struct Vip {
    /// The address, with the prefix length that it gets on the interface.
    pub(crate) address: IpNetwork,
    /// The interface that gets the address. While this interface is down, this machine is never the master
    /// [default: the router's].
    #[serde(default)]
    pub(crate) interface: Option<String>,
    /// The label of an IPv4 address, such as `eth0:1` [default: none].
    #[serde(default)]
    pub(crate) label: Option<String>,
    /// Whether it is written as only an address. It is then put on no interface.
    #[serde(skip)]
    pub(crate) is_bare: bool,
}

/// A route that a virtual router moves.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Route {
    /// The destination. `0.0.0.0/0` and `::/0` are the default routes.
    pub(crate) to: IpNetwork,
    /// The gateway [default: none].
    #[serde(default)]
    pub(crate) via: Option<IpAddr>,
    /// The outgoing interface. While it is down, this machine is never the master [default: the
    /// gateway's, or else the router's].
    #[serde(default)]
    pub(crate) interface: Option<String>,
    /// The source of this machine's own packets, such as one of `vips` [default: the kernel's choice].
    #[serde(default)]
    pub(crate) source: Option<IpAddr>,
}

/// Routers that have the same master.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SyncGroup {
    /// The group's name, which notify scripts receive.
    pub(crate) name: Spanned<String>,
    /// The `name` of each of its routers.
    pub(crate) routers: Vec<Spanned<String>>,
    /// Scripts that run, one after the other, when this machine's role in the group changes.
    #[serde(default)]
    pub(crate) notify: Option<Spanned<Notify>>,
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

impl Failover {
    /// The tracked scripts and the notify scripts.
    pub(crate) fn scripts(&self) -> Vec<Script<'_>> {
        let mut scripts = Vec::new();
        let mut notifies = Vec::new();
        for (index, router) in self.routers.iter().enumerate() {
            let at = format!("failover.routers[{index}]");
            for (position, track) in router.track.iter().enumerate() {
                scripts.extend(track.value.script.first().map(|program| Script {
                    at: format!("{at}.track[{position}]"),
                    key: "script",
                    location: track.referenced,
                    program,
                    user: track.value.user.as_deref(),
                }));
            }
            notifies.extend(router.notify.as_ref().map(|notify| (at, notify)));
        }
        for (index, group) in self.groups.iter().enumerate() {
            let at = format!("failover.groups[{index}]");
            notifies.extend(group.notify.as_ref().map(|notify| (at, notify)));
        }
        for (at, notify) in notifies {
            for (key, command) in notify.value.commands() {
                scripts.extend(command.first().map(|program| Script {
                    at: format!("{at}.notify"),
                    key,
                    location: notify.referenced,
                    program,
                    user: notify.value.user.as_deref(),
                }));
            }
        }
        scripts
    }
}

impl Shorthand for Vip {
    const EXPECTED: &str = "an address, or fields such as `address`";

    fn short(word: &str) -> Result<Self, String> {
        let problem = |_| format!("{word:?} is no address, with or without a prefix length");
        Ok(Self {
            address: word.parse().map_err(problem)?,
            interface: None,
            label: None,
            is_bare: !word.contains('/'),
        })
    }

    fn long<'de, D: Deserializer<'de>>(fields: D) -> Result<Self, D::Error> {
        Self::deserialize(fields)
    }
}

impl<'de> Deserialize<'de> for Vip {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        short_or_long(deserializer)
    }
}

impl VirtualRouter {
    /// `vips`, and then `unlisted`.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &Vip> {
        self.vips.iter().chain(&self.unlisted).map(|vip| &vip.value)
    }

    /// The interfaces that its addresses and routes name.
    pub(crate) fn further_interfaces(&self) -> impl Iterator<Item = &String> {
        let of_routes = self.routes.iter().map(|route| &route.value.interface);
        let of_vips = self.addresses().map(|vip| &vip.interface);
        of_vips.chain(of_routes).flatten()
    }

    /// The family of its advertisements.
    pub(crate) fn is_v4(&self) -> bool {
        let first = self.vips.first().map(|vip| vip.value.address.ip());
        let first = first.or(self.peers.first().map(|peer| peer.value));
        first.is_none_or(|first| first.is_ipv4())
    }

    pub(crate) fn is_version_2(&self) -> bool {
        self.version.as_ref().is_some_and(|one| one.value == 2)
    }

    /// The interface for advertisements. `node` must have an uplink.
    pub(crate) fn interface_on<'a>(&'a self, node: &'a Node) -> &'a str {
        self.interface.as_ref().unwrap_or(&node.uplinks[0])
    }
}
