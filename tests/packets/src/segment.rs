//! Configures a [`World`]'s uplink and the hosts on its segment.

use std::net::{IpAddr, SocketAddr};

use fairlead_dataplane_common::{
    Address, BACKEND_ACTIVE, BACKEND_SERVER, BackendEntry, ConflictEntry, Counter,
    FRONTEND_ANNOUNCED, FrontendKey, NODE_ADJACENT, NODE_SERVER, NodeEntry, ServiceEntry,
    UplinkEntry,
};

use crate::frame::OWN_MAC;
use crate::{NODE_1, NODE_1_V6, World};

/// The loopback, which `BPF_PROG_TEST_RUN` reports as the ingress interface.
const UPLINK: u32 = 1;

impl World {
    /// Writes the uplink's entry, with an MTU of `mtu` bytes.
    pub fn set_uplink(&mut self, mtu: u32) {
        let entry = UplinkEntry {
            mac: OWN_MAC,
            flags: 0,
            mtu,
        };
        self.tables
            .uplinks
            .insert(&UPLINK, &entry, 0)
            .expect("write the uplink");
    }

    /// Gives the node an IPv6 address in addition to its IPv4 address.
    pub fn add_node_v6(&mut self) {
        let mut config = self.tables.config.get(&0, 0).expect("read config");
        config.other_address = NODE_1_V6.into();
        self.tables.config.set(0, &config, 0).expect("write config");
    }

    /// Routes the node or server in `slot` through the interface `ifindex`, as on a node with several uplinks.
    pub fn set_interface(&mut self, slot: u32, ifindex: u32) {
        let mut node: NodeEntry = self.tables.nodes.get(slot).expect("read the node");
        node.ifindex = ifindex;
        self.tables
            .nodes
            .set(slot, node.by_interface(true))
            .expect("write the node");
    }

    /// Adds a real server in node slot and backend slot `slot`, with the backend id `slot` + 100. `mac` is the
    /// server's address, or `None` while it is unresolved.
    pub fn add_server(&mut self, slot: u32, server: SocketAddr, mac: Option<[u8; 6]>) {
        let address = Address::from(server.ip());
        let mut node = NodeEntry::new(slot, address, NODE_1.into(), UPLINK, 1500, mac);
        node.flags |= NODE_SERVER | NODE_ADJACENT;
        self.tables.nodes.set(slot, node).expect("write the server");
        let backend = BackendEntry {
            address,
            id: 100 + slot,
            node: slot,
            vpc: 0,
            port_be: server.port().to_be(),
            state: BACKEND_ACTIVE,
            flags: BACKEND_SERVER,
        };
        self.tables
            .backends
            .set(slot, backend)
            .expect("write the backend");
    }

    /// Sets flags of the service in `slot`.
    pub fn set_flags(&mut self, slot: u32, flags: u32) {
        self.change_flags(slot, |held| held | flags);
    }

    /// Clears flags of the service in `slot`.
    pub fn clear_flags(&mut self, slot: u32, flags: u32) {
        self.change_flags(slot, |held| held & !flags);
    }

    fn change_flags(&mut self, slot: u32, change: impl FnOnce(u32) -> u32) {
        let index = ServiceEntry::index(0, slot);
        let mut entry: ServiceEntry = self.tables.services.get(index).expect("read the service");
        entry.flags = change(entry.flags);
        self.tables
            .services
            .set(index, entry)
            .expect("write the service");
    }

    /// Makes this node announce `vip`, which must already have an entry.
    pub fn announce(&mut self, vip: IpAddr) {
        self.add_flags(vip, FRONTEND_ANNOUNCED);
    }

    /// Keeps the uplink at `position` from answering for `vip`. The world's own is the first.
    pub fn mute(&mut self, vip: IpAddr, position: usize) {
        let uplink = UplinkEntry {
            flags: UplinkEntry::flags_at(position),
            ..UplinkEntry::default()
        };
        self.add_flags(vip, uplink.muting_flag());
    }

    fn add_flags(&mut self, vip: IpAddr, flags: u32) {
        let key = FrontendKey::of_address(0, vip.into());
        for bucket in key.buckets() {
            let index = FrontendKey::index(0, bucket);
            let mut content = self.tables.frontends.get(index).expect("read the bucket");
            for entry in &mut content.entries {
                if entry.key == key {
                    entry.flags |= flags;
                }
            }
            self.tables
                .frontends
                .set(index, content)
                .expect("write the bucket");
        }
    }

    /// The other host that was seen to announce `vip`.
    pub fn conflict(&self, vip: IpAddr) -> Option<ConflictEntry> {
        self.tables.conflicts.get(&Address::from(vip), 0).ok()
    }

    /// How often `counter` was counted, on all CPUs.
    pub fn counter(&self, counter: Counter) -> u64 {
        let counts = self
            .tables
            .counters
            .get(&(counter as u32), 0)
            .expect("read the counter");
        counts.iter().sum()
    }
}
