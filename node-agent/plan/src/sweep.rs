//! The decisions of a sweep: how long flow entries live, and how the remaining ones are counted.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use fairlead_dataplane_common::{
    AffinityEntry, AffinityKey, FLOW_CLOSING, FLOW_DATAGRAMS, FLOW_GUESSED, FLOW_OPENING, FlowKey,
    SERVICE_AFFINITY, SERVICE_DESTINATION_HASH, SERVICE_SOURCE_HASH, ServiceEntry, TrackEntry,
    hash,
};
use fairlead_types::{BackendId, ServiceId};

use crate::desired::{Desired, Service, Timeouts};
use crate::tables::moving::Seconds;

/// The inputs of a sweep.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// The desired state that the maps hold.
    pub desired: Desired,
    /// Backends that count as removed, because they have drained or are unhealthy.
    pub lapsed: BTreeSet<BackendId>,
    /// Services whose tables are waiting for flow entries to expire, with their `SERVICE_*` flags.
    pub waiting: HashMap<ServiceId, u32>,
    /// The sweep's start time.
    pub began: Seconds,
}

impl Rules {
    /// How long an entry lives after its last packet.
    pub fn lifetime(&self, entry: &TrackEntry) -> Duration {
        let Some(service) = self.desired.services.get(&ServiceId(entry.service)) else {
            // Do not expire it at once: the service may be newer than these rules.
            return Timeouts::default().closing;
        };
        let timeouts = &service.timeouts;
        let lifetime = match entry.state {
            FLOW_OPENING => Timeouts::OPENING,
            FLOW_CLOSING => timeouts.closing,
            FLOW_DATAGRAMS => timeouts.datagrams,
            _ => timeouts.established,
        };
        if self.is_gone(service, entry.backend) {
            lifetime.min(timeouts.closing)
        } else {
            lifetime
        }
    }

    /// How long an affinity entry lives after its last packet; zero if its service or backend is
    /// gone.
    pub fn affinity_lifetime(&self, key: &AffinityKey, entry: &AffinityEntry) -> Duration {
        let service = self.desired.services.get(&ServiceId(key.service));
        service
            .filter(|service| !self.is_gone(service, entry.backend))
            .and_then(|service| service.affinity)
            .unwrap_or_default()
    }

    fn is_gone(&self, service: &Service, backend: u32) -> bool {
        let id = BackendId(backend);
        !service.backends.contains_key(&id) || self.lapsed.contains(&id)
    }

    fn counts_connections(&self, service: u32) -> bool {
        let service = self.desired.services.get(&ServiceId(service));
        service.is_some_and(|service| service.counts_connections())
    }

    /// The hash by which the programs find a flow's slot in the table of a service with `flags`.
    fn table_hash(&self, service: ServiceId, flags: u32, flow: &FlowKey) -> u32 {
        let seed = &self.desired.seed;
        if flags & SERVICE_AFFINITY != 0 {
            let service = self.desired.services.get(&service);
            let (ipv4, ipv6) = service.map_or((32, 128), |service| service.affinity_prefixes);
            let masks = ServiceEntry {
                affinity: ServiceEntry::pack_affinity(0, ipv4, ipv6),
                ..ServiceEntry::default()
            };
            hash::source(seed, flow.vpc, &masks.affinity_client(&flow.source))
        } else if flags & SERVICE_SOURCE_HASH != 0 {
            hash::source(seed, flow.vpc, &flow.source)
        } else if flags & SERVICE_DESTINATION_HASH != 0 {
            hash::destination(seed, flow.vpc, &flow.destination)
        } else {
            hash::flow(seed, flow)
        }
    }
}

/// The result of a sweep.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Swept {
    /// The sweep's start time.
    pub began: Seconds,
    /// The number of remaining flow entries.
    pub flows: usize,
    /// Those of them that a flood of single TCP segments could have left: SYNs that nothing
    /// followed, and lone segments from the middle of a connection.
    pub unconfirmed: usize,
    /// The number of removed flow entries.
    pub removed: usize,
    /// The number of entries that the sweep found in `nat`.
    pub translations: usize,
    /// The same for `affinity`.
    pub affinities: usize,
    /// The same for `snat_in`.
    pub masqueraded: usize,
    /// The number of remaining entries per service. Services without entries are omitted.
    pub tracked: HashMap<ServiceId, u32>,
    /// The number of open connections per backend, if its scheduler counts them. Backends without
    /// connections are omitted.
    pub connections: HashMap<BackendId, u32>,
    /// The table hashes of all tracked flows of each waiting service.
    hashes: HashMap<ServiceId, Vec<u32>>,
}

impl Swept {
    /// Starts a sweep by `rules`, with nothing counted yet.
    pub fn new(rules: &Rules) -> Self {
        Self {
            began: rules.began,
            hashes: rules.waiting.keys().map(|id| (*id, Vec::new())).collect(),
            ..Self::default()
        }
    }

    /// The table hashes of a waiting service's tracked flows. Returns `None` if the service was not
    /// waiting, or if the sweep may have begun before all programs saw the table written at
    /// `written`.
    pub fn hashes_since(&self, service: ServiceId, written: Seconds) -> Option<&[u32]> {
        if self.began <= written.saturating_add(1) {
            return None;
        }
        self.hashes.get(&service).map(Vec::as_slice)
    }

    /// The counts alone. The hashes may take megabytes.
    pub fn without_hashes(self) -> Self {
        Self {
            hashes: HashMap::new(),
            ..self
        }
    }

    /// Counts a flow entry that the sweep keeps.
    pub fn count(&mut self, rules: &Rules, entry: &TrackEntry) {
        self.flows += 1;
        let is_lone = entry.flags & FLOW_GUESSED != 0 && entry.packets <= 1;
        self.unconfirmed += usize::from(entry.state == FLOW_OPENING || is_lone);
        if entry.state != FLOW_CLOSING && rules.counts_connections(entry.service) {
            *self
                .connections
                .entry(BackendId(entry.backend))
                .or_default() += 1;
        }
        let service = ServiceId(entry.service);
        *self.tracked.entry(service).or_default() += 1;
        if let Some(flags) = rules.waiting.get(&service)
            && let Some(hashes) = self.hashes.get_mut(&service)
        {
            hashes.push(rules.table_hash(service, *flags, &entry.flow));
        }
    }

    /// A sweep that started at `began` and found these hashes for the waiting services.
    #[cfg(test)]
    pub(crate) fn of(began: Seconds, hashes: &[(ServiceId, &[u32])]) -> Self {
        Self {
            began,
            hashes: hashes.iter().map(|(id, of)| (*id, of.to_vec())).collect(),
            ..Self::default()
        }
    }
}
