//! The parts of the desired state that come from this node instead of the control plane: its
//! additional addresses and its own services.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use fairlead_types::ServiceId;

use super::{DEFAULT_NETWORK, Desired, Node, Service, Touched};

/// The most additional addresses that serve node ports. Each address costs one frontend per node
/// port.
const FURTHER_MAX: usize = 16;

impl Desired {
    /// Records the host's addresses. One that is also a VIP counts only `with_vips`, and after all others. Its
    /// other ports then belong to the host.
    ///
    /// Call this only while the node has no [own services](Self::set_own_services), because their frontends would make
    /// the host's addresses count as VIPs.
    pub fn set_host_addresses(&mut self, addresses: &BTreeSet<IpAddr>, with_vips: bool) {
        let known: Vec<IpAddr> = self.nodes.values().flat_map(Node::addresses).collect();
        let translated: BTreeSet<IpAddr> = self.translated().collect();
        let further = addresses.difference(&translated).copied();
        let (vips, plain): (Vec<IpAddr>, Vec<IpAddr>) = further
            .filter(|address| !address.is_loopback() && !known.contains(address))
            .partition(|address| self.vips.contains_key(&(DEFAULT_NETWORK, *address)));
        let vips = vips.into_iter().filter(|_| with_vips);
        let further: BTreeSet<IpAddr> = plain.into_iter().chain(vips).take(FURTHER_MAX).collect();
        if *self.further != further {
            self.further = further.into();
        }
    }

    /// This node's addresses other than those that the cluster knows it by.
    pub fn further_addresses(&self) -> &BTreeSet<IpAddr> {
        &self.further
    }

    /// Whether a service is one of [this node's own](Self::set_own_services).
    pub(crate) fn is_own_service(&self, id: ServiceId) -> bool {
        self.own_services.contains(&id)
    }

    /// Replaces this node's own services. A frontend is left out if a service from the control
    /// plane already uses its address and port.
    pub fn set_own_services(&mut self, services: BTreeMap<ServiceId, Service>) {
        let ids = services.keys().copied().collect();
        let held = std::mem::replace(&mut self.own_services, Arc::new(ids));
        for &id in &*held {
            if let Some(before) = self.services.remove(&id) {
                self.release(id, &before);
            }
        }
        for (id, mut service) in services {
            let protocol = service.protocol;
            service.frontends.retain(|at| {
                let location = (at.vpc, at.address, protocol, at.port);
                let node_port = (at.address.is_ipv4(), protocol, at.port);
                !self.frontends.contains_key(&location) && !self.node_ports.contains_key(&node_port)
            });
            match self.check_claims(&service.name, &service, false) {
                Ok(_) => self.claim(id, Arc::new(service)),
                // Not expected: its frontends are free and its ids are unique.
                Err(error) => tracing::error!(%error, "a host port conflicts with a service"),
            }
        }
    }

    /// Adds to `touched` the node's own services that differ between `before` and this state.
    pub fn touch_own_services(&self, before: &Self, touched: &mut Touched) {
        let is_same = |one: &Self, other: &Self, id: &ServiceId| {
            one.services.get(id).map(|held| &**held) == other.services.get(id).map(|held| &**held)
        };
        for (one, other) in [(self, before), (before, self)] {
            for id in &*one.own_services {
                if let (false, Some(service)) = (is_same(one, other, id), one.services.get(id)) {
                    touched.add(*id, service);
                }
            }
        }
    }
}
