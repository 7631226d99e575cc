//! Creates one run of a container: its record, environment, mounts, devices and namespaces.

mod nesting;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fairlead_files::nonblocking;
use fairlead_images::Image;
use fairlead_oci::Digest;
use fairlead_podspec::{BindMount, Device, Environment, ephemeral};
use fairlead_proto_device_plugin::Allocation;
use fairlead_runtime::{
    ContainerInputs, Hardware, Limits, Namespaces, Processes, SpecError, StartError, stop_signal,
};
use fairlead_shim::protocol::{ContainerRecord, PROCESSES, Phase};
use fairlead_volumes::KeyedLocks;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Container;

use super::network::Network;
use super::runs::Runs;
use super::volumes::{PodVolumes, sub_paths};
use super::waits::StartFailure;
use super::{Context, Desired, disk, env_files, mover};
use crate::logs;
use crate::pod::WaitReason;

/// Below the node's data directory: profiles that pods may name.
const SECCOMP_DIR: &str = "seccomp";
/// The default of `terminationMessagePath`.
const TERMINATION_MESSAGE_PATH: &str = "/dev/termination-log";

/// The states of a worker that a new run is made from.
pub(super) struct Creation<'a> {
    pub(super) cx: &'a Context,
    pub(super) desired: &'a Desired,
    pub(super) network: &'a Network,
    pub(super) volumes: &'a PodVolumes,
    pub(super) runs: &'a Runs,
}

impl Creation<'_> {
    /// What the runtime keeps about the run.
    pub(super) fn record(
        &self,
        container: &Container,
        image: &Image,
        attempt: u32,
        backoff_s: u32,
    ) -> ContainerRecord {
        let cx = self.cx;
        let id = Digest::of(format!("{}/{}/{attempt}", cx.uid, container.name));
        let files_dir = cx.files_dir();
        let run = format!("{}-{attempt}", container.name);
        ContainerRecord {
            id: id.hex().to_owned(),
            name: container.name.clone(),
            attempt,
            backoff_s,
            image: container.image.clone().unwrap_or_default(),
            image_id: image.repo_digest.as_ref().unwrap_or(&image.id).clone(),
            layers: image.layers.clone(),
            writable_dir: files_dir.join("containers").join(&run),
            log_path: logs::path(&cx.log_dir(), &container.name, attempt),
            termination_message: files_dir.join("termination").join(&run),
            stop_signal: stop_signal(container, image),
            stdin: container.stdin == Some(true),
            stdin_once: container.stdin_once == Some(true),
            tty: container.tty == Some(true),
            created_at: Timestamp::now(),
            ..ContainerRecord::default()
        }
    }

    fn processes_of(&self, target: &str) -> Result<Processes, StartFailure> {
        match self
            .runs
            .of_container(target)
            .map(|run| (run.record.id, run.phase))
        {
            Some((id, Phase::Running { pid, .. })) => Ok(Processes::Targets { id, pid }),
            _ => Err(StartFailure {
                reason: WaitReason::NoTarget,
                message: format!("target container {target:?} is not running"),
            }),
        }
    }

    /// Prepares the files and devices of a run, and hands it to the runtime.
    pub(super) async fn create(
        &self,
        container: &Container,
        image: &Image,
        record: &ContainerRecord,
    ) -> Result<(), StartFailure> {
        let Self { cx, desired, .. } = *self;
        disk::free_space(cx, self.runs).await;
        let grant = cx
            .shared
            .devices
            .grant(&desired.pod, container)
            .await
            .map_err(unusable)?;
        let pod_context = self.network.pod_context(cx);
        let names = cx.names(desired).map_err(unusable)?;
        let files = env_files::read(cx, desired, container)
            .await
            .map_err(unusable)?;
        let lent = mover::variables(cx, &desired.pod, container).await;
        let environment = cx.in_turn(desired, || {
            let objects = desired.objects.get()?;
            let of_image = image.config.env.iter().flatten().chain(&lent).cloned();
            let of_devices = grant.allocations.iter().flat_map(|one| &one.envs);
            let inherited = Vec::from_iter(
                of_image.chain(of_devices.map(|(name, value)| format!("{name}={value}"))),
            );
            Environment::of(
                container,
                &desired.pod,
                &inherited,
                &names.kernel,
                &objects,
                &files,
                &pod_context,
            )
        });
        let environment = environment.map_err(unusable)?.map_err(unusable)?;
        let volumes = self.volumes.of(cx, desired, &pod_context);
        let prepared = cx.in_turn(desired, || volumes.prepare());
        prepared.map_err(unusable)?.map_err(unusable)?;
        let lookups = &cx.shared.lookups;
        volumes.check_host_paths(lookups).await.map_err(unusable)?;
        let namespace = cx.runtime.mount_namespace(&cx.uid).map_err(unusable)?;
        let sub_paths = (&sub_paths(cx), namespace.as_ref());
        let mounts = volumes
            .mounts(container, &environment, sub_paths, lookups)
            .await;
        let mut mounts = mounts.map_err(unusable)?;
        let mut hardware = Hardware {
            devices: volumes.devices(container).map_err(unusable)?,
            numa_node: grant.numa_node,
            ..Hardware::default()
        };
        for allocation in grant.allocations {
            make_sources(&allocation, lookups).await?;
            add_allocation(allocation, &mut hardware, &mut mounts);
        }
        let claims = cx.shared.claims.of_container(&desired.pod, container);
        for device in claims
            .map_err(unusable)?
            .into_iter()
            .flat_map(|it| it.devices)
        {
            hardware.cdi_devices.extend(device.cdi_names);
        }
        if mover::is_moving(&desired.pod, container) {
            mounts.extend(mover::mounts(cx));
        }
        make_empty_file(&record.termination_message).map_err(unusable)?;
        self.add_own_mounts(container, record, &mut mounts);
        nesting::make_mount_points(&desired.pod, container, &mounts, lookups).await;
        self.limit_processes().await?;
        self.limit_tenants_pod().await?;
        let from = ContainerInputs {
            pod: &desired.pod,
            container,
            image,
            layers_dir: &cx.shared.layers_dir,
            seccomp_dir: &cx.shared.config.data_dir.join(SECCOMP_DIR),
            environment: &environment,
            machine: &cx.shared.machine,
            namespaces: &self.namespaces(container)?,
            id: &record.id,
            groups: &cx.cgroups(),
            swap: cx.shared.config.settings.swap,
            single_process_oom_kill: cx.shared.config.settings.single_process_oom_kill,
            hardware: &hardware,
            mounts: &mounts,
            is_of_tenant: desired.is_of_tenant(),
        };
        let started = cx.runtime.start_container(&cx.uid, record, &from).await;
        started.map_err(|error| match error {
            // Kubelet finds these two itself, and leaves the others to the runtime.
            StartError::Spec(error @ (SpecError::Reference(_) | SpecError::Root)) => {
                unusable(error)
            }
            StartError::Spec(error) => not_created(error),
            StartError::Runtime(error) => not_created(error),
        })
    }

    /// A pod with running containers keeps the limit that it has, because it may need more than today's.
    async fn limit_processes(&self) -> Result<(), StartFailure> {
        if self.runs.has_running() {
            return Ok(());
        }
        let (uid, shared) = (self.cx.uid.clone(), Arc::clone(&self.cx.shared));
        let limit = move || shared.limit_processes(&uid);
        let limited = tokio::task::spawn_blocking(limit).await;
        limited.map_err(not_created)?.map_err(|error| {
            not_created(format!(
                "cannot limit the pod's processes: {error}; pods.processes = 0 in agent.toml turns the limit off"
            ))
        })
    }

    /// The quota counts a pod-level limit instead of the containers' own, so only the pod's group keeps them within it.
    async fn limit_tenants_pod(&self) -> Result<(), StartFailure> {
        if !self.desired.is_of_tenant() || self.runs.has_running() {
            return Ok(());
        }
        let (limits, groups) = (Limits::of_pod(&self.desired.pod), self.cx.cgroups());
        let limited = tokio::task::spawn_blocking(move || limits.impose(&groups)).await;
        let limited = limited.map_err(not_created)?;
        limited.map_err(|error| not_created(format!("cannot set the pod's limits: {error}")))
    }

    /// Adds the files that every container has, and gives all targets one spelling.
    fn add_own_mounts(
        &self,
        container: &Container,
        record: &ContainerRecord,
        mounts: &mut Vec<BindMount>,
    ) {
        let Self { cx, desired, .. } = *self;
        let message_path = container.termination_message_path.as_deref();
        let shared_memory = if desired.sets(|spec| spec.host_ipc) {
            "/dev/shm".into()
        } else {
            cx.data_dir().join("shm")
        };
        let security = container.security_context.as_ref();
        let is_frozen = security.and_then(|it| it.read_only_root_filesystem) == Some(true);
        let files_dir = cx.files_dir();
        let own = [
            (files_dir.join("hosts"), "/etc/hosts", false),
            (files_dir.join("hostname"), "/etc/hostname", is_frozen),
            (files_dir.join("resolv.conf"), "/etc/resolv.conf", is_frozen),
            (shared_memory, "/dev/shm", false),
            (
                record.termination_message.clone(),
                message_path.unwrap_or(TERMINATION_MESSAGE_PATH),
                false,
            ),
        ];
        for mount in mounts.iter_mut() {
            mount.target = nesting::clean(&mount.target);
        }
        for (source, target, read_only) in own {
            let target = nesting::clean(target);
            // What the pod mounts itself goes before what it would find there.
            if !mounts.iter().any(|mount| mount.target == target) {
                mounts.push(BindMount {
                    source,
                    target,
                    read_only,
                    ..BindMount::default()
                });
            }
        }
        drop_covered_token(mounts);
    }

    fn namespaces(&self, container: &Container) -> Result<Namespaces, StartFailure> {
        let Self { cx, desired, .. } = *self;
        let shared = cx.run_dir().join(PROCESSES);
        Ok(Namespaces {
            network: cx.netns(desired),
            processes: if desired.sets(|spec| spec.host_pid) {
                Processes::Nodes
            } else if fs::symlink_metadata(&shared).is_ok() {
                Processes::Pods(shared)
            } else if let Some(target) = ephemeral::target(&desired.pod, &container.name) {
                self.processes_of(target)?
            } else {
                Processes::Own
            },
            host_ipc: desired.sets(|spec| spec.host_ipc),
            users: cx.users(desired).map_err(unusable)?,
        })
    }
}

fn unusable(error: impl ToString) -> StartFailure {
    StartFailure {
        reason: WaitReason::Unusable,
        message: error.to_string(),
    }
}

fn not_created(error: impl ToString) -> StartFailure {
    StartFailure {
        reason: WaitReason::NotCreated,
        message: error.to_string(),
    }
}

/// A device plugin may mount a path that the node lacks. It becomes a directory, as with containerd.
async fn make_sources(
    allocation: &Allocation,
    lookups: &KeyedLocks<PathBuf>,
) -> Result<(), StartFailure> {
    for mount in &allocation.mounts {
        let source = PathBuf::from(&mount.host_path);
        let key = source.clone();
        let make = move || {
            if source.is_absolute() && !source.try_exists()? {
                fs::create_dir_all(&source)
            } else {
                Ok(())
            }
        };
        let made = lookups.attempt(key, nesting::LOOK_UP_MAX, make).await;
        made.flatten().map_err(|error| {
            let path = &mount.host_path;
            unusable(format!("cannot make {path} for a device plugin: {error}"))
        })?;
    }
    Ok(())
}

/// Adds what a device plugin asks for.
fn add_allocation(allocation: Allocation, hardware: &mut Hardware, mounts: &mut Vec<BindMount>) {
    for device in allocation.devices {
        let target = PathBuf::from(device.container_path);
        // Devices may share a control device.
        if !hardware.devices.iter().any(|known| known.target == target) {
            hardware.devices.push(Device {
                source: device.host_path.into(),
                target,
                access: device.permissions,
            });
        }
    }
    for mount in allocation.mounts {
        if !mounts
            .iter()
            .any(|known| known.target == mount.container_path)
        {
            mounts.push(BindMount {
                source: mount.host_path.into(),
                target: mount.container_path,
                read_only: mount.read_only,
                ..BindMount::default()
            });
        }
    }
    hardware.annotations.extend(allocation.annotations);
    hardware.variables.extend(allocation.envs);
    hardware
        .cdi_devices
        .extend(allocation.cdi_devices.into_iter().map(|device| device.name));
}

fn make_empty_file(path: &Path) -> std::io::Result<()> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    nonblocking::create(path)?;
    // The container may run as any user.
    fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o666))
}

/// Admission adds the token's mount to every container. Below a read-only volume it has no mount point, and the
/// container would not start.
fn drop_covered_token(mounts: &mut Vec<BindMount>) {
    const TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
    // In most images, /var/run is a link to /run.
    const PARENTS: [&str; 2] = ["/var/run/secrets", "/run/secrets"];
    let covers = |mount: &BindMount| mount.read_only && PARENTS.contains(&mount.target.as_str());
    if mounts.iter().any(covers) {
        mounts.retain(|mount| mount.target != TOKEN);
    }
}
