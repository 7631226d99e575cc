//! Decides which services get SYN cookies, and which pods must be ready for them.

use std::collections::BTreeSet;

use fairlead_dataplane_common::protocol;
use fairlead_proto_node as proto;
use fairlead_types::balancing::{Forwarding, SynCookies};
use fairlead_types::floods::SYN_COOKIE_THRESHOLD;
use fairlead_types::{NodeName, ServiceId};

use super::{Backend, Desired, Location, Node, Scope, Service};

impl Desired {
    /// When this node answers the SYNs of a service with cookies, and the SYNs per second above which
    /// [`SynCookies::Auto`] does. Only the service can ask for cookies, because some pods cannot take them.
    pub fn syn_cookies(&self, service: &Service) -> (SynCookies, u32) {
        let guards = [&service.guard, &self.guard];
        let when = service.guard.syn_cookies;
        let when = when.filter(|when| *when != SynCookies::Off && self.takes_cookies(service));
        let mut thresholds = guards.iter().map(|guard| guard.syn_cookie_threshold);
        let threshold = thresholds.find(|threshold| *threshold != 0);
        (
            when.unwrap_or_default(),
            threshold.unwrap_or(SYN_COOKIE_THRESHOLD),
        )
    }

    /// The local backends to which nodes may send a cookie, with their services. Only those in `scope` count.
    pub fn cookie_backends(&self, scope: &Scope) -> Vec<(&Service, &Backend)> {
        let services: Vec<_> = match scope {
            Scope::Everything => self.services.values().collect(),
            Scope::Services(touched) => touched
                .services
                .iter()
                .filter_map(|id| self.services.get(id))
                .collect(),
        };
        services
            .into_iter()
            .filter(|service| self.syn_cookies(service).0 != SynCookies::Off)
            .flat_map(|service| service.backends.values().map(move |one| (&**service, one)))
            .filter(|(_, backend)| matches!(self.location(backend), Location::Here))
            .collect()
    }

    /// Records whether a node's pods can take cookies.
    pub(super) fn change_cookies(&mut self, name: NodeName, sent: Option<&proto::NodeAddress>) {
        if sent.is_some_and(|sent| sent.refuses_cookies) {
            self.nodes_without_cookies.insert(name);
        } else {
            self.nodes_without_cookies.remove(&name);
        }
    }

    /// Records which of the `changed` services ask for cookies.
    pub(super) fn change_cookie_services(&mut self, changed: &BTreeSet<ServiceId>) {
        for id in changed {
            let when = self
                .services
                .get(id)
                .and_then(|service| service.guard.syn_cookies);
            if when.is_some_and(|when| when != SynCookies::Off) {
                self.cookie_services.insert(*id);
            } else {
                self.cookie_services.remove(id);
            }
        }
    }

    /// A message for users about each TCP port that asks for cookies in vain.
    pub fn refused_cookies(&self) -> impl Iterator<Item = String> {
        let asking = self
            .cookie_services
            .iter()
            .filter_map(|id| self.services.get(id));
        asking.filter(|service| is_exposed(service)).filter_map(|service| {
            let (name, obstacle) = (&service.name, self.obstacle(service)?);
            Some(format!("{name}: gets no SYN cookies, because {obstacle}; change that, or set syn-cookies to off"))
        })
    }

    fn takes_cookies(&self, service: &Service) -> bool {
        is_exposed(service) && self.obstacle(service).is_none()
    }

    /// The reason why some backend could not open a connection from a cookie.
    fn obstacle(&self, service: &Service) -> Option<&'static str> {
        if service.forwarding == Forwarding::Nat {
            return Some("it is forwarded by nat");
        }
        service.backends.values().find_map(|backend| {
            let is_own = |node: &Node| node.addresses().any(|own| own == backend.address);
            if backend.is_outside() {
                Some("a backend is a real server")
            } else if self.nodes.get(&backend.node).is_some_and(is_own) {
                Some("a pod uses the host's network")
            } else {
                let is_unable = self.nodes_without_cookies.contains(&backend.node);
                is_unable.then_some("a pod's node runs a Linux before 6.9")
            }
        })
    }
}

/// Whether SYNs from outside can reach the service.
fn is_exposed(service: &Service) -> bool {
    service.protocol == protocol::TCP && service.is_external()
}
