//! Reads the maps into an [`Observed`], the starting point of a plan.

use std::collections::BTreeMap;

use aya::Pod;
use aya::maps::lpm_trie::Key;
use fairlead_dataplane_common::{EndpointKey, FrontendKey, RouteKey, ServiceEntry, maps as names};
use fairlead_plan::action::Action;
use fairlead_plan::entries::{Load, Prefix, SourceRange, range_of};
use fairlead_plan::observed::Observed;
use fairlead_plan::tables::{cuckoo, lut};
use fairlead_types::{Generation, ServiceId};

use super::Tables;
use super::access::collect;
use super::error::Error;
use super::slots::Slots;

impl Tables {
    /// Reads all the map contents that planning needs.
    pub fn observe(&self) -> Result<Observed, Error> {
        let config = self
            .config
            .get(&0, 0)
            .map_err(Error::of("read", names::CONFIG))?;
        let meta = self
            .meta
            .get(&0, 0)
            .map_err(Error::of("read", names::META))?;
        let mut observed = Observed::default();
        observed.config = config;
        observed.generation = Generation(meta.generation);
        observed.backend_ids = collect(self.backend_ids.iter(), names::BACKEND_IDS)?;
        observed.node_addresses = collect(self.node_addresses.iter(), names::NODE_ADDRESSES)?;
        observed.node_ids = collect(self.node_ids.iter(), names::NODE_IDS)?;
        observed.vpcs = collect(self.vpcs.iter(), names::VPCS)?;
        observed.quic_servers = collect(self.quic_servers.iter(), names::QUIC_SERVERS)?;
        observed.next_hops = used(
            &self.next_hops,
            names::NEXT_HOPS,
            0,
            names::NEXT_HOPS_MAX,
            |hop| hop.flags != 0,
        )?;
        for router in self.routers.keys() {
            let EndpointKey { address, vpc } = router.map_err(Error::of("read", names::ROUTERS))?;
            observed.routers.insert((vpc, address));
        }
        for floating in self.floating.iter() {
            let (from, to) = floating.map_err(Error::of("read", names::FLOATING))?;
            let (from, to) = ((from.vpc, from.address), (to.vpc, to.address));
            observed.floating.insert(from, to);
        }
        let backends = used(
            &self.backends,
            names::BACKENDS,
            0,
            names::BACKENDS_MAX,
            |backend| backend.id != 0,
        )?;
        for (slot, entry) in backends {
            observed.backends.insert(slot, entry);
        }
        for (slot, entry) in used(&self.nodes, names::NODES, 0, names::NODES_MAX, |node| {
            node.id != 0
        })? {
            observed.record(&Action::WriteNode { slot, entry });
        }
        for bank in [0, 1] {
            let first = ServiceEntry::index(bank as u32, 0);
            let services = used(
                &self.services,
                names::SERVICES,
                first,
                names::SERVICES_MAX,
                |s| s.id != 0,
            )?;
            for (slot, entry) in services {
                observed.record(&Action::WriteService { bank, slot, entry });
            }
        }
        let frontends = |bank: u32| {
            self.frontends
                .read(
                    FrontendKey::index(bank, 0),
                    names::FRONTEND_BUCKETS as usize,
                )
                .map(cuckoo::Table::from_buckets)
                .map_err(Error::of("read", names::FRONTENDS))
        };
        observed.adopt_frontends([frontends(0)?, frontends(1)?]);
        for route in self.routes.iter() {
            let (key, entry) = route.map_err(Error::of("read", names::ROUTES))?;
            observed.routes.insert(prefix_of(&key), entry);
        }
        for prefix in self.vip_prefixes.iter() {
            let (key, _) = prefix.map_err(Error::of("read", names::VIP_PREFIXES))?;
            observed.vip_prefixes.insert(prefix_of(&key));
        }
        for range in self.source_ranges.iter() {
            let (key, _) = range.map_err(Error::of("read", names::SOURCE_RANGES))?;
            observed.source_ranges.insert(SourceRange {
                service: ServiceId(u32::from_be(key.data().service_be)),
                address: key.data().client,
                bits: key.prefix_len(),
            });
        }
        observed.guards = self
            .guards
            .read()
            .map_err(Error::of("read", names::GUARDS))?;
        observed.policies = self.observe_policies()?;
        let loads = used(&self.loads, names::LOADS, 0, names::BACKENDS_MAX, |load| {
            load.weight | load.elsewhere | load.next != 0
        })?;
        for (slot, entry) in loads {
            let load = Load {
                weight: entry.weight,
                elsewhere: entry.elsewhere,
                next: entry.next,
            };
            observed.loads.insert(slot, load);
        }
        let active: Vec<(u32, lut::Range)> = observed
            .services(observed.active())
            .iter()
            .map(|(slot, entry)| (slot, range_of(entry)))
            .collect();
        for (slot, range) in active {
            observed.adopt_table(slot, range, self.read_table(range)?);
        }
        Ok(observed)
    }
}

/// The elements of `first..first + count` that are in use, by their distance from `first`.
fn used<V: Pod>(
    slots: &Slots<V>,
    name: &'static str,
    first: u32,
    count: u32,
    in_use: impl Fn(&V) -> bool,
) -> Result<BTreeMap<u32, V>, Error> {
    let values = slots
        .read(first, count as usize)
        .map_err(Error::of("read", name))?;
    Ok((0..)
        .zip(values)
        .filter(|(_, value)| in_use(value))
        .collect())
}

fn prefix_of(key: &Key<RouteKey>) -> Prefix {
    let RouteKey { vpc_be, address } = key.data();
    Prefix {
        vpc: u32::from_be(vpc_be),
        address,
        bits: key.prefix_len(),
    }
}
