//! The facts that a node finds out for itself. They are the second input of a plan.

pub mod drains;
pub mod host_ports;
mod limits;
pub mod source_ports;
pub mod sources;

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

use fairlead_dataplane_common::{
    Address, CONFIG_PORTS, CONFIG_REDIRECTS, Config, NODE_ADJACENT, NODE_RESOLVED, NODE_SERVER,
    NodeEntry, UplinkEntry,
};
use fairlead_types::BackendId;
use ipnetwork::IpNetwork;

use self::sources::Sources;
use crate::Mac;
use crate::encryption::Tunnels;
use crate::probing::Target;
pub use limits::FlowLimits;

/// This node's own facts, which the control plane does not send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Local {
    /// The node's address on the uplink, and its tunnel endpoint.
    pub address: IpAddr,
    /// Its address of the other family, if it has one.
    pub other_address: Option<IpAddr>,
    /// At most one address per family that the programs use in place of those two. It moves between
    /// standalone balancers, and the node announces it like a VIP.
    pub shared_addresses: Vec<IpAddr>,
    /// Whether another balancer may hand its connections to this node.
    pub has_partner: bool,
    /// The VIPs that the host has on an interface while this node announces them. Its own programs
    /// then get the packets that are for no service.
    pub open_vips: BTreeSet<IpAddr>,
    /// All addresses of the host.
    pub addresses: BTreeSet<IpAddr>,
    /// Those of them that the host sends from.
    pub sources: Sources,
    /// The node's pod ranges, one per family; empty until they are assigned.
    pub pod_ranges: Vec<IpNetwork>,
    /// The limits on flow tracking.
    pub flow_limits: FlowLimits,
    /// Senders other than nodes that may send packets for VIPs in IP in IP or GUE.
    pub tunnel_sources: Vec<IpNetwork>,
    /// The ifindex of the uplink to use if the path to a node is unknown.
    pub uplink: u32,
    /// Whether that is the only uplink.
    pub has_one_uplink: bool,
    /// The names of all uplinks, in the order of the node's settings.
    pub uplink_names: Vec<String>,
    /// Whether any uplink is a bond, whose ports run XDP instead of it.
    pub has_ports: bool,
    /// Whether any pod redirects its own traffic.
    pub has_redirects: bool,
    /// The MTU of the uplinks, in bytes.
    pub mtu: u32,
    /// The known paths to other nodes and real servers, by address.
    pub paths: HashMap<IpAddr, NodePath>,
    /// The targets that probes have proved reachable by dr, by node id.
    pub proved: HashMap<u32, Target>,
    /// The node's WireGuard devices.
    pub tunnels: Tunnels,
    /// Backends whose drain time has ended. The programs treat them as removed.
    pub drained: BTreeSet<BackendId>,
    /// Real servers that fail this node's health checks. The programs treat them as removed until
    /// they recover.
    pub unhealthy: BTreeSet<BackendId>,
    /// Each backend's number of connections on other nodes, if its scheduler counts connections.
    pub loads_elsewhere: HashMap<BackendId, u32>,
}

/// The path to another node or a real server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodePath {
    /// The outgoing interface: an uplink, or a VLAN interface on an uplink.
    pub interface: u32,
    /// The route's MTU, or the uplink's if the route has none.
    pub mtu: u32,
    /// The next hop's MAC address; `None` while the neighbour is unresolved.
    pub mac: Option<Mac>,
    /// Whether the next hop is the destination itself, on the uplink's segment, and not a router.
    pub direct: bool,
}

impl Local {
    /// The initial facts of a node with a single uplink: its one or two addresses, its pod ranges,
    /// and the uplink's ifindex and MTU. Nothing else is known yet.
    pub fn new(
        (address, other_address): (IpAddr, Option<IpAddr>),
        pod_ranges: Vec<IpNetwork>,
        uplink: u32,
        mtu: u32,
    ) -> Self {
        Self {
            address,
            other_address,
            shared_addresses: Vec::new(),
            has_partner: false,
            open_vips: BTreeSet::new(),
            addresses: BTreeSet::new(),
            sources: Sources::default(),
            pod_ranges,
            flow_limits: FlowLimits::default(),
            tunnel_sources: Vec::new(),
            uplink,
            has_one_uplink: true,
            uplink_names: Vec::new(),
            has_ports: false,
            has_redirects: false,
            mtu,
            paths: HashMap::new(),
            proved: HashMap::new(),
            tunnels: Tunnels::new(),
            drained: BTreeSet::new(),
            unhealthy: BTreeSet::new(),
            loads_elsewhere: HashMap::new(),
        }
    }

    /// The flags of a VIP's entry that mute all uplinks but those with these `names`.
    pub fn muting_all_but(&self, names: &[String]) -> u32 {
        let (mut all, mut named) = (0, 0);
        for (position, name) in self.uplink_names.iter().enumerate() {
            let uplink = UplinkEntry {
                flags: UplinkEntry::flags_at(position),
                ..UplinkEntry::default()
            };
            all |= uplink.muting_flag();
            if names.contains(name) {
                named |= uplink.muting_flag();
            }
        }
        all & !named
    }

    /// Whether a backend counts as removed, because it has drained or is unhealthy.
    pub fn is_lapsed(&self, backend: BackendId) -> bool {
        self.drained.contains(&backend) || self.unhealthy.contains(&backend)
    }

    /// Builds the entry of node `id` at `address`. If the path is unknown, it is taken from the
    /// previous entry, `before`. The entry allows dr only if a probe has proved that path. An encrypted
    /// entry stays so, also while a restarted agent knows no state.
    pub fn node_entry(&self, id: u32, address: IpAddr, before: Option<&NodeEntry>) -> NodeEntry {
        self.node_entry_by(id, address, before, before.and_then(NodeEntry::tunnel))
    }

    /// Like [`Self::node_entry`], with the given [`NodeEntry::tunnel`].
    pub(crate) fn node_entry_by(
        &self,
        id: u32,
        address: IpAddr,
        before: Option<&NodeEntry>,
        tunnel: Option<u32>,
    ) -> NodeEntry {
        let path = self.path(address, before);
        if let Some(ifindex) = tunnel {
            return self.entry(id, address, path).encrypted_by(ifindex);
        }
        let proved = self.proved.get(&id);
        let is_proved = proved.is_some_and(|target| {
            target.interface == path.interface && Some(target.mac) == path.mac
        });
        self.entry(id, address, path)
            .with_adjacent(path.direct && is_proved)
    }

    /// Builds the entry of the real server at `address`. Real servers do not answer probes, so a
    /// shared segment is enough for dr. No other node needs the server's id, so `slot` serves as
    /// one.
    pub fn server_entry(
        &self,
        slot: u32,
        address: IpAddr,
        before: Option<&NodeEntry>,
    ) -> NodeEntry {
        let path = self.path(address, before);
        let mut entry = self.entry(slot, address, path).with_adjacent(path.direct);
        entry.flags |= NODE_SERVER;
        entry
    }

    fn path(&self, address: IpAddr, before: Option<&NodeEntry>) -> NodePath {
        self.paths.get(&address).copied().unwrap_or_else(|| {
            // After a restart the neighbour table has not been read yet. The previous agent's path
            // is still valid, and dropping it would take the node off the fast path.
            let before = before.filter(|entry| entry.address == address.into());
            NodePath {
                interface: before
                    .filter(|entry| entry.tunnel().is_none())
                    .map_or(self.uplink, |entry| entry.ifindex),
                mtu: before.map_or(self.mtu, |entry| entry.mtu),
                mac: before
                    .filter(|e| e.flags & NODE_RESOLVED != 0)
                    .map(|e| e.mac),
                direct: before.is_some_and(|e| e.flags & NODE_ADJACENT != 0),
            }
        })
    }

    fn entry(&self, id: u32, address: IpAddr, path: NodePath) -> NodeEntry {
        NodeEntry::new(
            id,
            address.into(),
            self.address.into(),
            path.interface,
            path.mtu,
            path.mac,
        )
        .by_interface(!self.has_one_uplink || path.interface != self.uplink)
    }

    /// Returns `config` with this node's own facts filled in.
    pub fn in_config(&self, config: Config) -> Config {
        let masqueraded = self.pod_ranges.iter().find(|range| range.is_ipv4());
        let (pod_prefix, pod_mask) = match masqueraded {
            Some(range) => (
                range.network().into(),
                Address::mask(96 + u32::from(range.prefix())),
            ),
            None => (Address::UNSPECIFIED, Address::UNSPECIFIED),
        };
        let config = self.flow_limits.in_config(config);
        let flags = config.flags & !(CONFIG_PORTS | CONFIG_REDIRECTS) | self.config_flags();
        Config {
            node_address: self.source(self.address),
            other_address: self.source(self.other_address.unwrap_or(self.address)),
            pod_prefix,
            pod_mask,
            uplink_ifindex: self.uplink,
            flags,
            ..config
        }
    }

    /// The shared address in the family of `own`, or else `own`.
    fn source(&self, own: IpAddr) -> Address {
        let mut shared = self.shared_addresses.iter().copied();
        let shared = shared.find(|shared| shared.is_ipv4() == own.is_ipv4());
        shared.unwrap_or(own).into()
    }

    /// The `CONFIG_*` flags that depend only on this node.
    pub fn config_flags(&self) -> u8 {
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        flag(self.has_ports, CONFIG_PORTS) | flag(self.has_redirects, CONFIG_REDIRECTS)
    }
}
