//! Changes that follow from time, sweeps, loads and health checks instead of a new desired state.

use std::collections::{BTreeSet, HashMap};

use fairlead_dataplane_common::{LUT_SETTLING, SERVICE_BELOW_QUORUM};
use fairlead_plan::action::Action;
use fairlead_plan::desired::{Desired, Limit, Scope};
use fairlead_plan::entries::{Load, range_of};
use fairlead_plan::observed::Content;
use fairlead_plan::sweep::{Rules, Swept};
use fairlead_plan::tables::moving::Seconds;
use fairlead_types::{BackendId, ServiceId};

use super::State;
use crate::Error;

/// The maximum number of services whose slot states advance in one step. This bounds the delay for
/// a concurrent change from the control plane.
const PROGRESS_MAX: usize = 1_000;

impl State {
    /// Advances drains, and the moving and settling slots of at most `services_max` services, by the time
    /// `now` and the flows that `swept` found. Returns the number of actions.
    pub(super) fn progress(
        &mut self,
        now: Seconds,
        swept: Option<&Swept>,
        services_max: usize,
    ) -> Result<usize, Error> {
        let Some(desired) = self.desired.clone() else {
            return Ok(0);
        };
        let over = self.drains.over(&desired, now);
        let mut services: BTreeSet<ServiceId> = over
            .symmetric_difference(&self.local.drained)
            .filter_map(|backend| desired.backends.get(backend).copied())
            .collect();
        services.extend(self.waiting(&desired, now, swept).take(services_max));
        if services.is_empty() {
            return Ok(0);
        }
        self.settle()?;
        if self.local.drained != over {
            self.local.drained = over;
            self.drain_ends.send_replace(());
        }
        let scope = Scope::Services(desired.touching(services));
        self.enter_at(now, &desired, scope, self.observed.generation, swept)
    }

    /// The services whose slot states can advance.
    fn waiting(
        &self,
        desired: &Desired,
        now: Seconds,
        swept: Option<&Swept>,
    ) -> impl Iterator<Item = ServiceId> {
        let active = self.observed.services(self.observed.active());
        self.observed.moving.iter().filter_map(move |slot| {
            let entry = active.get(*slot)?;
            let id = ServiceId(entry.id);
            let service = desired.services.get(&id)?;
            let table = self.observed.tables.get(&range_of(entry))?;
            let Content::Built(_, Some(moving)) = &table.content else {
                return None;
            };
            let is_swept =
                || swept.is_some_and(|swept| swept.hashes_since(id, moving.written()).is_some());
            let is_settling = || moving.count(LUT_SETTLING) > 0;
            (moving.is_due(now, service.history()) || is_settling() && is_swept()).then_some(id)
        })
    }

    /// The backends that count as removed, because they have drained or are unhealthy.
    pub(crate) fn lapsed(&self) -> BTreeSet<BackendId> {
        let local = &self.local;
        local.drained.union(&local.unhealthy).copied().collect()
    }

    /// The rules for the next sweep. `None` until the control plane sends a state.
    pub(crate) fn rules(&self) -> Option<Rules> {
        let active = self.observed.services(self.observed.active());
        let waiting = self
            .observed
            .moving
            .iter()
            .filter_map(|slot| active.get(*slot));
        Some(Rules {
            desired: self.desired.clone()?,
            lapsed: self.lapsed(),
            waiting: waiting
                .map(|entry| (ServiceId(entry.id), entry.flags))
                .collect(),
            began: self.now(),
        })
    }

    /// Writes a sweep's counts to the maps, then advances slot states and drains.
    pub(crate) fn take_sweep(&mut self, swept: Swept) -> Result<usize, Error> {
        for (slot, _) in self
            .observed
            .loads
            .iter()
            .filter(|(_, load)| load.weight > 0)
        {
            if let Some(backend) = self.observed.backends.get(*slot) {
                let id = BackendId(backend.id);
                let mut counted = swept.connections.get(&id).copied().unwrap_or(0);
                if let Some(limit) = self.limit(id) {
                    let held = self.loaded.tables.load(*slot)?.connections;
                    counted = limit.corrected(held, counted);
                }
                self.loaded.tables.set_connections(*slot, counted)?;
            }
        }
        let active = self.observed.services(self.observed.active());
        let counts = active.iter().map(|(slot, entry)| {
            let counted = swept.tracked.get(&ServiceId(entry.id));
            (slot, counted.copied().unwrap_or(0))
        });
        let counts = counts.collect();
        self.loaded.tables.set_flow_counts(swept.flows, &counts)?;
        let actions = self.progress(self.now(), Some(&swept), PROGRESS_MAX);
        self.swept = swept.without_hashes();
        actions
    }

    fn limit(&self, id: BackendId) -> Option<Limit> {
        let desired = self.desired.as_ref()?;
        let service = desired.services.get(desired.backends.get(&id)?)?;
        service.backends.get(&id)?.limit
    }

    pub(crate) fn is_below_quorum(&self, id: ServiceId) -> bool {
        let held = self.observed.service(id);
        held.is_some_and(|(_, entry)| entry.flags & SERVICE_BELOW_QUORUM != 0)
    }

    /// The backends' connection counts on this node, for services whose scheduler uses them.
    pub(crate) fn connections(&self) -> &HashMap<BackendId, u32> {
        &self.swept.connections
    }

    /// Records the backends' connection counts on other nodes, and writes them to `loads`.
    pub(crate) fn set_loads_elsewhere(
        &mut self,
        loads: impl IntoIterator<Item = (BackendId, u32)>,
    ) -> Result<(), Error> {
        let mut actions = Vec::new();
        for (id, elsewhere) in loads {
            if elsewhere == 0 {
                self.local.loads_elsewhere.remove(&id);
            } else {
                self.local.loads_elsewhere.insert(id, elsewhere);
            }
            if let Some(&slot) = self.observed.backend_ids.get(&id.0)
                && let Some(&held) = self.observed.loads.get(&slot)
                && held.weight > 0
            {
                let load = Load { elsewhere, ..held };
                actions.push(Action::WriteLoad { slot, load });
            }
        }
        self.execute(&actions)
    }

    /// Records the unhealthy real servers, and leaves them out of their services' tables. Returns
    /// the number of actions.
    pub(crate) fn set_unhealthy(&mut self, unhealthy: BTreeSet<BackendId>) -> Result<usize, Error> {
        let before = std::mem::replace(&mut self.local.unhealthy, unhealthy);
        let Some(desired) = self.desired.clone() else {
            return Ok(0);
        };
        let services: BTreeSet<ServiceId> = before
            .symmetric_difference(&self.local.unhealthy)
            .filter_map(|backend| desired.backends.get(backend).copied())
            .collect();
        if services.is_empty() {
            return Ok(0);
        }
        self.settle()?;
        let quorums = Vec::from_iter(services.iter().map(|&id| (id, self.is_below_quorum(id))));
        let scope = Scope::Services(desired.touching(services));
        let actions = self.enter(&desired, scope, self.observed.generation)?;
        for (id, was_below) in quorums {
            let service = &desired.services[&id].name;
            match (was_below, self.is_below_quorum(id)) {
                (false, true) => tracing::warn!(service, "a service has lost its quorum"),
                (true, false) => tracing::info!(service, "a service has its quorum again"),
                (false, false) | (true, true) => {}
            }
        }
        Ok(actions)
    }
}
