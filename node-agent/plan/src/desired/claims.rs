//! Records which service owns each frontend, node port and backend, and refuses conflicting claims.

use std::collections::BTreeSet;
use std::sync::Arc;

use fairlead_types::ServiceId;

use super::field::invalid;
use super::{
    Desired, Frontend, FrontendAt, FrontendOwner, Invalid, Service, count_down, count_up,
    range_text, single,
};

impl Desired {
    /// Fails if one of a service's frontends, node ports or backends conflicts with an existing claim.
    /// With `may_displace`, a frontend inside the cluster prevails over external ones, and the result
    /// lists the services that must go.
    pub(super) fn check_claims(
        &self,
        at: &str,
        service: &Service,
        may_displace: bool,
    ) -> Result<BTreeSet<ServiceId>, Invalid> {
        let (mut own, mut displaced) = (BTreeSet::new(), BTreeSet::new());
        for (index, (location, frontend)) in service.locations().zip(&service.frontends).enumerate()
        {
            let is_free = match self.frontends.get(&location) {
                None => true,
                Some(held) if held.external && frontend.external => true,
                Some(held) if held.external && may_displace => {
                    displaced.insert(held.service);
                    displaced.extend(self.waiting_for(location).map(|other| other.service));
                    true
                }
                Some(_) => false,
            };
            if !is_free || !own.insert(location) {
                let Frontend { address, port, .. } = frontend;
                let address = range_text(*address);
                return Err(invalid(
                    &format!("{at}.frontends[{index}]"),
                    format!("{address} port {port} is given twice"),
                ));
            }
        }
        for location in service.node_port_locations() {
            if let Some(other) = self.node_ports.get(&location) {
                return Err(invalid(
                    &format!("{at}.node_port"),
                    format!("{} is service {other}'s as well", location.2),
                ));
            }
        }
        for backend in service.backends.keys() {
            if let Some(other) = self.backends.get(backend) {
                return Err(invalid(
                    &format!("{at}.backends"),
                    format!("id {backend} is service {other}'s as well"),
                ));
            }
        }
        Ok(displaced)
    }

    /// Adds a service that has passed [`Self::check_claims`], and records its claims.
    pub(super) fn claim(&mut self, id: ServiceId, service: Arc<Service>) {
        for vpc in service.networks() {
            count_up(&mut self.networks, vpc);
        }
        if service.keeps_client_address {
            self.keeping_clients.insert(id);
        }
        if service.is_own_server {
            self.self_served.insert(id);
        }
        for (location, frontend) in service.locations().zip(&service.frontends) {
            let owner = FrontendOwner {
                service: id,
                external: frontend.external,
            };
            self.claim_frontend(location, owner);
            self.port_blocks += usize::from(frontend.is_block);
            if frontend.external {
                match single(frontend.address) {
                    Some(address) => count_up(&mut self.vips, (frontend.vpc, address)),
                    None => count_up(&mut self.vip_prefixes, (frontend.vpc, frontend.address)),
                }
            }
        }
        for location in service.node_port_locations() {
            self.node_ports.insert(location, id);
        }
        for backend in service.backends.keys() {
            self.backends.insert(*backend, id);
        }
        for server in service.servers() {
            count_up(&mut self.servers, server);
        }
        self.services.insert(id, service);
    }

    /// Different services may share an external address and port: the lowest id owns the frontend,
    /// and the next takes over when the owner is removed.
    fn claim_frontend(&mut self, location: FrontendAt, owner: FrontendOwner) {
        let Some(held) = self.frontends.insert(location, owner) else {
            return;
        };
        let (first, other) = if held.service < owner.service {
            (held, owner)
        } else {
            (owner, held)
        };
        self.frontends.insert(location, first);
        self.contested.insert((location, other.service), other);
    }

    /// The services that wait for an external frontend, the next owner first.
    fn waiting_for(&self, location: FrontendAt) -> impl Iterator<Item = FrontendOwner> {
        let waiting = self.contested.range((location, ServiceId(0))..);
        waiting
            .take_while(move |((at, _), _)| *at == location)
            .map(|(_, owner)| *owner)
    }

    fn release_frontend(&mut self, location: FrontendAt, id: ServiceId) {
        if self.contested.remove(&(location, id)).is_some() {
            return;
        }
        self.frontends.remove(&location);
        let heir = self.waiting_for(location).next();
        if let Some(heir) = heir {
            self.contested.remove(&(location, heir.service));
            self.frontends.insert(location, heir);
        }
    }

    pub(super) fn release(&mut self, id: ServiceId, service: &Service) {
        for vpc in service.networks() {
            count_down(&mut self.networks, vpc);
        }
        self.keeping_clients.remove(&id);
        self.self_served.remove(&id);
        for (location, frontend) in service.locations().zip(&service.frontends) {
            self.release_frontend(location, id);
            self.port_blocks -= usize::from(frontend.is_block);
            if frontend.external {
                match single(frontend.address) {
                    Some(address) => count_down(&mut self.vips, (frontend.vpc, address)),
                    None => count_down(&mut self.vip_prefixes, (frontend.vpc, frontend.address)),
                }
            }
        }
        for location in service.node_port_locations() {
            self.node_ports.remove(&location);
        }
        for backend in service.backends.keys() {
            self.backends.remove(backend);
        }
        for server in service.servers() {
            count_down(&mut self.servers, server);
        }
    }
}
