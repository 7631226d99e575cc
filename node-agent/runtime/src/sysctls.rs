//! The sysctls of a pod's namespaces, and which of them a pod may set.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;

/// As with containerd 2, every user may bind low ports and ping in a pod's own network.
const OF_NETWORK: [(&str, &str); 2] = [
    ("net.ipv4.ip_unprivileged_port_start", "0"),
    ("net.ipv4.ping_group_range", "0 2147483647"),
];

/// Kubelet's list of sysctls by which a pod cannot harm its node or other pods.
const SAFE: [&str; 14] = [
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ping_group_range",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_notsent_lowat",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_slow_start_after_idle",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.tcp_wmem",
];
/// The names that the kernel keeps apart for each network namespace begin with this.
const NETWORK_PREFIX: &str = "net.";
/// The same for each IPC namespace.
const IPC_PREFIXES: [&str; 4] = ["kernel.msg", "kernel.sem", "kernel.shm", "fs.mqueue."];

/// Checks that the pod sets only sysctls of its own namespaces, and only safe or `allowed` ones.
///
/// # Errors
/// A message that names the first other one.
pub fn check_sysctls(pod: &Pod, allowed: &[String]) -> Result<(), String> {
    let Some(spec) = &pod.spec else {
        return Ok(());
    };
    let given = spec
        .security_context
        .iter()
        .flat_map(|it| it.sysctls.iter().flatten());
    for name in given.map(|sysctl| dotted(&sysctl.name)) {
        let is_own = (is_of_network(&name) && spec.host_network != Some(true))
            || (is_of_ipc(&name) && spec.host_ipc != Some(true));
        if !is_own {
            return Err(format!(
                "{name:?} belongs to the whole node: a pod sets only those of its own network and IPC"
            ));
        }
        let matches = |pattern: String| match pattern.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => name == pattern,
        };
        if !SAFE.contains(&name.as_str()) && !allowed.iter().map(|one| dotted(one)).any(matches) {
            return Err(format!(
                "{name:?} not allowlisted: add it to pods.allowed_unsafe_sysctls in the node's agent.toml"
            ));
        }
    }
    Ok(())
}

/// Whether `pattern` can allow a sysctl.
pub(crate) fn is_pattern(pattern: &str) -> bool {
    let name = dotted(pattern.strip_suffix('*').unwrap_or(pattern));
    pattern == "*" || (!name.contains('*') && (is_of_network(&name) || is_of_ipc(&name)))
}

fn is_of_network(name: &str) -> bool {
    name.starts_with(NETWORK_PREFIX)
}

fn is_of_ipc(name: &str) -> bool {
    IPC_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// The name with dots between its parts. As in sysctl.d(5), a first slash swaps the meaning of dots and slashes.
fn dotted(name: &str) -> String {
    let is_swapped = name.chars().find(|one| matches!(one, '.' | '/')) == Some('/');
    String::from_iter(name.chars().map(|one| match one {
        '.' if is_swapped => '/',
        '/' if is_swapped => '.',
        other => other,
    }))
}

/// Those that the pod sets, and the defaults that it leaves alone.
pub fn sysctls(pod: &Pod) -> BTreeMap<String, String> {
    let spec = pod.spec.as_ref();
    let own = spec.and_then(|spec| spec.security_context.as_ref()?.sysctls.as_ref());
    let own = own.into_iter().flatten();
    let mut all = BTreeMap::from_iter(own.map(|one| (one.name.clone(), one.value.clone())));
    if spec.is_none_or(|spec| spec.host_network != Some(true)) {
        for (name, value) in OF_NETWORK {
            if !all.keys().any(|own| dotted(own) == name) {
                all.insert(name.to_owned(), value.to_owned());
            }
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn defaults_yield_to_the_pod_and_spare_the_nodes_network() {
        let of = |spec: Value| {
            json!(sysctls(
                &serde_json::from_value(json!({"spec": spec})).unwrap()
            ))
        };
        assert_eq!(of(json!({"hostNetwork": true})), json!({}));
        let own = json!({"name": "net/ipv4/ping_group_range", "value": "1 0"});
        assert_eq!(
            of(json!({"securityContext": {"sysctls": [own]}})),
            json!({"net.ipv4.ip_unprivileged_port_start": "0", "net/ipv4/ping_group_range": "1 0"})
        );
    }

    #[test]
    fn pod_sets_only_its_own_safe_or_allowed_sysctls() {
        for (shared, name, allowed, expected) in [
            ("", "kernel/shm_rmid_forced", "", None),
            ("", "kernel.msgmax", "", Some("not allowlisted")),
            ("", "kernel.msgmax", "kernel.msg*", None),
            ("", "kernel.msgmax", "kernel.msg", Some("not allowlisted")),
            (
                "",
                "net/ipv4/conf/eth0.7/rp_filter",
                "net.ipv4.conf.eth0/7.rp_filter",
                None,
            ),
            ("", "net/ipv4/ip_forward", "*", None),
            ("", "vm.swappiness", "*", Some("whole node")),
            ("hostNetwork", "net.ipv4.tcp_rmem", "*", Some("whole node")),
            ("hostIPC", "kernel.shmmax", "*", Some("whole node")),
        ] {
            let spec = json!({shared: true, "securityContext": {"sysctls": [{"name": name, "value": "1"}]}});
            let pod = serde_json::from_value(json!({"spec": spec})).unwrap();
            match (check_sysctls(&pod, &[allowed.to_owned()]), expected) {
                (Err(why), Some(expected)) => assert!(why.contains(expected), "{why}"),
                (found, _) => assert_eq!(found.err().as_deref(), expected, "{name}"),
            }
        }
    }

    #[test]
    fn pattern_must_lie_in_a_pods_namespace() {
        assert!(
            ["*", "net.*", "net/core/somaxconn", "kernel.msg*"]
                .into_iter()
                .all(is_pattern)
        );
        assert!(
            !["", "vm.*", "kernel.*", "net.*.somaxconn"]
                .into_iter()
                .any(is_pattern)
        );
    }
}
