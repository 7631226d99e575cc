//! The variables by which containers find Services, named as upstream names them
//! (`k8s.io/kubernetes/pkg/kubelet/envvars`).

use std::net::SocketAddr;

use crate::ClusterService;

/// Where the API is, which every pod is told.
const API: (&str, &str) = ("default", "kubernetes");

/// The variables of a pod of `namespace`: of the API always, of the namespace's own Services if the pod wants
/// them (`enableServiceLinks`).
pub(super) fn variables(
    services: &[ClusterService],
    namespace: &str,
    wants_links: bool,
) -> Vec<(String, String)> {
    let is_api = |service: &&ClusterService| (&*service.namespace, &*service.name) == API;
    // A namespace may have a `kubernetes` of its own. Upstream leaves to chance which of the two counts.
    let own = services
        .iter()
        .filter(|service| wants_links && service.namespace == namespace && service.name != API.1);
    let api = services.iter().filter(is_api);
    own.chain(api).flat_map(of_service).collect()
}

fn of_service(service: &ClusterService) -> Vec<(String, String)> {
    let prefix = variable_name(&service.name);
    let host = service.address.to_string();
    let mut variables = vec![(format!("{prefix}_SERVICE_HOST"), host.clone())];
    for (position, port) in service.ports.iter().enumerate() {
        let number = port.number.to_string();
        let protocol = port.protocol.to_lowercase();
        let url = format!(
            "{protocol}://{}",
            SocketAddr::new(service.address, port.number)
        );
        if position == 0 {
            variables.push((format!("{prefix}_SERVICE_PORT"), number.clone()));
            variables.push((format!("{prefix}_PORT"), url.clone()));
        }
        if !port.name.is_empty() {
            let name = variable_name(&port.name);
            variables.push((format!("{prefix}_SERVICE_PORT_{name}"), number.clone()));
        }
        let prefix = format!("{prefix}_PORT_{number}_{}", port.protocol);
        variables.push((format!("{prefix}_PROTO"), protocol));
        variables.push((format!("{prefix}_PORT"), number));
        variables.push((format!("{prefix}_ADDR"), host.clone()));
        variables.push((prefix, url));
    }
    variables
}

fn variable_name(name: &str) -> String {
    name.replace('-', "_").to_uppercase()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ClusterServicePort;

    fn service(
        namespace: &str,
        name: &str,
        address: &str,
        ports: &[(&str, u16)],
    ) -> ClusterService {
        let ports = ports.iter().map(|(name, number)| ClusterServicePort {
            name: (*name).to_owned(),
            protocol: "TCP",
            number: *number,
        });
        ClusterService {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            address: address.parse().unwrap(),
            ports: ports.collect(),
        }
    }

    fn lines(services: &[ClusterService], wants_links: bool) -> Vec<String> {
        let variables = variables(services, "shop", wants_links).into_iter();
        let mut lines: Vec<_> = variables
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        lines.sort();
        lines
    }

    #[test]
    fn service_has_upstreams_variables() {
        let two = [("admin-ui", 99), ("", 5432)];
        let told = lines(&[service("shop", "my-db", "10.96.0.7", &two)], true);
        let expected = [
            "MY_DB_PORT=tcp://10.96.0.7:99",
            "MY_DB_PORT_5432_TCP=tcp://10.96.0.7:5432",
            "MY_DB_PORT_5432_TCP_ADDR=10.96.0.7",
            "MY_DB_PORT_5432_TCP_PORT=5432",
            "MY_DB_PORT_5432_TCP_PROTO=tcp",
            "MY_DB_PORT_99_TCP=tcp://10.96.0.7:99",
            "MY_DB_PORT_99_TCP_ADDR=10.96.0.7",
            "MY_DB_PORT_99_TCP_PORT=99",
            "MY_DB_PORT_99_TCP_PROTO=tcp",
            "MY_DB_SERVICE_HOST=10.96.0.7",
            "MY_DB_SERVICE_PORT=99",
            "MY_DB_SERVICE_PORT_ADMIN_UI=99",
        ];
        assert_eq!(told, expected);
        let v6 = lines(&[service("shop", "a", "2001:db8::1", &[("", 80)])], true);
        assert_eq!(v6[0], "A_PORT=tcp://[2001:db8::1]:80");
    }

    #[test]
    fn pod_without_links_knows_the_api_alone() {
        let services = [
            service("shop", "web", "10.96.0.7", &[("", 80)]),
            service("default", "kubernetes", "10.96.0.1", &[("https", 443)]),
            service("shop", "kubernetes", "10.96.0.9", &[("", 1)]),
        ];
        let told = lines(&services, false);
        assert!(
            told.iter().all(|line| line.starts_with("KUBERNETES_")),
            "{told:?}"
        );
        for line in [
            "KUBERNETES_SERVICE_HOST=10.96.0.1",
            "KUBERNETES_SERVICE_PORT=443",
            "KUBERNETES_SERVICE_PORT_HTTPS=443",
        ] {
            assert!(told.iter().any(|known| known == line), "{line}: {told:?}");
        }
        let linked = lines(&services, true);
        assert!(linked.contains(&"WEB_SERVICE_HOST=10.96.0.7".to_owned()));
        assert!(linked.contains(&"KUBERNETES_SERVICE_HOST=10.96.0.1".to_owned()));
    }
}
