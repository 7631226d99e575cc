//! Chooses the services and backends that have series, and reads their counters.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;

use fairlead_dataplane_common::BackendStats;
use fairlead_metrics::Shown;
use fairlead_plan::desired::{Backend, Desired, inquiry};
use fairlead_types::{BackendId, ServiceId};

use super::traffic::Traffic;
use crate::Error;
use crate::state::State;

/// Each has 8 series.
const SERVICES_MAX: usize = 1_000;
/// Each has 3 series, or 4 with a health check.
const BACKENDS_MAX: usize = 2_000;

/// The slots whose counters are not zero. It may be a little old, because it only decides which get series.
#[derive(Debug)]
pub(crate) struct Activity {
    /// Service slots, with the sum of their own counts.
    pub(crate) services: Vec<(u32, u64)>,
    /// Backend slots, with the sum of their packets and connections.
    pub(crate) backends: Vec<(u32, u64)>,
}

/// The services and backends that have series.
#[derive(Debug)]
pub(crate) struct Selection {
    services: Shown<ServiceId>,
    backends: Shown<BackendId>,
}

impl Default for Selection {
    fn default() -> Self {
        Self {
            services: Shown::new(SERVICES_MAX),
            backends: Shown::new(BACKENDS_MAX),
        }
    }
}

impl Selection {
    /// Admits new services and backends, and reads the counters of all that are shown.
    ///
    /// This needs the state's lock throughout. A plan moves a removed backend's counts to its service, and a scrape in
    /// between would count them twice or not at all.
    pub(crate) fn read(&mut self, state: &State, activity: &Activity) -> Result<Traffic, Error> {
        let mut traffic = Traffic::default();
        // After a restart, nothing has a name until the first state arrives.
        let Some(desired) = &state.desired else {
            return Ok(traffic);
        };
        let (observed, tables) = (&state.observed, &state.loaded.tables);
        let checks = inquiry::server_checks(desired);
        let checked = checks.iter().filter_map(|check| {
            let service = desired.backends.get(&check.backend)?;
            Some((*service, check.backend))
        });
        let checked = Vec::from_iter(checked);
        traffic.omitted_services = self.admit_services(state, desired, activity, &checked);

        let mut totals = HashMap::new();
        for id in self.services.keys() {
            if let Some((slot, _)) = observed.service(*id) {
                totals.insert(slot, (*id, tables.stats_of_service(slot, [])?));
            }
        }
        // The owners include backends that have left the desired state, but still hold their slots.
        let mut of_backends = HashMap::new();
        for (slot, owner) in &observed.backend_owners {
            if let Some((_, total)) = totals.get_mut(owner) {
                let stats = tables.stats_of_backend(*slot)?;
                *total = total.plus_backend(&stats);
                of_backends.insert(*slot, stats);
            }
        }
        for (id, stats) in totals.values() {
            let Some(service) = desired.services.get(id) else {
                continue;
            };
            let ready = service.backends.iter().filter(|(id, backend)| {
                !backend.draining && backend.weight > 0 && !state.local.is_lapsed(**id)
            });
            traffic.add_service(&service.name, stats, ready.count());
        }

        let used = activity.backends.iter().filter_map(|(slot, count)| {
            of_backends.get(slot)?;
            let id = BackendId(observed.backends.get(*slot)?.id);
            desired.backends.contains_key(&id).then_some((id, *count))
        });
        let checked = (checked.iter())
            .filter(|(service, _)| self.services.contains(service))
            .map(|(_, backend)| (*backend, 0));
        let mut candidates = BTreeMap::from_iter(checked);
        candidates.extend(used);
        let exists = |id: &BackendId| desired.backends.contains_key(id);
        traffic.omitted_backends = self.backends.update(exists, candidates);
        for id in self.backends.keys() {
            // A server that is unhealthy or has drained has no slot.
            let slot = observed.backend_ids.get(&id.0);
            let stats = slot.and_then(|slot| of_backends.get(slot)).copied();
            add_backend(&mut traffic, state, *id, stats.unwrap_or_default());
        }
        Ok(traffic)
    }

    /// Returns how many services have no slot.
    fn admit_services(
        &mut self,
        state: &State,
        desired: &Desired,
        activity: &Activity,
        checked: &[(ServiceId, BackendId)],
    ) -> usize {
        let observed = &state.observed;
        let mut by_slot: HashMap<u32, u64> = activity.services.iter().copied().collect();
        for (slot, count) in &activity.backends {
            if let Some(owner) = observed.backend_owners.get(slot) {
                *by_slot.entry(*owner).or_default() += count;
            }
        }
        let exists = |id: &ServiceId| desired.services.contains_key(id);
        let entries = observed.services(observed.active()).iter();
        let used = entries
            .filter_map(|(slot, entry)| Some((ServiceId(entry.id), *by_slot.get(&slot)?)))
            .filter(|(id, _)| exists(id));
        let mut candidates = BTreeMap::from_iter(checked.iter().map(|(service, _)| (*service, 0)));
        candidates.extend(used);
        self.services.update(exists, candidates)
    }
}

fn add_backend(traffic: &mut Traffic, state: &State, id: BackendId, stats: BackendStats) {
    let found = state.desired.as_ref().and_then(|desired| {
        let service = desired.services.get(desired.backends.get(&id)?)?;
        Some((service, service.backends.get(&id)?))
    });
    let Some((service, backend)) = found else {
        return;
    };
    let Backend { address, port, .. } = *backend;
    let is_checked = service.health_check.is_some() && backend.is_outside();
    let is_healthy = is_checked.then(|| !state.local.unhealthy.contains(&id));
    let names = [
        service.name.clone(),
        backend.name.clone(),
        SocketAddr::new(address, port).to_string(),
    ];
    traffic.add_backend(names, &stats, is_healthy);
}
