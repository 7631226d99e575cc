use std::net::{IpAddr, Ipv4Addr};

use aya::maps::lpm_trie::Key;
use fairlead_dataplane_common::flow_table::WAYS;
use fairlead_dataplane_common::{
    Address, BACKEND_ACTIVE, BackendEntry, CONFIG_VIP_PREFIXES, Config, DropReason, DropSample,
    DropSampleKey, FORMERS_PER_SLOT, FRONTEND_ADDRESS, FRONTEND_EXTERNAL, FlowCount, FlowKey,
    FrontendKey, RouteKey, ServiceDropKey, ServiceEntry, SourceRangeKey, TrackEntry, VipPrefix,
    hash, mac,
};

use crate::frame::SYN;
use crate::world::SEED;
use crate::{CLIENT, CLIENT_V6, Outcome, VIP, VIP_V6, World, frame, frame_v6};

/// A service as a test wants it in the maps.
#[derive(Clone, Copy, Default)]
pub struct Service<'a> {
    /// IP protocol number.
    pub protocol: u8,
    /// Its port at the VIPs.
    pub port: u16,
    /// The elements of its table: a backend slot each, with the slot's state in the upper bits.
    pub table: &'a [u32],
    /// The elements of its local list.
    pub local: &'a [u32],
    /// The backend slots of its base table.
    pub base: &'a [u32],
    /// Backend slots of the former owners of each slot, [`FORMERS_PER_SLOT`] of each.
    pub formers: &'a [u32],
    /// `SERVICE_*`.
    pub flags: u32,
    /// With `SERVICE_AFFINITY`. With `SERVICE_QUIC`, the layout of its connection ids.
    pub affinity_seconds: u32,
    /// `FRONTEND_*` beside [`FRONTEND_EXTERNAL`].
    pub frontend_flags: u32,
}

impl World {
    /// Adds a service at [`VIP`] and [`VIP_V6`] both, and returns its slot.
    pub fn add(&mut self, service: &Service<'_>) -> u32 {
        let slot = self.services_used;
        self.services_used += 1;
        self.change(slot, service);
        for vip in [Address::from(VIP), VIP_V6.into()] {
            let key = FrontendKey::new(0, vip, service.protocol, service.port.to_be());
            self.add_frontend(key, slot, FRONTEND_EXTERNAL | service.frontend_flags);
        }
        slot
    }

    /// Makes a prefix a VIP of the service in `slot`, at this port and protocol. `bits` is the length of `network`,
    /// out of 128.
    pub fn add_prefix(
        &mut self,
        network: IpAddr,
        bits: u32,
        (protocol, port): (u8, u16),
        slot: u32,
    ) {
        let network = Address::from(network);
        let prefix = VipPrefix {
            network,
            length: bits,
        };
        let route_key = RouteKey {
            vpc_be: 0,
            address: network,
        };
        let route_key = Key::new(prefix.bits(), route_key);
        if self.tables.vip_prefixes.get(&route_key, 0).is_err() {
            let itself = FrontendKey::of_address(0, network).at_prefix(&prefix);
            self.add_frontend(itself, 0, FRONTEND_ADDRESS);
        }
        self.tables
            .vip_prefixes
            .insert(&route_key, &prefix, 0)
            .expect("write the prefix");
        let config = self.tables.config.get(&0, 0).expect("read config");
        let config = Config {
            flags: CONFIG_VIP_PREFIXES,
            ..config
        };
        self.tables.config.set(0, &config, 0).expect("write config");
        let key = FrontendKey::new(0, network, protocol, port.to_be());
        self.add_frontend(key.at_prefix(&prefix), slot, FRONTEND_EXTERNAL);
    }

    /// Replaces the service in `slot`. Like the agent, it first writes the new tables beside the old ones.
    pub fn change(&mut self, slot: u32, service: &Service<'_>) {
        let offset = self.lut_used;
        let (table, local) = (service.table, service.local);
        let elements = [table, local, service.base, service.formers].concat();
        self.lut_used += elements.len() as u32;
        self.tables
            .lut
            .write(offset, &elements)
            .expect("write the tables");
        let entry = ServiceEntry {
            lut_offset: offset,
            lut_length: table.len() as u32,
            local_length: local.len() as u32,
            id: slot + 1,
            flags: service.flags,
            base_length: service.base.len() as u32,
            former_length: service.formers.len() as u32 / FORMERS_PER_SLOT,
            affinity: service.affinity_seconds,
        };
        self.tables
            .services
            .set(ServiceEntry::index(0, slot), entry)
            .expect("write the service");
    }

    /// Puts a backend with the id `slot` + 100 into `slot`, on the node in slot `node`.
    pub fn add_backend(&mut self, slot: u32, node: u32) {
        let address = Ipv4Addr::new(10, 244, node as u8 + 1, slot as u8);
        self.set_backend(
            slot,
            BackendEntry {
                address: address.into(),
                id: 100 + slot,
                node,
                vpc: 0,
                port_be: 8080_u16.to_be(),
                state: BACKEND_ACTIVE,
                flags: 0,
            },
        );
        self.tables
            .backend_ids
            .insert(&(100 + slot), &slot, 0)
            .expect("write its id");
    }

    /// Allows a source range for the service with this id. With [`SourceRangeKey::TUNNELS`] as the id, the range may
    /// send tunnelled packets to VIPs. `bits` is the length of `network`, out of 128.
    pub fn allow_source(&mut self, service: u32, network: Address, bits: u32) {
        let range = SourceRangeKey {
            service_be: service.to_be(),
            client: network.masked(&Address::mask(bits)),
        };
        self.tables
            .source_ranges
            .insert(&Key::new(32 + bits, range), &0, 0)
            .expect("write the range");
    }

    /// The backend in `slot`.
    pub fn backend(&self, slot: u32) -> BackendEntry {
        self.tables.backends.get(slot).expect("read the backend")
    }

    /// Puts a backend into `slot`.
    pub fn set_backend(&mut self, slot: u32, backend: BackendEntry) {
        self.tables
            .backends
            .set(slot, backend)
            .expect("write the backend");
    }

    /// Gives the backend in `slot` another state.
    pub fn set_state(&mut self, slot: u32, state: u8) {
        let backend = self.backend(slot);
        self.set_backend(slot, BackendEntry { state, ..backend });
    }

    /// Puts other flags in the entry of the backend in `slot`.
    pub fn set_backend_flags(&mut self, slot: u32, flags: u8) {
        let backend = self.backend(slot);
        self.set_backend(slot, BackendEntry { flags, ..backend });
    }

    /// The flow entry of `flow`.
    pub fn flow(&self, flow: &FlowKey) -> Option<TrackEntry> {
        let entry = self.tables.flows.get(key_of(flow));
        entry
            .expect("read a flow entry")
            .filter(|entry| entry.flow == *flow)
    }

    /// Simulates a hash collision: stores another flow, with the backend in `slot`, under the key of `flow`.
    pub fn track_another(&mut self, flow: &FlowKey, slot: u32) {
        let entry = TrackEntry {
            backend: self.backend(slot).id,
            backend_slot: slot,
            flow: FlowKey {
                source_port_be: !flow.source_port_be,
                ..*flow
            },
            ..TrackEntry::default()
        };
        let written = self.tables.flows.insert(key_of(flow), entry);
        written.expect("write a flow entry");
    }

    /// Fills the bucket of `flow` with the entries of other flows, and returns their keys.
    pub fn fill_bucket(&mut self, flow: &FlowKey) -> Vec<u64> {
        // The key's upper half selects the bucket, and its lowest bits the tag.
        let key = key_of(flow);
        let others: Vec<u64> = (1..=u64::from(WAYS)).map(|n| key ^ n << 12).collect();
        for other in &others {
            let written = self.tables.flows.insert(*other, TrackEntry::default());
            written.expect("write a flow entry");
        }
        others
    }

    /// Removes the entry of `flow`, or of [another flow](Self::track_another) with its hash.
    ///
    /// # Panics
    /// There is no such entry.
    pub fn forget(&mut self, flow: &FlowKey) {
        let removed = self.tables.flows.remove_if(key_of(flow), |_| true);
        assert!(removed.expect("remove a flow entry"), "it was tracked");
    }

    /// The number of flow entries.
    pub fn flows(&self) -> usize {
        self.tables
            .flows
            .all()
            .expect("read the flow entries")
            .len()
    }

    /// Sets the limits on new flow entries: the rate per window, and a service's percentage of the space that the
    /// others leave free. 0 means no limit.
    pub fn limit_tracking(&mut self, per_window: u32, share_percent: u8) {
        let config = self.tables.config.get(&0, 0).expect("read config");
        let config = Config {
            entries_per_window: per_window,
            service_share_percent: share_percent,
            ..config
        };
        self.tables.config.set(0, &config, 0).expect("write config");
    }

    /// The counters of flow entries for the service in `slot`.
    pub fn flow_count(&self, slot: u32) -> FlowCount {
        let index = FlowCount::of_service(slot);
        self.tables
            .flow_counts
            .get(index)
            .expect("read the flow counts")
    }

    /// The counted number of flow entries of the service in `slot`.
    pub fn tracked(&self, slot: u32) -> u32 {
        self.flow_count(slot).flows
    }

    /// Packets of the service in `slot` that were dropped for `reason`.
    pub fn service_drops(&self, service: u32, reason: DropReason) -> u64 {
        let reason = reason as u32;
        match self
            .tables
            .service_drops
            .get(&ServiceDropKey { service, reason }, 0)
        {
            Ok(counts) => counts.iter().sum(),
            Err(_) => 0,
        }
    }

    /// The last packet that was dropped for `reason`, of the service in this slot. `None` selects packets whose
    /// service was not known.
    pub fn sample(&self, service: Option<u32>, reason: DropReason) -> Option<DropSample> {
        let key = DropSampleKey {
            service: service.map_or(0, |slot| slot + 1),
            reason: reason as u32,
        };
        self.tables.drop_samples.get(&key, 0).ok()
    }
}

/// A client of one family, and the VIP it talks to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Client {
    /// [`CLIENT`] and [`VIP`].
    V4,
    /// [`CLIENT_V6`] and [`VIP_V6`].
    V6,
}

impl Client {
    /// Both.
    pub const ALL: [Self; 2] = [Self::V4, Self::V6];

    /// A segment of TCP from `port` to `to` of the VIP.
    pub fn tcp(self, port: u16, to: u16, flags: u8) -> Vec<u8> {
        let payload: &[u8] = if flags & SYN != 0 { b"" } else { b"data" };
        match self {
            Self::V4 => frame::tcp((CLIENT, port), (VIP, to), flags, payload),
            Self::V6 => frame_v6::tcp((CLIENT_V6, port), (VIP_V6, to), flags, payload),
        }
    }

    /// A datagram from `port` to `to` of the VIP.
    pub fn udp(self, port: u16, to: u16) -> Vec<u8> {
        match self {
            Self::V4 => frame::udp((CLIENT, port), (VIP, to), b"data"),
            Self::V6 => frame_v6::udp((CLIENT_V6, port), (VIP_V6, to), b"data"),
        }
    }

    /// The flow of such packets.
    pub fn flow(self, protocol: u8, port: u16, to: u16) -> FlowKey {
        let (source, destination): (IpAddr, IpAddr) = match self {
            Self::V4 => (CLIENT.into(), VIP.into()),
            Self::V6 => (CLIENT_V6.into(), VIP_V6.into()),
        };
        FlowKey {
            source: source.into(),
            destination: destination.into(),
            source_port_be: port.to_be(),
            destination_port_be: to.to_be(),
            protocol,
            ..FlowKey::default()
        }
    }

    /// Its own address.
    pub fn address(self) -> Address {
        match self {
            Self::V4 => CLIENT.into(),
            Self::V6 => CLIENT_V6.into(),
        }
    }
}

impl Outcome {
    /// The backend that an encapsulated packet names, over IPv4.
    pub fn named(&self) -> Option<u32> {
        let label = self.frame.get(50..56)?;
        mac::backend_of(label.try_into().expect("six bytes"))
    }
}

/// A flow's key in the flow table and in the filter of recent flows.
pub fn key_of(flow: &FlowKey) -> u64 {
    hash::wide(&SEED, flow)
}
