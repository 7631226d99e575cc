//! Starting a container: its image, its spec, its record.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_images::Image;
use fairlead_oci::Digest;
use fairlead_podspec::{BindMount, Device, Environment, ephemeral};
use fairlead_proto::device_plugin::Allocation;
use fairlead_runtime::{Hardware, Ingredients, Namespaces, Processes, StartError};
use fairlead_shim::protocol::{ContainerRecord, PROCESSES, Phase};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Container;

use super::sandbox::{host_network, spec_says};
use super::{Desired, Worker};
use crate::pod::{self, Wait, next_backoff_s};

/// How long the shim may take to show a container it has been told to start.
const SHOWN_WAIT_MAX: Duration = Duration::from_secs(5);
/// Below the node's data directory: profiles that pods may name.
const SECCOMP_DIR: &str = "seccomp";
/// Where a container leaves its last words, unless it says otherwise.
const TERMINATION_MESSAGE_PATH: &str = "/dev/termination-log";
/// The reason of an ephemeral container that waits for the container that it targets.
pub(super) const NO_TARGET: &str = "TargetNotRunning";

/// Why a container cannot be started now.
pub(super) struct Obstacle {
    pub(super) reason: &'static str,
    pub(super) message: String,
}

impl Worker {
    /// Starts the next run of a container, or notes why not and when it is tried again.
    pub(super) async fn start(
        &mut self,
        desired: &Desired,
        name: &str,
        attempt: u32,
        backoff_s: u32,
    ) {
        let Some(container) = fairlead_podspec::container(&desired.pod, name) else {
            return;
        };
        let image = match self.images_of(desired, &container).await {
            Ok(Some(image)) => image,
            Ok(None) => return,
            Err(obstacle) => return self.wait(name, obstacle).await,
        };
        match self
            .try_start(desired, &container, &image, attempt, backoff_s)
            .await
        {
            Ok(()) => {
                self.waits.remove(name);
            }
            Err(obstacle) => self.wait(name, obstacle).await,
        }
    }

    async fn wait(&mut self, name: &str, obstacle: Obstacle) {
        let now = Timestamp::now();
        let before = self
            .waits
            .get(name)
            .filter(|wait| wait.reason == obstacle.reason);
        let delay_s = next_backoff_s(before.map_or(0, |wait| wait.delay_s));
        let failed_at = before.map_or(now, |wait| wait.failed_at);
        let news = before.is_none_or(|wait| wait.message != obstacle.message);
        if news {
            self.events
                .warning("Failed", format!("Error: {}", obstacle.message))
                .await;
        }
        let wait = Wait {
            reason: obstacle.reason,
            message: obstacle.message,
            failed_at,
            retry_at: now + SignedDuration::from_secs(delay_s.into()),
            delay_s,
        };
        self.waits.insert(name.to_owned(), wait);
    }

    async fn try_start(
        &mut self,
        desired: &Desired,
        container: &Container,
        image: &Image,
        attempt: u32,
        backoff_s: u32,
    ) -> Result<(), Obstacle> {
        let id = Digest::of(format!("{}/{}/{attempt}", self.uid, container.name));
        let id = id.hex().to_owned();
        let data_dir = self.data_dir();
        let run = format!("{}-{attempt}", container.name);
        let log_dir = self
            .shared
            .config
            .pod_log_dir(&self.namespace, &self.name, &self.uid);
        let record = ContainerRecord {
            id: id.clone(),
            name: container.name.clone(),
            attempt,
            backoff_s,
            image: container.image.clone().unwrap_or_default(),
            image_id: image.repo_digest.as_ref().unwrap_or(&image.id).clone(),
            layers: image.layers.clone(),
            writable_dir: data_dir.join("containers").join(&run),
            log_path: log_dir.join(&container.name).join(format!("{attempt}.log")),
            termination_message: data_dir.join("termination").join(&run),
            stop_signal: stop_signal(container, image),
            stdin: container.stdin == Some(true),
            stdin_once: container.stdin_once == Some(true),
            tty: container.tty == Some(true),
            created_at: Timestamp::now(),
            ..ContainerRecord::default()
        };
        self.create(desired, container, image, &record).await?;
        self.events
            .normal("Created", format!("Container created: {}", container.name))
            .await;
        // Until it is seen the plan would ask for it again.
        let shown = self.state.wait_for(|state| {
            !state.alive
                || state
                    .containers
                    .iter()
                    .any(|container| container.record.id == id)
        });
        let _ = tokio::time::timeout(SHOWN_WAIT_MAX, shown).await;
        Ok(())
    }

    fn processes_of(&self, target: &str) -> Result<Processes, Obstacle> {
        match pod::latest(&self.state.borrow().containers, target)
            .map(|run| (&run.record.id, &run.phase))
        {
            Some((id, Phase::Running { pid, .. })) => Ok(Processes::Targets {
                id: id.clone(),
                pid: *pid,
            }),
            _ => Err(Obstacle {
                reason: NO_TARGET,
                message: format!("target container {target:?} is not running"),
            }),
        }
    }

    /// Prepares the files and devices of a run, and hands it to the runtime.
    async fn create(
        &self,
        desired: &Desired,
        container: &Container,
        image: &Image,
        record: &ContainerRecord,
    ) -> Result<(), Obstacle> {
        let grant = self
            .shared
            .devices
            .grant(&desired.pod, container)
            .await
            .map_err(unusable)?;
        let surroundings = self.surroundings();
        let names = self.names(desired).map_err(unusable)?;
        let of_image = image.config.env.iter().flatten().cloned();
        let of_devices = grant.allocations.iter().flat_map(|one| &one.envs);
        let inherited = Vec::from_iter(
            of_image.chain(of_devices.map(|(name, value)| format!("{name}={value}"))),
        );
        let environment = Environment::of(
            container,
            &desired.pod,
            &inherited,
            &names.kernel,
            &desired.objects,
            &surroundings,
        )
        .map_err(unusable)?;
        let volumes = self.volumes(desired, &surroundings);
        volumes.prepare().map_err(unusable)?;
        let lookups = &self.shared.lookups;
        volumes.check_host_paths(lookups).await.map_err(unusable)?;
        let namespace = self.runtime.mount_namespace(&self.uid).map_err(unusable)?;
        let sub_paths = (&self.sub_paths(), namespace.as_ref());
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
            equip(allocation, &mut hardware, &mut mounts);
        }
        make_empty_file(&record.termination_message).map_err(unusable)?;
        self.add_own_mounts(desired, container, record, &mut mounts);
        let from = Ingredients {
            pod: &desired.pod,
            container,
            image,
            layers_dir: &self.shared.layers_dir,
            seccomp_dir: &self.shared.config.data_dir.join(SECCOMP_DIR),
            environment: &environment,
            machine: &self.shared.machine,
            namespaces: &self.namespaces(desired, container)?,
            id: &record.id,
            groups: &self.cgroups(),
            swap: self.shared.config.settings.swap,
            hardware: &hardware,
            mounts: &mounts,
        };
        let started = self.runtime.start_container(&self.uid, record, &from).await;
        started.map_err(|error| match error {
            StartError::Spec(error) => unusable(error),
            StartError::Runtime(error) => Obstacle {
                reason: "CreateContainerError",
                message: error.to_string(),
            },
        })
    }

    /// Adds the files that every container has, and puts all mounts in order.
    fn add_own_mounts(
        &self,
        desired: &Desired,
        container: &Container,
        record: &ContainerRecord,
        mounts: &mut Vec<BindMount>,
    ) {
        let message_path = container.termination_message_path.as_deref();
        let shared_memory = if spec_says(desired, |spec| spec.host_ipc) {
            "/dev/shm".into()
        } else {
            self.data_dir().join("shm")
        };
        let own = [
            (self.data_dir().join("hosts"), "/etc/hosts"),
            (self.data_dir().join("hostname"), "/etc/hostname"),
            (self.data_dir().join("resolv.conf"), "/etc/resolv.conf"),
            (shared_memory, "/dev/shm"),
            (
                record.termination_message.clone(),
                message_path.unwrap_or(TERMINATION_MESSAGE_PATH),
            ),
        ];
        for (source, target) in own {
            // What the pod mounts itself goes before what it would find there.
            if !mounts.iter().any(|mount| mount.target == target) {
                mounts.push(BindMount {
                    source,
                    target: target.to_owned(),
                    ..BindMount::default()
                });
            }
        }
        drop_covered_token(mounts);
        // A parent must be mounted before what lies below it.
        mounts.sort_by_key(|mount| mount.target.matches('/').count());
    }

    fn namespaces(&self, desired: &Desired, container: &Container) -> Result<Namespaces, Obstacle> {
        let shared = self.shared.config.pod_run_dir(&self.uid).join(PROCESSES);
        Ok(Namespaces {
            network: (!host_network(desired)).then(|| self.netns()),
            processes: if spec_says(desired, |spec| spec.host_pid) {
                Processes::Nodes
            } else if fs::symlink_metadata(&shared).is_ok() {
                // A sandbox that an older agent made has none, whatever the spec says.
                Processes::Pods(shared)
            } else if let Some(target) = ephemeral::target(&desired.pod, &container.name) {
                self.processes_of(target)?
            } else {
                Processes::Own
            },
            host_ipc: spec_says(desired, |spec| spec.host_ipc),
            users: self.users(desired).map_err(unusable)?,
        })
    }
}

fn unusable(error: impl ToString) -> Obstacle {
    Obstacle {
        reason: "CreateContainerConfigError",
        message: error.to_string(),
    }
}

/// Adds what a device plugin asks for.
fn equip(allocation: Allocation, hardware: &mut Hardware, mounts: &mut Vec<BindMount>) {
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
    hardware
        .cdi_devices
        .extend(allocation.cdi_devices.into_iter().map(|device| device.name));
}

fn make_empty_file(path: &Path) -> std::io::Result<()> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    fs::File::create(path)?;
    // Whoever the container runs as writes its last words there.
    fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o666))
}

/// What asks a container to end: what the pod says, else what the image says, else TERM.
fn stop_signal(container: &Container, image: &Image) -> i32 {
    let lifecycle = container.lifecycle.as_ref();
    let text = lifecycle
        .and_then(|lifecycle| lifecycle.stop_signal.as_deref())
        .or(image.config.stop_signal.as_deref())
        .unwrap_or_default();
    let complete = if text.starts_with("SIG") {
        text.to_owned()
    } else {
        format!("SIG{text}")
    };
    text.parse::<i32>()
        .ok()
        .filter(|number| (1..=64).contains(number))
        .or_else(|| {
            complete
                .parse::<nix::sys::signal::Signal>()
                .ok()
                .map(|signal| signal as i32)
        })
        .unwrap_or(libc::SIGTERM)
}

/// Admission adds the token's mount to every container. Below a read-only volume it has no mount point, and the
/// container would not start.
fn drop_covered_token(mounts: &mut Vec<BindMount>) {
    const TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
    // In most images, /var/run is a link to /run.
    const PARENTS: [&str; 2] = ["/var/run/secrets", "/run/secrets"];
    let covers = |mount: &BindMount| {
        mount.read_only && PARENTS.contains(&mount.target.trim_end_matches('/'))
    };
    if mounts.iter().any(covers) {
        mounts.retain(|mount| mount.target != TOKEN);
    }
}
