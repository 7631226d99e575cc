//! The rules of the level `baseline`, which prevents known privilege escalations.

use std::collections::BTreeSet;

use fairlead_api::json::{list, number, text};
use serde_json::Value;

use super::{
    finding::{Finding, Offenders, counted, enumeration, listed, quoted, uses},
    policy::Standard,
};
use crate::pod;

const DEFAULT_CAPABILITIES: [&str; 13] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// Each allowed sysctl, and the minor release that first allowed it.
const SYSCTLS: [(&str, u32); 12] = [
    ("kernel.shm_rmid_forced", 0),
    ("net.ipv4.ip_local_port_range", 0),
    ("net.ipv4.ip_unprivileged_port_start", 0),
    ("net.ipv4.ping_group_range", 0),
    ("net.ipv4.tcp_syncookies", 0),
    ("net.ipv4.ip_local_reserved_ports", 27),
    ("net.ipv4.tcp_fin_timeout", 29),
    ("net.ipv4.tcp_keepalive_intvl", 29),
    ("net.ipv4.tcp_keepalive_probes", 29),
    ("net.ipv4.tcp_keepalive_time", 29),
    ("net.ipv4.tcp_rmem", 32),
    ("net.ipv4.tcp_wmem", 32),
];

/// Leaves out the rules that `restricted` replaces with stricter ones.
pub(super) fn check(standard: Standard, pod: &Value) -> impl Iterator<Item = Finding> {
    let until_restricted = |minor| !standard.is_restricted_since(minor);
    let has_user_namespace = standard.since(35) && pod["spec"]["hostUsers"] == false;
    let found = [
        app_armor(pod),
        added_capabilities(pod, &DEFAULT_CAPABILITIES)
            .filter(|_| until_restricted(22))
            .map(|detail| Finding {
                reason: "non-default capabilities",
                detail,
            }),
        host_namespaces(pod),
        host_paths(pod).filter(|_| until_restricted(0)),
        host_ports(pod),
        probe_hosts(pod).filter(|_| standard.since(34)),
        Offenders::with_context(pod, |context| context["privileged"] == true)
            .finding("privileged", "must not set securityContext.privileged=true"),
        proc_mount(pod).filter(|_| until_restricted(35) && !has_user_namespace),
        se_linux(standard, pod),
        if standard.since(19) {
            seccomp_fields(pod).filter(|_| until_restricted(19))
        } else {
            seccomp_annotations(pod)
        },
        sysctls(standard, pod),
        host_process(pod),
    ];
    found.into_iter().flatten()
}

/// Describes the containers that add a capability outside `allowed`.
pub(super) fn added_capabilities(pod: &Value, allowed: &[&str]) -> Option<String> {
    let found = Offenders::among_containers(pod, |container| {
        let added = list(container, "/securityContext/capabilities/add").iter();
        let names = added.map(|name| text(name, ""));
        names
            .filter(|name| !allowed.contains(name))
            .map(str::to_owned)
    });
    let (names, values) = (found.names()?, quoted(&found.values));
    Some(format!(
        "{names} must not include {values} in securityContext.capabilities.add"
    ))
}

pub(super) fn proc_mount(pod: &Value) -> Option<Finding> {
    let found = Offenders::among_containers(pod, |container| {
        let mount = container["securityContext"]["procMount"].as_str();
        mount.filter(|mount| *mount != "Default").map(str::to_owned)
    });
    let fault = format!(
        "must not set securityContext.procMount to {}",
        quoted(&found.values)
    );
    found.finding("procMount", &fault)
}

pub(super) fn seccomp_fields(pod: &Value) -> Option<Finding> {
    let found = Offenders::among_contexts(pod, "seccompProfile", unconfined_type);
    let fault = format!(
        "must not set securityContext.seccompProfile.type to {}",
        quoted(&found.values)
    );
    found.finding("seccompProfile", &fault)
}

fn unconfined_type(profile: &Value) -> Option<String> {
    let kind = text(profile, "/type");
    (!matches!(kind, "RuntimeDefault" | "Localhost")).then(|| kind.to_owned())
}

/// `key="value"` for each annotation that names neither an `allowed` profile nor one on the node.
fn unconfined_annotations(
    pod: &Value,
    is_key: impl Fn(&str) -> bool,
    allowed: [&str; 2],
) -> Vec<String> {
    let annotations = pod["metadata"]["annotations"]
        .as_object()
        .into_iter()
        .flatten();
    let found = annotations.filter(|(key, value)| {
        let profile = text(value, "");
        is_key(key) && !allowed.contains(&profile) && !profile.starts_with("localhost/")
    });
    let sorted: BTreeSet<_> = found.map(|(key, value)| format!("{key}={value}")).collect();
    Vec::from_iter(sorted)
}

fn seccomp_annotations(pod: &Value) -> Option<Finding> {
    let is_key =
        |key: &str| match key.strip_prefix("container.seccomp.security.alpha.kubernetes.io/") {
            Some(name) => pod::containers(pod).any(|container| container["name"] == name),
            None => key == "seccomp.security.alpha.kubernetes.io/pod",
        };
    let found = unconfined_annotations(pod, is_key, ["runtime/default", "docker/default"]);
    (!found.is_empty()).then(|| Finding {
        reason: "seccompProfile",
        detail: format!(
            "forbidden {} {}",
            counted("annotation", found.len()),
            found.join(", ")
        ),
    })
}

fn app_armor(pod: &Value) -> Option<Finding> {
    let fields = Offenders::among_contexts(pod, "appArmorProfile", unconfined_type);
    let is_key = |key: &str| key.starts_with("container.apparmor.security.beta.kubernetes.io/");
    let annotations = unconfined_annotations(pod, is_key, ["", "runtime/default"]);
    let mut setters = Vec::from_iter(fields.names());
    if !annotations.is_empty() {
        setters.push(counted("annotation", annotations.len()));
    }
    let values: Vec<_> = fields.values.into_iter().chain(annotations).collect();
    let reason = match values.len() {
        0 => return None,
        1 => "forbidden AppArmor profile",
        _ => "forbidden AppArmor profiles",
    };
    let (setters, values) = (setters.join(" and "), quoted(values));
    let detail = format!("{setters} must not set AppArmor profile type to {values}");
    Some(Finding { reason, detail })
}

fn host_namespaces(pod: &Value) -> Option<Finding> {
    let fields = ["hostNetwork", "hostPID", "hostIPC"].into_iter();
    let shared = fields.filter(|field| pod["spec"][field] == true);
    let shared: Vec<_> = shared.map(|field| format!("{field}=true")).collect();
    enumeration("host namespaces", &shared, ", ")
}

fn host_paths(pod: &Value) -> Option<Finding> {
    let volumes = list(pod, "/spec/volumes").iter();
    let on_host = volumes.filter(|volume| !volume["hostPath"].is_null());
    let names: Vec<_> = on_host.map(|volume| text(volume, "/name")).collect();
    (!names.is_empty()).then(|| Finding {
        reason: "hostPath volumes",
        detail: listed("volume", names),
    })
}

fn host_ports(pod: &Value) -> Option<Finding> {
    let found = Offenders::among_containers(pod, |container| {
        let ports = list(container, "/ports")
            .iter()
            .map(|port| number(port, "/hostPort"));
        ports.filter(|port| *port != 0).map(|port| port.to_string())
    });
    let (verb, noun) = (
        uses(found.containers.len()),
        counted("hostPort", found.values.len()),
    );
    let ports = Vec::from_iter(found.values.iter().map(String::as_str)).join(", ");
    found.finding("hostPort", &format!("{verb} {noun} {ports}"))
}

fn probe_hosts(pod: &Value) -> Option<Finding> {
    const REASON: &str = "probe or lifecycle host";
    let mut found = Offenders::among_containers(pod, |container| {
        let probes = ["livenessProbe", "readinessProbe", "startupProbe"].map(|key| &container[key]);
        let hooks = ["postStart", "preStop"].map(|key| &container["lifecycle"][key]);
        let actions = probes.into_iter().chain(hooks);
        let hosts = actions
            .flat_map(|action| ["/httpGet/host", "/tcpSocket/host"].map(|at| text(action, at)));
        hosts.filter(|host| !host.is_empty()).map(str::to_owned)
    });
    found.containers.sort_unstable();
    let fault = format!(
        "{} {}",
        uses(found.containers.len()),
        listed(REASON, &found.values)
    );
    found.finding(REASON, &fault)
}

fn se_linux(standard: Standard, pod: &Value) -> Option<Finding> {
    let is_forbidden = |field: &str, value: &str| match (field, value) {
        (_, "") | ("/type", "container_t" | "container_init_t" | "container_kvm_t") => false,
        ("/type", "container_engine_t") => !standard.since(31),
        _ => true,
    };
    let search = |fields: &[&str]| {
        Offenders::among_contexts(pod, "seLinuxOptions", |options| {
            let forbidden = fields
                .iter()
                .filter(|field| is_forbidden(field, text(options, field)));
            Vec::from_iter(forbidden.map(|field| text(options, field).to_owned()))
        })
    };
    let names = search(&["/type", "/user", "/role"]).names()?;
    let types = search(&["/type"]).values;
    let mut faults = Vec::from_iter((!types.is_empty()).then(|| listed("type", &types)));
    for field in ["/user", "/role"] {
        if search(&[field]).names().is_some() {
            faults.push(format!("{} may not be set", &field[1..]));
        }
    }
    Some(Finding {
        reason: "seLinuxOptions",
        detail: format!(
            "{names} set forbidden securityContext.seLinuxOptions: {}",
            faults.join("; ")
        ),
    })
}

fn sysctls(standard: Standard, pod: &Value) -> Option<Finding> {
    let is_allowed = |name: &str| {
        SYSCTLS
            .iter()
            .any(|(known, minor)| *known == name && standard.since(*minor))
    };
    let sysctls = list(pod, "/spec/securityContext/sysctls").iter();
    let names = sysctls.map(|sysctl| text(sysctl, "/name"));
    let forbidden: Vec<_> = names
        .filter(|name| !is_allowed(name))
        .map(str::to_owned)
        .collect();
    enumeration("forbidden sysctls", &forbidden, ", ")
}

fn host_process(pod: &Value) -> Option<Finding> {
    let is_set = |options: &Value| (options["hostProcess"] == true).then(String::new);
    Offenders::among_contexts(pod, "windowsOptions", is_set).finding(
        "hostProcess",
        "must not set securityContext.windowsOptions.hostProcess=true",
    )
}
