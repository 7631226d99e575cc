//! Queries of the desired state for health checks: the real servers to check, and the local
//! backends to report.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use fairlead_types::BackendId;

use super::{Desired, HealthCheck, Location, Service};

/// The health check of one real server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerCheck {
    /// The backend's id.
    pub backend: BackendId,
    /// The service's name, "namespace/name:port".
    pub service: String,
    /// The server's address.
    pub address: IpAddr,
    /// The port to check.
    pub port: u16,
    /// The kind and timing of the check.
    pub check: HealthCheck,
}

/// A Service's number of local backends, as reported at its health-check node port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalBackends {
    /// The Service's name, "namespace/name".
    pub service: String,
    /// The number of local backend addresses that are neither draining nor terminating. An address
    /// counts once, even if it serves several ports. A sleeping Service has the count 1 on every node.
    pub count: usize,
}

/// Lists the real servers of all services that have a health check.
pub fn server_checks(desired: &Desired) -> Vec<ServerCheck> {
    let mut checks = Vec::new();
    for service in desired.services.values() {
        let Some(check) = &service.health_check else {
            continue;
        };
        // A sorry server is the last resort, so it stays whether it answers or not.
        let outside = service.backends.iter().filter(|(_, one)| !one.is_sorry);
        checks.extend(outside.filter(|(_, backend)| backend.is_outside()).map(
            |(&backend, server)| ServerCheck {
                backend,
                service: service.name.clone(),
                address: server.address,
                port: check.port.unwrap_or(server.port),
                check: check.clone(),
            },
        ));
    }
    checks
}

/// The report for each health-check node port.
pub fn local_backends(desired: &Desired) -> BTreeMap<u16, LocalBackends> {
    let mut here: BTreeMap<u16, (&str, BTreeSet<IpAddr>)> = BTreeMap::new();
    for service in desired.services.values() {
        let Some(port) = service.health_check_node_port else {
            continue;
        };
        let (_, addresses) = here
            .entry(port)
            .or_insert_with(|| (object_name(service), BTreeSet::new()));
        let picked = service.backends.values();
        addresses.extend(
            picked
                .filter(|backend| !backend.draining && !service.only_terminating)
                .filter(|backend| matches!(desired.location(backend), Location::Here))
                .map(|backend| backend.address),
        );
        if service.holds() {
            // A balancer in front must send the packet that wakes the service.
            addresses.insert(Ipv4Addr::UNSPECIFIED.into());
        }
    }
    let counted = here.into_iter().map(|(port, (service, addresses))| {
        let service = service.to_owned();
        let count = addresses.len();
        (port, LocalBackends { service, count })
    });
    counted.collect()
}

/// The service's name without the ":port" suffix.
fn object_name(service: &Service) -> &str {
    let name = service.name.as_str();
    name.split_once(':').map_or(name, |(object, _)| object)
}

#[cfg(test)]
mod tests {
    use fairlead_proto_node::{BackendState, DataplaneState};

    use super::*;
    use crate::desired::Changes;
    use crate::examples::{health_check, own, service, state};

    fn desired(state: DataplaneState) -> Desired {
        let whole = Changes::whole(state);
        Desired::default().advance(&whole, &own()).unwrap().0
    }

    #[test]
    fn backends_outside_are_checked_and_pods_are_not() {
        let mut state = state();
        let checked = &mut state.services[0];
        checked.health_check = Some(health_check());
        checked.backends[1].node = String::new();
        let server = checked.backends[1].clone();
        let found = server_checks(&desired(state.clone()));
        assert_eq!(found.len(), 1);
        assert_eq!(
            (found[0].backend, found[0].port),
            (BackendId(server.id), 8080)
        );
        assert_eq!(found[0].service, "demo/hello:http");
        state.services[0].health_check.as_mut().unwrap().port = 9000;
        assert_eq!(server_checks(&desired(state))[0].port, 9000);
    }

    #[test]
    fn terminating_pods_do_not_count_although_they_take_connections() {
        let mut state = state();
        state.services[0].health_check_node_port = 30_000;
        state.services[0].only_terminating = true;
        assert_eq!(local_backends(&desired(state))[&30_000].count, 0);
    }

    #[test]
    fn pods_here_are_counted_once_for_all_ports_of_a_service() {
        let mut state = state();
        state.services[0].health_check_node_port = 30_000;
        let mut https = state.services[0].clone();
        https.id = 3;
        https.port_name = "https".to_owned();
        for frontend in &mut https.frontends {
            frontend.port = 443;
        }
        for backend in &mut https.backends {
            backend.id += 1000;
        }
        state.services.push(https);
        state
            .services
            .push(service(4, "other", [10, 96, 0, 4], None));
        let told = |state: &DataplaneState| local_backends(&desired(state.clone()));
        let expected = LocalBackends {
            service: "demo/hello".to_owned(),
            count: 1,
        };
        assert_eq!(told(&state), BTreeMap::from([(30_000, expected)]));
        for index in [0, 2] {
            state.services[index].backends[0].state = BackendState::Draining.into();
        }
        assert_eq!(told(&state)[&30_000].count, 0);
    }
}
