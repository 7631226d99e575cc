//! Fits services to the network around the node: a filter of source addresses, and 1:1 NAT.

use std::net::IpAddr;
use std::sync::Arc;

use fairlead_dataplane_common::protocol;
use fairlead_types::ServiceId;
use fairlead_types::balancing::Forwarding;
use imbl::OrdMap;

use super::{Backend, DEFAULT_NETWORK, Desired, Frontend, Location, Service, single};

/// What the network does to this node's packets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Surroundings {
    /// Whether it drops packets whose source is not the sending node's address.
    pub filters_sources: bool,
    /// An external address, and the node's own address that 1:1 NAT turns it into.
    pub translation: Option<(IpAddr, IpAddr)>,
}

impl Surroundings {
    /// Gives a service the forwarding and the frontends that it needs here. A second call adds no frontend.
    pub(super) fn fit(self, mut service: Service) -> Service {
        if let Some(usual) = service.automatic {
            let falls_back =
                self.filters_sources && service.replies_elsewhere() && service.can_use_nat();
            service.forwarding = if falls_back { Forwarding::Nat } else { usual };
        }
        if let Some((external, own)) = self.translation {
            let is_translated = |at: &&Frontend| {
                at.external && at.vpc == DEFAULT_NETWORK && single(at.address) == Some(external)
            };
            let translated = service.frontends.iter().filter(is_translated);
            let translated = translated.map(|at| Frontend {
                address: own.into(),
                ..*at
            });
            let new = Vec::from_iter(translated.filter(|at| !service.frontends.contains(at)));
            service.frontends.extend(new);
        }
        service
    }
}

impl Service {
    /// Whether it uses nat only because the network filters source addresses.
    pub fn has_fallen_back(&self) -> bool {
        self.automatic.is_some_and(|usual| usual != self.forwarding)
    }

    /// Whether an outside client's packets may go to another node, which would then reply from a foreign address.
    fn replies_elsewhere(&self) -> bool {
        self.is_external() && !self.external_local
    }

    fn can_use_nat(&self) -> bool {
        self.vpc == DEFAULT_NETWORK && self.protocol != protocol::SCTP
    }
}

impl Desired {
    /// Records the surroundings. [`Surroundings::translation`] must not change once the state has services.
    pub fn set_surroundings(&mut self, surroundings: Surroundings) {
        if std::mem::replace(&mut self.surroundings, surroundings) == surroundings {
            return;
        }
        let fit = |(id, service): (&ServiceId, &Arc<Service>)| {
            (*id, Arc::new(surroundings.fit(Service::clone(service))))
        };
        let services: OrdMap<ServiceId, Arc<Service>> = self.services.iter().map(fit).collect();
        self.services = services;
        self.rejected.services = self.rejected.services.iter().map(fit).collect();
    }

    /// Whether a backend is in its node's own network, as the proxy is.
    pub(crate) fn is_in_host(&self, backend: &Backend) -> bool {
        let node = self.nodes.get(&backend.node);
        node.is_some_and(|node| node.addresses().any(|own| own == backend.address))
    }

    /// The names of the services whose outside clients pass for this node in another node's own network.
    pub fn disguised(&self) -> Vec<String> {
        let is_disguised = |service: &&Arc<Service>| {
            let backends = service.backends.values();
            let hosts = backends.filter(|it| !it.draining && self.is_in_host(it));
            let locations = Vec::from_iter(hosts.map(|backend| self.location(backend)));
            !locations.is_empty()
                && locations
                    .iter()
                    .all(|location| matches!(location, Location::Node(_)))
        };
        let fallen_back = self.services.values().filter(|it| it.has_fallen_back());
        let disguised = fallen_back.filter(is_disguised);
        disguised.map(|service| service.name.clone()).collect()
    }

    /// The names of the services that would need nat because of a filter, but cannot use it.
    pub fn without_fallback(&self) -> Vec<String> {
        if !self.surroundings.filters_sources {
            return Vec::new();
        }
        let is_stranded = |service: &&Arc<Service>| {
            let mut backends = service.backends.values();
            service.automatic.is_some()
                && service.replies_elsewhere()
                && !service.can_use_nat()
                && backends.any(|backend| matches!(self.location(backend), Location::Node(_)))
        };
        let stranded = self.services.values().filter(is_stranded);
        stranded.map(|service| service.name.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use fairlead_proto_node as proto;

    use super::*;
    use crate::desired::Changes;
    use crate::examples::{own, state};

    const FILTERED: Surroundings = Surroundings {
        filters_sources: true,
        translation: None,
    };

    /// The example's state in `surroundings`, after a change of its first service, and that service's id.
    fn with(surroundings: Surroundings, change: fn(&mut proto::Service)) -> (Desired, ServiceId) {
        let mut state = state();
        change(&mut state.services[0]);
        let id = ServiceId(state.services[0].id);
        let mut empty = Desired::default();
        empty.set_surroundings(surroundings);
        (empty.advance(&Changes::whole(state), &own()).unwrap().0, id)
    }

    #[test]
    fn only_services_with_direct_replies_from_other_nodes_fall_back() {
        type Case = (&'static str, fn(&mut proto::Service), Forwarding, usize);
        let cases: [Case; 5] = [
            ("auto", |_| {}, Forwarding::Nat, 0),
            ("tun", |it| it.forwarding = "tun".into(), Forwarding::Tun, 0),
            ("local", |it| it.external_local = true, Forwarding::Auto, 0),
            ("inside", |it| it.frontends.clear(), Forwarding::Auto, 0),
            ("a tenant's", |it| it.vpc = 5, Forwarding::Auto, 1),
        ];
        for (what, change, forwarding, stranded) in cases {
            let (filtered, id) = with(FILTERED, change);
            assert_eq!(filtered.services[&id].forwarding, forwarding, "{what}");
            assert_eq!(filtered.without_fallback().len(), stranded, "{what}");
            // The order of the state and the verdict does not matter, and the verdict can be undone.
            let (open, _) = with(Surroundings::default(), change);
            let mut later = open.clone();
            later.set_surroundings(FILTERED);
            assert_eq!(later, filtered, "{what}");
            later.set_surroundings(Surroundings::default());
            assert_eq!(later, open, "{what}");
        }
    }

    #[test]
    fn service_with_host_backends_only_on_other_nodes_is_named() {
        fn in_hosts(service: &mut proto::Service) {
            for (backend, last) in service.backends.iter_mut().zip(101..) {
                backend.address = vec![198, 18, 0, last].into();
            }
        }
        fn only_elsewhere(service: &mut proto::Service) {
            in_hosts(service);
            service.backends.remove(0);
        }
        assert!(with(FILTERED, |_| {}).0.disguised().is_empty());
        assert!(with(FILTERED, in_hosts).0.disguised().is_empty());
        let open = with(Surroundings::default(), only_elsewhere).0;
        assert!(open.disguised().is_empty());
        let filtered = with(FILTERED, only_elsewhere).0;
        assert_eq!(filtered.disguised(), ["demo/hello:http"]);
    }

    #[test]
    fn port_at_the_external_address_is_served_at_the_own_address_too() {
        let own = IpAddr::from([198, 18, 0, 101]);
        let behind_nat = Surroundings {
            filters_sources: false,
            translation: Some(([203, 0, 113, 7].into(), own)),
        };
        let ports_at_own = |desired: &Desired| {
            let locations = desired.frontends.keys();
            Vec::from_iter(locations.filter(|at| at.1.ip() == own).map(|at| at.3))
        };
        assert_eq!(ports_at_own(&with(behind_nat, |_| {}).0), [0; 0]);
        let (desired, _) = with(behind_nat, |service| {
            service.frontends.push(proto::Frontend {
                address: vec![203, 0, 113, 7].into(),
                port: 443,
                scope: proto::FrontendScope::External.into(),
                ..proto::Frontend::default()
            });
        });
        assert_eq!(ports_at_own(&desired), [443]);
    }
}
