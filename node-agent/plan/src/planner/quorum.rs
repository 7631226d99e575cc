//! Decides whether a service's own servers or its sorry server get new connections.

use std::collections::BTreeSet;

use fairlead_dataplane_common::SERVICE_BELOW_QUORUM;
use fairlead_types::{BackendId, ServiceId};

use super::Planner;
use crate::desired::Backend;

impl Planner<'_> {
    /// Finds the services that lack their quorum. The previous state comes from the maps.
    pub(super) fn plan_quorums(&mut self, touched: &BTreeSet<ServiceId>) {
        let desired = self.desired;
        for &id in touched {
            let Some(service) = desired.services.get(&id) else {
                continue;
            };
            let Some(quorum) = service.quorum else {
                continue;
            };
            let total = (service.backends.iter())
                .filter(|(id, one)| !one.is_sorry && !one.draining && !self.local.is_lapsed(**id))
                .map(|(_, one)| u64::from(one.weight))
                .sum();
            let before = self.observed.service(id);
            let was_met = before.is_none_or(|(_, entry)| entry.flags & SERVICE_BELOW_QUORUM == 0);
            if !quorum.is_met(total, was_met) {
                self.below_quorum.insert(id);
            }
        }
    }

    /// Whether the quorum keeps new connections from a backend. It keeps its open ones.
    pub(super) fn stands_by(&self, id: BackendId, backend: &Backend) -> bool {
        let is_below = !self.below_quorum.is_empty()
            && (self.desired.backends.get(&id))
                .is_some_and(|owner| self.below_quorum.contains(owner));
        backend.is_sorry != is_below
    }
}
