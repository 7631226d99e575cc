//! The services that may sleep: their entries in `sleepers`, their held packets and their counters.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use fairlead_dataplane_common::hold::HeldPacket;
use fairlead_dataplane_common::{FrontendKey, SERVICE_HOLDS};
use fairlead_plan::desired::{Desired, Location, Scope, Service};
use fairlead_types::{BackendId, ServiceId};

use super::State;
use crate::Error;
use crate::kernel::sys;

/// How long a packet is held. A TCP client that still waits then sends its SYN again.
const HOLD_MAX: Duration = Duration::from_secs(60);

/// One port of a Service that may sleep, at one moment.
pub(crate) struct SleeperPort {
    pub(crate) service: Arc<Service>,
    /// Changes with each packet and each socket that this node gives to a backend.
    pub(crate) count: u64,
    /// The packets that wait. `None` unless one has asked to wake it.
    pub(crate) held: Option<u32>,
    /// The ids of its backends on this node.
    pub(crate) local: Vec<BackendId>,
}

impl State {
    /// Writes `sleepers` for the services in `scope`. Call it before their flags are in force.
    pub(super) fn follow_sleepers(
        &mut self,
        desired: &Desired,
        scope: &Scope,
    ) -> Result<(), Error> {
        let touched: Vec<ServiceId> = match scope {
            Scope::Services(touched) => touched.services.iter().copied().collect(),
            Scope::Everything => {
                let written = self.loaded.tables.sleeper_ids()?;
                self.sleepers.extend(written.into_iter().map(ServiceId));
                desired
                    .services
                    .keys()
                    .chain(&self.sleepers)
                    .copied()
                    .collect()
            }
        };
        for id in touched {
            match desired.services.get(&id).filter(|it| it.sleep.is_some()) {
                Some(service) => {
                    self.sleepers.insert(id);
                    if let Err(error) = self.loaded.tables.set_sleeper(id.0, cluster_ip(service)) {
                        tracing::warn!(
                            service = service.name,
                            error = &error as &dyn std::error::Error,
                            "too many ports may sleep: this node's own clients should use this one's ClusterIP"
                        );
                    }
                }
                None if self.sleepers.remove(&id) => self.loaded.tables.set_sleeper(id.0, None)?,
                None => {}
            }
        }
        Ok(())
    }

    /// Hands back the packets of services that are awake or gone, and drops those that have waited too long. Returns the
    /// Services that must wake.
    pub(crate) fn tend_held(&mut self) -> Result<BTreeSet<String>, Error> {
        let oldest = sys::coarse_now()
            .map_err(Error::Clock)?
            .saturating_sub(HOLD_MAX);
        let is_expired = |packet: &HeldPacket| Duration::from_nanos(packet.since_ns) < oldest;
        let mut wanted = BTreeSet::new();
        for (id, keys) in self.loaded.tables.waiting()? {
            let entry = self.observed.service(ServiceId(id));
            let holds = entry.is_some_and(|(_, entry)| entry.flags & SERVICE_HOLDS != 0);
            if holds {
                // The first state names the service, and must still find its request.
                let Some(desired) = &self.desired else {
                    continue;
                };
                let service = desired.services.get(&ServiceId(id));
                let sleep = service.and_then(|service| service.sleep.as_ref());
                wanted.extend(sleep.into_iter().flat_map(|it| it.services.iter().cloned()));
            }
            let is_due = |packet: &HeldPacket| !holds || is_expired(packet);
            for packet in self.loaded.tables.take_held(id, &keys, is_due)? {
                let expired_for = entry.filter(|_| is_expired(&packet)).map(|(slot, _)| slot);
                self.loaded.programs().release(&packet, expired_for)?;
            }
        }
        Ok(wanted)
    }

    /// The ports of the Services for which `is_wanted` holds.
    pub(crate) fn sleeper_ports(
        &self,
        is_wanted: impl Fn(&String) -> bool,
    ) -> Result<Vec<SleeperPort>, Error> {
        let (tables, mut ports) = (&self.loaded.tables, Vec::new());
        let Some(desired) = &self.desired else {
            return Ok(ports);
        };
        for id in &self.sleepers {
            let (Some(service), Some((slot, _))) =
                (desired.services.get(id), self.observed.service(*id))
            else {
                continue;
            };
            if !service
                .sleep
                .iter()
                .flat_map(|it| &it.services)
                .any(&is_wanted)
            {
                continue;
            }
            let backends = service.backends.keys();
            let slots = backends.filter_map(|id| self.observed.backend_ids.get(&id.0).copied());
            let stats = tables.stats_of_service(slot, slots)?;
            let local = service.backends.iter();
            let local =
                local.filter(|(_, backend)| matches!(desired.location(backend), Location::Here));
            ports.push(SleeperPort {
                service: Arc::clone(service),
                count: stats.packets.wrapping_add(stats.connections),
                held: tables.held_count(id.0),
                local: local.map(|(id, _)| *id).collect(),
            });
        }
        Ok(ports)
    }
}

/// The frontend at which the pods of a service's own VPC reach it.
fn cluster_ip(service: &Service) -> Option<FrontendKey> {
    let mut frontends = service.frontends.iter();
    let at = frontends.find(|at| !at.external && at.vpc == service.vpc)?;
    let address = at.address.ip().into();
    Some(FrontendKey::new(
        at.vpc.0,
        address,
        service.protocol,
        at.port.to_be(),
    ))
}
