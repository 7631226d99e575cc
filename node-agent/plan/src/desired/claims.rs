//! Records which service owns each frontend, node port and backend, and refuses conflicting claims.

use fairlead_types::ServiceId;

use super::field::invalid;
use super::{
    Answer, Desired, Frontend, FrontendAt, Invalid, Service, count_down, count_up, range_text,
    single,
};

impl Desired {
    /// Records a service's frontends, node ports and backends. Fails if one of them conflicts with
    /// an existing claim.
    pub(super) fn claim(
        &mut self,
        at: &str,
        id: ServiceId,
        service: &Service,
    ) -> Result<(), Invalid> {
        for vpc in service.networks() {
            count_up(&mut self.networks, vpc);
        }
        for (index, (place, frontend)) in service.places().zip(&service.frontends).enumerate() {
            let answer = Answer {
                service: id,
                external: frontend.external,
            };
            if !self.claim_frontend(place, answer) {
                let Frontend { address, port, .. } = frontend;
                let address = range_text(*address);
                return Err(invalid(
                    &format!("{at}.frontends[{index}]"),
                    format!("{address} port {port} is given twice"),
                ));
            }
            if frontend.external {
                match single(frontend.address) {
                    Some(address) => count_up(&mut self.vips, (frontend.vpc, address)),
                    None => count_up(&mut self.vip_prefixes, (frontend.vpc, frontend.address)),
                }
            }
        }
        for place in service.node_port_places() {
            if let Some(other) = self.node_ports.insert(place, id) {
                return Err(invalid(
                    &format!("{at}.node_port"),
                    format!("{} is service {other}'s as well", place.2),
                ));
            }
        }
        for backend in service.backends.keys() {
            if let Some(other) = self.backends.insert(*backend, id) {
                return Err(invalid(
                    &format!("{at}.backends"),
                    format!("id {backend} is service {other}'s as well"),
                ));
            }
        }
        for server in service.servers() {
            count_up(&mut self.servers, server);
        }
        Ok(())
    }

    /// Records a claim on a frontend, and returns false on a conflict. Different services may share
    /// an external address and port: the lowest id owns the frontend, and the next takes over when
    /// the owner is removed.
    fn claim_frontend(&mut self, place: FrontendAt, answer: Answer) -> bool {
        let Some(held) = self.frontends.get(&place).copied() else {
            self.frontends.insert(place, answer);
            return true;
        };
        if held.service == answer.service || !held.external || !answer.external {
            return false;
        }
        let (first, other) = if held.service < answer.service {
            (held, answer)
        } else {
            (answer, held)
        };
        self.frontends.insert(place, first);
        self.contested.insert((place, other.service), other);
        true
    }

    fn release_frontend(&mut self, place: FrontendAt, id: ServiceId) {
        if self.contested.remove(&(place, id)).is_some() {
            return;
        }
        self.frontends.remove(&place);
        let mut waiting = self.contested.range((place, ServiceId(0))..);
        let heir = waiting.next().filter(|((at, _), _)| *at == place);
        if let Some((key, answer)) = heir.map(|(key, answer)| (*key, *answer)) {
            self.contested.remove(&key);
            self.frontends.insert(place, answer);
        }
    }

    pub(super) fn release(&mut self, id: ServiceId, service: &Service) {
        for vpc in service.networks() {
            count_down(&mut self.networks, vpc);
        }
        for (place, frontend) in service.places().zip(&service.frontends) {
            self.release_frontend(place, id);
            if frontend.external {
                match single(frontend.address) {
                    Some(address) => count_down(&mut self.vips, (frontend.vpc, address)),
                    None => count_down(&mut self.vip_prefixes, (frontend.vpc, frontend.address)),
                }
            }
        }
        for place in service.node_port_places() {
            self.node_ports.remove(&place);
        }
        for backend in service.backends.keys() {
            self.backends.remove(backend);
        }
        for server in service.servers() {
            count_down(&mut self.servers, server);
        }
    }
}
