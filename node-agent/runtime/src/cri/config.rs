//! A pod and a container in the CRI's terms.

use std::path::Path;

use fairlead_podspec::BindMount;
use fairlead_shim::PodCgroups;
use fairlead_shim::protocol::{ContainerRecord, Sandbox};
use k8s_cri::v1 as cri;
use k8s_cri::v1::NamespaceMode;
use k8s_cri::v1::security_profile::ProfileType;
use k8s_openapi::api::core::v1::Pod;

use crate::limits::CPU_PERIOD_US;
use crate::spec::{
    self, ContainerInputs, MASKED_PATHS, Processes, READ_ONLY_PATHS, Resources, SpecError,
};

/// Tools such as `crictl` and log shippers know pods by kubelet's labels.
pub(super) const UID_LABEL: &str = "io.kubernetes.pod.uid";
pub(super) const RECORD_ANNOTATION: &str = "node.fairlead.io/record";

pub(super) fn sandbox(
    sandbox: &Sandbox,
    pod: &Pod,
    groups: &PodCgroups,
    attempt: u32,
    logs: &Path,
) -> cri::PodSandboxConfig {
    let mut contexts = fairlead_podspec::roles(pod)
        .filter_map(|(_, container)| container.security_context.as_ref());
    let privileged = contexts.any(|context| context.privileged == Some(true));
    let own_labels = pod.metadata.labels.clone().into_iter().flatten();
    cri::PodSandboxConfig {
        metadata: Some(cri::PodSandboxMetadata {
            name: sandbox.name.clone(),
            uid: sandbox.uid.clone(),
            namespace: sandbox.namespace.clone(),
            attempt,
        }),
        // A pod in the node's network has the node's name.
        hostname: sandbox
            .netns
            .as_ref()
            .map(|_| sandbox.hostname.clone())
            .unwrap_or_default(),
        log_directory: text(logs),
        labels: own_labels.chain(labels(sandbox)).collect(),
        annotations: pod
            .metadata
            .annotations
            .clone()
            .into_iter()
            .flatten()
            .collect(),
        linux: Some(cri::LinuxPodSandboxConfig {
            cgroup_parent: text(&groups.oci_path("")).trim_end_matches('/').to_owned(),
            security_context: Some(cri::LinuxSandboxSecurityContext {
                namespace_options: Some(namespaces(sandbox, pod)),
                privileged,
                ..Default::default()
            }),
            sysctls: crate::sysctls(pod).into_iter().collect(),
            ..Default::default()
        }),
        ..Default::default()
    }
}

/// `id_of` gives the runtime's id of a run.
pub(super) fn container(
    sandbox: &Sandbox,
    record: &ContainerRecord,
    from: &ContainerInputs<'_>,
    id_of: impl Fn(&str) -> Option<String>,
) -> Result<cri::ContainerConfig, SpecError> {
    let mut namespaces = namespaces(sandbox, from.pod);
    if let Processes::Targets { id, .. } = &from.namespaces.processes {
        (namespaces.pid, namespaces.target_id) =
            (NamespaceMode::Target.into(), id_of(id).unwrap_or_default());
    }
    let (hardware, variables) = (from.hardware, from.environment.variables().iter().cloned());
    let devices = hardware.devices.iter().map(|device| cri::Device {
        container_path: text(&device.target),
        host_path: text(&device.source),
        permissions: device.access.clone(),
    });
    let kept = (
        RECORD_ANNOTATION.to_owned(),
        serde_json::to_string(record).expect("a record is plain data"),
    );
    let named = (
        "io.kubernetes.container.name".to_owned(),
        record.name.clone(),
    );
    Ok(cri::ContainerConfig {
        metadata: Some(cri::ContainerMetadata {
            name: record.name.clone(),
            attempt: record.attempt,
        }),
        image: Some(super::images::spec(&from.image.id)),
        command: spec::arguments(from.container, from.image, from.environment)?,
        working_dir: from.container.working_dir.clone().unwrap_or_default(),
        envs: variables
            .map(|(key, value)| cri::KeyValue { key, value })
            .collect(),
        mounts: from.mounts.iter().map(mount).collect::<Result<_, _>>()?,
        devices: devices.collect(),
        cdi_devices: hardware
            .cdi_devices
            .iter()
            .map(|name| cri::CdiDevice { name: name.clone() })
            .collect(),
        labels: labels(sandbox).chain([named]).collect(),
        annotations: hardware
            .annotations
            .clone()
            .into_iter()
            .chain([kept])
            .collect(),
        log_path: format!("{}/{}.log", record.name, record.attempt),
        stdin: record.stdin,
        stdin_once: record.stdin_once,
        tty: record.tty,
        linux: Some(cri::LinuxContainerConfig {
            resources: Some(resources(Resources::of(from))),
            security_context: Some(security(from, namespaces)?),
        }),
        ..Default::default()
    })
}

fn labels(sandbox: &Sandbox) -> impl Iterator<Item = (String, String)> {
    let labels = [
        (UID_LABEL, &sandbox.uid),
        ("io.kubernetes.pod.name", &sandbox.name),
        ("io.kubernetes.pod.namespace", &sandbox.namespace),
    ];
    labels
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value.clone()))
}

fn namespaces(sandbox: &Sandbox, pod: &Pod) -> cri::NamespaceOption {
    let mode = |is_nodes| {
        if is_nodes {
            NamespaceMode::Node
        } else {
            NamespaceMode::Pod
        }
    };
    let is_host_pid = pod
        .spec
        .as_ref()
        .is_some_and(|spec| spec.host_pid == Some(true));
    let pid = if is_host_pid || sandbox.shares_processes {
        mode(is_host_pid)
    } else {
        NamespaceMode::Container
    };
    cri::NamespaceOption {
        network: mode(sandbox.netns.is_none()).into(),
        ipc: mode(sandbox.host_ipc).into(),
        pid: pid.into(),
        ..Default::default()
    }
}

fn mount(mount: &BindMount) -> Result<cri::Mount, SpecError> {
    if !mount.restrictions.is_empty() {
        let why = format!(
            "{}: only the embedded runtime has bindMountOptions",
            mount.target
        );
        return Err(SpecError::Unusable(why));
    }
    if mount.read_only && mount.read_only_below {
        return Err(only_embedded("recursiveReadOnly"));
    }
    let propagation = match (mount.is_shared, mount.follows_node) {
        (true, _) => cri::MountPropagation::PropagationBidirectional,
        (false, true) => cri::MountPropagation::PropagationHostToContainer,
        (false, false) => cri::MountPropagation::PropagationPrivate,
    };
    Ok(cri::Mount {
        container_path: mount.target.clone(),
        host_path: text(&mount.source),
        readonly: mount.read_only,
        propagation: propagation.into(),
        ..Default::default()
    })
}

fn resources(own: Resources) -> cri::LinuxContainerResources {
    let unified = own.unified();
    let [cpuset_cpus, cpuset_mems] = own.cpuset.unwrap_or_default();
    let pages = own.huge_pages_bytes.into_iter();
    cri::LinuxContainerResources {
        cpu_period: CPU_PERIOD_US,
        cpu_quota: own.limits.quota_us.unwrap_or(0),
        cpu_shares: own.limits.shares,
        memory_limit_in_bytes: own.limits.memory_bytes.unwrap_or(0),
        oom_score_adj: own.oom_score_adj.into(),
        cpuset_cpus,
        cpuset_mems,
        hugepage_limits: pages
            .map(|(page_size, limit)| cri::HugepageLimit { page_size, limit })
            .collect(),
        unified,
        // Without this, containerd would set a limit on memory and swap together, which no resize could pass.
        memory_swap_limit_in_bytes: if own.limits.memory_bytes.is_some() {
            -1
        } else {
            0
        },
    }
}

fn security(
    from: &ContainerInputs<'_>,
    namespaces: cri::NamespaceOption,
) -> Result<cri::LinuxContainerSecurityContext, SpecError> {
    let own = from.container.security_context.clone().unwrap_or_default();
    let shared = from
        .pod
        .spec
        .as_ref()
        .and_then(|spec| spec.security_context.clone())
        .unwrap_or_default();
    let (user, group) = (
        own.run_as_user.or(shared.run_as_user),
        own.run_as_group.or(shared.run_as_group),
    );
    let of_image = from
        .image
        .config
        .user
        .as_deref()
        .unwrap_or_default()
        .split(':')
        .next()
        .unwrap_or_default();
    let uid = user
        .or(of_image.parse().ok())
        .or(of_image.is_empty().then_some(0));
    // An older containerd cuts a larger id down to 32 bits, which can give root.
    if let Some(uid) = uid.filter(|uid| !(0..=i64::from(i32::MAX)).contains(uid)) {
        return Err(SpecError::IdOutOfRange(uid.to_string()));
    }
    if own.run_as_non_root.or(shared.run_as_non_root) == Some(true) {
        match uid {
            Some(0) => return Err(SpecError::Root),
            None => {
                let why = format!(
                    "container has runAsNonRoot and image has non-numeric user ({of_image}), cannot verify user is non-root"
                );
                return Err(SpecError::Unusable(why));
            }
            Some(_) => {}
        }
    }
    // Only the runtime can look up a name in the image.
    if let (None, Ok(uid)) = (user, of_image.parse::<u32>()) {
        spec::refuse_daemon_user(from.pod, uid)?;
    }
    // With neither id, the runtime takes both from the image.
    let names_user = user.is_some() || group.is_some();
    let number = |value| cri::Int64Value { value };
    let capabilities = own.capabilities.unwrap_or_default();
    let names = |names: Option<Vec<String>>| {
        let names = names
            .into_iter()
            .flatten()
            .map(|name| name.to_ascii_uppercase());
        names
            .map(|name| name.trim_start_matches("CAP_").to_owned())
            .collect()
    };
    let seccomp = spec::seccomp::requested(from.pod, from.container).map(|it| {
        let file = it
            .localhost_profile
            .as_ref()
            .map(|name| text(&from.seccomp_dir.join(name)));
        profile(&it.type_, file)
    });
    let apparmor = spec::apparmor::requested(from.pod, from.container);
    let apparmor = apparmor.filter(|it| from.machine.has_apparmor || it.type_ == "Localhost");
    let groups_policy = if has_strict_groups(from.pod) {
        cri::SupplementalGroupsPolicy::Strict
    } else {
        cri::SupplementalGroupsPolicy::Merge
    };
    Ok(cri::LinuxContainerSecurityContext {
        capabilities: Some(cri::Capability {
            add_capabilities: names(capabilities.add),
            drop_capabilities: names(capabilities.drop),
            ..Default::default()
        }),
        privileged: own.privileged == Some(true),
        namespace_options: Some(namespaces),
        run_as_user: uid.filter(|_| names_user).map(number),
        run_as_username: if names_user && uid.is_none() {
            of_image.to_owned()
        } else {
            String::new()
        },
        run_as_group: group.map(number),
        readonly_rootfs: own.read_only_root_filesystem == Some(true),
        supplemental_groups: shared
            .supplemental_groups
            .into_iter()
            .flatten()
            .chain(shared.fs_group)
            .collect(),
        supplemental_groups_policy: groups_policy.into(),
        no_new_privs: own.allow_privilege_escalation == Some(false),
        masked_paths: MASKED_PATHS.clone(),
        readonly_paths: READ_ONLY_PATHS.map(str::to_owned).into(),
        seccomp: Some(seccomp.unwrap_or_else(|| profile("Unconfined", None))),
        apparmor: apparmor.map(|it| profile(&it.type_, it.localhost_profile.clone())),
        ..Default::default()
    })
}

pub(super) fn has_strict_groups(pod: &Pod) -> bool {
    let shared = pod.spec.iter().flat_map(|spec| &spec.security_context);
    let mut policies = shared.flat_map(|shared| &shared.supplemental_groups_policy);
    policies.any(|policy| policy == "Strict")
}

fn profile(kind: &str, local: Option<String>) -> cri::SecurityProfile {
    cri::SecurityProfile {
        profile_type: ProfileType::from_str_name(kind).unwrap_or_default().into(),
        localhost_ref: local.unwrap_or_default(),
    }
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// For a field that containerd 1.6 would ignore.
fn only_embedded(field: &str) -> SpecError {
    SpecError::Unusable(format!("{field} needs the embedded runtime"))
}
