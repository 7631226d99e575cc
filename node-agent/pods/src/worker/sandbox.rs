//! Making, adopting and removing what a pod's containers share.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use fairlead_api::cluster_dns;
use fairlead_files::{Tmpfs, remove_tree_if_any, write_atomically};
use fairlead_podspec::Surroundings;
use fairlead_runtime::{PodState, cni};
use fairlead_shim::protocol::{STEPS, Sandbox};
use fairlead_shim::{PodCgroups, Users};
use fairlead_volumes::Volumes;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PodSpec;

use super::{Desired, Worker};
use crate::names::Names;
use crate::network_files::{hosts_file, resolv_conf};
use crate::pod::{Failure, recall};

/// Size of a pod's /dev/shm, as with other runtimes.
const SHM_BYTES: u64 = 64 * 1024 * 1024;
/// The longest wait between two tries to make a sandbox.
const RETRY_S_MAX: i64 = 30;
/// The tries for a host port. They give its holder 3 s to leave, and pace a controller that pins its pods to the node.
const HOST_PORT_TRIES: u32 = 3;
/// The kubelet's reason for rejecting a pod whose host port is taken.
pub(super) const HOST_PORT_TAKEN: &str = "NodePorts";
/// The pod's addresses, one a line, for an agent that comes back before its network does.
const ADDRESS_FILE: &str = "address";

impl Worker {
    /// Takes up what an earlier agent left running.
    pub(super) async fn adopt(&mut self) {
        let is_known = self.rewatch().await;
        let desired = self.desired.borrow().clone();
        let known = self.state.borrow().clone();
        if is_known && !super::has_ended(&desired.pod) {
            self.recalled = recall(&desired.pod, &known.containers, Timestamp::now());
        }
        if is_known && !known.alive && known.containers.is_empty() {
            // After a reboot, nothing else remembers the writable layers.
            self.remove_data("containers").await;
        }
        let state = self.latest_state();
        if !state.alive && state.containers.is_empty() {
            return;
        }
        if let Some(first) = state.containers.first() {
            self.start_time = self.start_time.min(first.record.created_at);
        }
        let recorded = fs::read_to_string(self.data_dir().join(ADDRESS_FILE)).unwrap_or_default();
        self.pod_ips = recorded
            .lines()
            .filter_map(|line| line.trim().parse().ok())
            .collect();
        if state.alive && host_network(&desired) {
            if let Err(error) = self.shared.network.join_host(&self.uid) {
                tracing::warn!(pod = self.name, %error, "the pod's host ports are another's");
            }
        } else if state.alive && !desired.leaving {
            // The dataplane may have been restarted with us, and must know the pod again.
            match self.shared.network.attach(&self.uid, &self.netns()).await {
                Ok(addresses) => self.pod_ips = addresses,
                Err(error) => {
                    tracing::warn!(pod = self.name, %error, "cannot confirm the pod's network");
                }
            }
        }
        let alive = state.alive;
        self.published.send_replace(state);
        if alive && !desired.removed {
            self.tokens.begin(&self.shared.issuer);
        }
    }

    /// Learns the pod's state anew; the containers of a dead shim are buried. Returns whether the runtime has answered.
    pub(super) async fn rewatch(&mut self) -> bool {
        let watched = self.runtime.watch(&self.uid).await;
        let is_known = watched.is_ok();
        match watched {
            Ok(state) => self.state = state,
            Err(error) => {
                tracing::warn!(pod = self.name, %error, "cannot learn the pod's state");
                let containers = self.state.borrow().containers.clone();
                let lost = PodState {
                    alive: false,
                    containers,
                };
                self.state = tokio::sync::watch::Sender::new(lost).subscribe();
            }
        }
        is_known
    }

    /// Makes the sandbox, or says why not and when it is tried again.
    pub(super) async fn run_sandbox(&mut self, desired: &Desired) {
        // The tokens arrive while the network is set up.
        self.tokens.begin(&self.shared.issuer);
        self.awaits_volume = false;
        match self.try_run_sandbox(desired).await {
            Ok(()) => {
                self.rewatch().await;
                let alive = self.state.borrow().alive;
                self.published
                    .send_modify(|published| published.alive = alive);
                if alive {
                    self.sandbox_failures = 0;
                    self.sandbox_retry_at = None;
                } else {
                    let message = "Failed to create pod sandbox: the shim ended at once";
                    self.sandbox_failed("FailedCreatePodSandBox", message.to_owned())
                        .await;
                }
            }
            Err((reason, message)) => {
                self.sandbox_failed(reason, message).await;
                if let Some(rejection) = self.rejection(desired) {
                    self.evicted = Some(rejection);
                    self.sandbox_retry_at = Some(Timestamp::now());
                }
            }
        }
    }

    /// Fails a pod whose host port stays taken, if a controller will replace it.
    fn rejection(&self, desired: &Desired) -> Option<Failure> {
        let mut owners = desired.pod.metadata.owner_references.iter().flatten();
        let is_replaced = owners.any(|owner| owner.controller == Some(true));
        if !is_replaced || self.sandbox_failures < HOST_PORT_TRIES {
            return None;
        }
        let taken = self.shared.network.check_host_ports(&self.uid).err()?;
        Some(Failure {
            reason: HOST_PORT_TAKEN,
            message: format!("Pod was rejected: {taken}"),
        })
    }

    async fn sandbox_failed(&mut self, reason: &'static str, message: String) {
        tracing::warn!(pod = self.name, reason, message, "cannot start the pod");
        self.events.warning(reason, message).await;
        let delay_s = (1i64 << self.sandbox_failures.min(5)).min(RETRY_S_MAX);
        self.sandbox_failures = self.sandbox_failures.saturating_add(1);
        self.sandbox_retry_at = Some(Timestamp::now() + SignedDuration::from_secs(delay_s));
    }

    async fn try_run_sandbox(&mut self, desired: &Desired) -> Result<(), (&'static str, String)> {
        let failed = |error: &dyn std::fmt::Display| {
            (
                "FailedCreatePodSandBox",
                format!("Failed to create pod sandbox: {error}"),
            )
        };
        if let Some(why) = &self.missing_runtime {
            return Err(failed(why));
        }
        let pod_dir = self.shared.config.pod_run_dir(&self.uid);
        for dir in [&pod_dir, &self.data_dir()] {
            fs::create_dir_all(dir).map_err(|error| failed(&error))?;
        }
        self.mount_volumes(desired)
            .await
            .map_err(|message| ("FailedMount", message))?;
        let names = self.names(desired).map_err(|error| failed(&error))?;
        let mut sandbox = self
            .sandbox(desired, &names)
            .map_err(|error| failed(&error))?;
        let made = self.runtime.make_namespaces(&sandbox, &desired.pod).await;
        made.map_err(|error| failed(&error))?;
        self.pod_ips = match &sandbox.netns {
            Some(netns) => self
                .shared
                .network
                .attach(&self.uid, netns)
                .await
                .map_err(|error| failed(&error))?,
            None => {
                let joined = self.shared.network.join_host(&self.uid);
                joined.map_err(|error| failed(&error))?;
                self.shared.config.node_ips.clone()
            }
        };
        let lines: Vec<_> = self.pod_ips.iter().map(ToString::to_string).collect();
        let file = self.data_dir().join(ADDRESS_FILE);
        write_atomically(&file, lines.join("\n").as_bytes()).map_err(|error| failed(&error))?;
        self.tokens.first_answers().await;
        let surroundings = self.surroundings();
        let volumes = self.volumes(desired, &surroundings);
        let checked = volumes.check_host_paths(&self.shared.lookups).await;
        match volumes
            .prepare()
            .and(checked)
            .and_then(|()| volumes.memory_volumes())
        {
            Ok(tmpfs) => sandbox.tmpfs.extend(tmpfs),
            Err(error) => {
                self.awaits_volume = true;
                return Err((
                    "FailedMount",
                    format!("MountVolume.SetUp failed for {error}"),
                ));
            }
        }
        self.record_tokens(&volumes);
        let dns = self.shared.network.dns();
        let node_file = &self.shared.config.resolv_conf;
        let (resolv_conf, problems) =
            resolv_conf(&desired.pod, &surroundings, dns.as_ref(), node_file);
        for (reason, message) in problems {
            self.events.warning(reason, message).await;
        }
        let hosts =
            hosts_file(&desired.pod, &names, &surroundings).map_err(|error| failed(&error))?;
        let files = [
            ("hosts", hosts),
            ("hostname", format!("{}\n", names.kernel)),
            ("resolv.conf", resolv_conf),
        ];
        for (name, content) in files {
            fs::write(self.data_dir().join(name), content).map_err(|error| failed(&error))?;
        }
        if let Some(message) = cni::capabilities::unmet(&desired.pod) {
            self.events.warning("BandwidthNotLimited", message).await;
        }
        let ran = self
            .runtime
            .run_sandbox(&sandbox, &desired.pod, &self.pod_ips)
            .await;
        ran.map_err(|error| failed(&error))
    }

    /// The pod's sandbox, still without its memory volumes.
    fn sandbox(&self, desired: &Desired, names: &Names) -> std::io::Result<Sandbox> {
        let step_args = self.shared.config.shim_command.iter().skip(1);
        Ok(Sandbox {
            uid: self.uid.clone(),
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            hostname: names.kernel.clone(),
            netns: (!host_network(desired)).then(|| self.netns()),
            host_ipc: spec_says(desired, |spec| spec.host_ipc),
            shares_processes: spec_says(desired, |spec| spec.share_process_namespace),
            steps: STEPS,
            users: self.users(desired)?,
            tmpfs: vec![Tmpfs {
                path: self.data_dir().join("shm"),
                size_bytes: Some(SHM_BYTES),
                page_bytes: None,
            }],
            cgroups: self.cgroups(),
            layers_dir: self.shared.layers_dir.clone(),
            step_args: step_args
                .map(|arg| arg.to_string_lossy().into_owned())
                .collect(),
        })
    }

    pub(super) fn users(&self, desired: &Desired) -> std::io::Result<Option<Users>> {
        let has_own = spec_says(desired, |spec| spec.host_users.map(|shared| !shared));
        has_own
            .then(|| Users::allocate(&self.data_dir(), &self.shared.config.pod_run_dir(&self.uid)))
            .transpose()
    }

    /// Removes a directory below the pod's. If that fails, it goes with the pod.
    async fn remove_data(&self, name: &str) {
        let dir = self.data_dir().join(name);
        if dir.exists()
            && let Ok(Err(error)) =
                tokio::task::spawn_blocking(move || remove_tree_if_any(&dir)).await
        {
            tracing::warn!(pod = self.name, %error, "cannot remove the pod's {name}");
        }
    }

    /// Lets go of the sandbox of a pod whose work is done; what is known of its exits stays.
    ///
    /// # Errors
    /// What would not go, and why; the caller tries again.
    pub(super) async fn stop_sandbox(&mut self) -> Result<(), String> {
        self.tokens.end();
        let stopped = self.runtime.stop_sandbox(&self.uid).await;
        stopped.map_err(|error| fairlead_api::error_chain(&error))?;
        self.rewatch().await;
        let state = self.latest_state();
        self.published.send_replace(state);
        if self
            .evicted
            .as_ref()
            .is_some_and(|failure| failure.reason == Failure::EVICTED)
        {
            // An eviction for disk space must free it. The logs stay.
            self.remove_data("containers").await;
            let pod = Arc::clone(&self.desired.borrow().pod);
            for volume in
                fairlead_api::storage::volumes(&pod).filter(|volume| volume.empty_dir.is_some())
            {
                self.remove_data(&format!("volumes/{}", volume.name)).await;
            }
        }
        self.detach_network().await
    }

    /// Removes everything of the pod.
    ///
    /// # Errors
    /// What would not go, and why; the caller tries again.
    pub(super) async fn tear_down(&mut self) -> Result<(), String> {
        let stopped = self.runtime.stop_sandbox(&self.uid).await;
        stopped.map_err(|error| fairlead_api::error_chain(&error))?;
        self.detach_network().await?;
        let removed = self.runtime.remove_sandbox(&self.uid).await;
        removed.map_err(|error| fairlead_api::error_chain(&error))?;
        // First, or the removal of the pod's directory would reach into its volumes.
        self.release_volumes().await?;
        let config = &self.shared.config;
        let logs = config.pod_log_dir(&self.namespace, &self.name, &self.uid);
        for dir in [self.data_dir(), logs] {
            remove_tree_if_any(&dir)
                .map_err(|error| format!("cannot remove {}: {error}", dir.display()))?;
        }
        Ok(())
    }

    async fn detach_network(&self) -> Result<(), String> {
        cni::chain::delete(&self.shared.config, &self.uid).await;
        // Also for a pod of the node's own network: it never had one, and that is no error.
        let detached = self.shared.network.detach(&self.uid, &self.netns()).await;
        detached.map_err(|error| format!("cannot detach the network: {error}"))
    }

    pub(super) fn volumes<'a>(
        &self,
        desired: &'a Desired,
        surroundings: &'a Surroundings,
    ) -> Volumes<'a> {
        Volumes {
            pod: &desired.pod,
            objects: &desired.objects,
            tokens: self.tokens.current(),
            surroundings,
            dir: self.data_dir(),
            mounted: self.shared.storage.of_pod(&self.uid),
        }
    }

    /// Call it after the volumes are written: a record that is older than their files only causes an early renewal.
    pub(super) fn record_tokens(&self, volumes: &Volumes<'_>) {
        if let Err(error) = volumes.tokens.save(&volumes.dir) {
            tracing::warn!(pod = self.name, %error, "cannot record the pod's tokens");
        }
    }

    pub(super) fn data_dir(&self) -> PathBuf {
        self.shared.config.pod_data_dir(&self.uid)
    }

    pub(super) fn netns(&self) -> PathBuf {
        self.shared.config.pod_netns(&self.uid)
    }

    pub(super) fn cgroups(&self) -> PodCgroups {
        self.shared.groups_of(&self.uid)
    }

    /// What the pod calls itself; a pod in the node's network goes by the node's name.
    pub(super) fn names(&self, desired: &Desired) -> Result<Names, String> {
        let dns = self.shared.network.dns();
        let domain = dns.map_or_else(|| cluster_dns::DOMAIN.to_owned(), |dns| dns.domain);
        Names::of(&desired.pod, self.shared.config.node_name.as_str(), &domain)
    }
}

/// Whether the pod's spec sets a flag.
pub(super) fn spec_says(desired: &Desired, flag: impl Fn(&PodSpec) -> Option<bool>) -> bool {
    desired.pod.spec.as_ref().and_then(flag) == Some(true)
}

pub(super) fn host_network(desired: &Desired) -> bool {
    spec_says(desired, |spec| spec.host_network)
}
