//! All pods of a node: a worker for each that is assigned or still here.

mod connect;
mod held_devices;
mod leftovers;
mod logged_errors;
mod monitor;
mod sockets;
mod strains;
mod unsaved;
mod volume_access;
mod volume_health;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use fairlead_api::footprint::{self, Amounts};
use fairlead_images::Images;
use fairlead_podspec::{Objects, is_static};
use fairlead_runtime::{
    Config, Machine, PodNetwork, PodState, Runtime, RuntimeError, Runtimes, allocatable, cni,
    layers_in_use, node_resources,
};
use fairlead_shim::Mounts;
use fairlead_shim::protocol::Phase;
use fairlead_stream::pod::PodId;
use fairlead_usage::{KeptFiles, MountTable, PodLocation, Recorder};
use fairlead_volumes::{KeyedLocks, Storage, TokenIssuer};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};

pub use self::held_devices::ContainerDevices;
use crate::availability::Availability;
use crate::claims::{Claims, report_absences};
use crate::devices::Devices;
use crate::ledger::Ledger;
use crate::lingering::Lingering;
use crate::logs::store::LogStore;
use crate::logs::{self, LogRequest};
use crate::namespace_work::{NamespaceWork, Namespaces, aside};
use crate::pod::Failure;
use crate::pressure::EvictionCounts;
use crate::probes::ProbeCounts;
use crate::report::Report;
use crate::tenant_shares::Tenants;
use crate::turns::Turns;
use crate::worker::{Desired, Shared, Termination, Worker, has_ended, is_terminal};

/// Why the node's pods could not be taken up or removed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A setting is invalid.
    #[error("{0}")]
    Setting(String),
    /// A directory of the configuration cannot be used.
    #[error("cannot prepare {}", path.display())]
    Directory {
        /// Which.
        path: std::path::PathBuf,
        /// Why.
        source: io::Error,
    },
    /// The store of images cannot be opened.
    #[error(transparent)]
    Images(#[from] fairlead_images::Error),
    /// The plugin for the runtimes of the CRI cannot be installed.
    #[error("cannot install the CNI plugin; see pods.cni_conf_dir and pods.cni_bin_dir")]
    Cni(#[source] io::Error),
    /// That plugin cannot be removed.
    #[error("cannot remove the CNI plugin; see pods.cni_conf_dir and pods.cni_bin_dir")]
    CniRemoval(#[source] io::Error),
    /// The machine's cgroup hierarchies cannot be found.
    #[error("cannot find the cgroup hierarchies")]
    Cgroups(#[source] io::Error),
    /// Pods that an earlier agent left cannot be listed, stopped or removed.
    #[error("cannot take care of the pods already here")]
    Runtime(#[from] RuntimeError),
    /// A pod's volume cannot be unmounted.
    #[error("cannot release the volumes of pod {uid}: {why}")]
    Volume {
        /// The pod.
        uid: String,
        /// Why.
        why: String,
    },
    /// A replicated volume cannot be taken out of DRBD.
    #[error("cannot stop the replication of volumes: {0}")]
    Replication(String),
    /// A pod's network cannot be removed.
    #[error("cannot detach pod {uid} from the network")]
    Network {
        /// The pod.
        uid: String,
        /// Why.
        source: fairlead_runtime::NetworkError,
    },
}

/// The pods of a node. Dropping it leaves them running: a later [`Pods::start`] adopts them.
pub struct Pods {
    shared: Arc<Shared>,
    roster: Mutex<Roster>,
    /// The objects that the storage follows.
    objects: watch::Sender<Arc<Objects>>,
    /// Changes whenever a pod gets a worker.
    arrivals: watch::Sender<()>,
    recorder: std::sync::Mutex<Recorder>,
    evictions: EvictionCounts,
    kept_files: Arc<KeptFiles>,
    mount_table: Arc<MountTable>,
    maps_bytes: AtomicU64,
    /// Dropping it ends the node's tasks.
    _tasks: JoinSet<()>,
}

#[derive(Default)]
struct Roster {
    workers: BTreeMap<String, Entry>,
    /// Found running at the start and not heard of since.
    left_behind: BTreeMap<String, Pod>,
    /// Gone, but still assigned: their going is reported until the control plane has heard.
    gone: BTreeSet<String>,
    /// A pod that arrives now fails at once.
    is_shutting_down: bool,
    /// As they were assigned last.
    objects: Arc<Objects>,
}

impl Roster {
    /// Makes all other workers remove their pods.
    fn keep(&mut self, named: &BTreeSet<String>) {
        for (_, entry) in self.workers.iter().filter(|(uid, _)| !named.contains(*uid)) {
            entry.desired.send_if_modified(|desired| {
                let is_new = !desired.removed;
                desired.objects.forget();
                (desired.terminating, desired.removed) = (true, true);
                is_new
            });
        }
        self.gone.retain(|uid| named.contains(uid));
        self.workers
            .retain(|uid, entry| named.contains(uid) || !entry.task.is_finished());
    }

    /// The states of a static pod's earlier versions. It must wait for their end, because it uses their ports and files.
    fn predecessors(&self, new: &Desired) -> Vec<watch::Receiver<PodState>> {
        if !is_static(&new.pod) || new.terminating {
            return Vec::new();
        }
        let own = &new.pod.metadata;
        let is_earlier = |entry: &&Entry| {
            let Desired { pod, removed, .. } = &*entry.desired.borrow();
            (is_static(pod) || *removed)
                && (&pod.metadata.namespace, &pod.metadata.name) == (&own.namespace, &own.name)
        };
        let earlier = self.workers.values().filter(is_earlier);
        earlier.map(|entry| entry.state.clone()).collect()
    }
}

struct Entry {
    desired: watch::Sender<Desired>,
    state: watch::Receiver<PodState>,
    /// The status that the worker has reported last.
    status: watch::Receiver<Option<PodStatus>>,
    probe_counts: ProbeCounts,
    /// Holds while the same containers run.
    location: Option<Arc<PodLocation>>,
    runtime: Arc<dyn Runtime>,
    task: JoinHandle<()>,
}

impl Entry {
    /// Whether it has the names of a request for its uid. The asker's rights were checked for those names.
    fn is(&self, asked: &PodId) -> bool {
        let metadata = &self.desired.borrow().pod.metadata;
        asked.agrees_with(metadata.namespace.as_deref(), metadata.name.as_deref())
    }

    /// The work of the pod's namespace, if that is a tenant's.
    fn tenants_work(&self, shared: &Shared) -> Option<Arc<NamespaceWork>> {
        let desired = self.desired.borrow();
        let namespace = desired.pod.metadata.namespace.as_deref()?;
        desired
            .is_of_tenant()
            .then(|| shared.namespaces.of(namespace))
    }

    /// Whether the pod has run to its end. The assigned pod may not say so: a node is not told what it has reported.
    fn has_ended(&self) -> bool {
        let is_reported = self.status.borrow().as_ref().is_some_and(is_terminal);
        is_reported || has_ended(&self.desired.borrow().pod)
    }

    /// The pod with its latest status, which the control plane may not have yet.
    fn pod(&self) -> Pod {
        let mut pod = Pod::clone(&self.desired.borrow().pod);
        pod.status = self.status.borrow().clone().or(pod.status);
        pod
    }
}

impl Pods {
    /// Takes up the node's pods, adopting those that run. Nothing is stopped before the first
    /// [`Pods::assign`].
    ///
    /// # Errors
    /// When a directory cannot be made or the pods already here cannot be listed.
    pub fn start(
        config: Config,
        network: Arc<dyn PodNetwork>,
        issuer: Arc<dyn TokenIssuer>,
        reports: mpsc::Sender<Report>,
    ) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(Self::set_up(config, network, issuer, reports))
    }

    async fn set_up(
        config: Config,
        network: Arc<dyn PodNetwork>,
        issuer: Arc<dyn TokenIssuer>,
        reports: mpsc::Sender<Report>,
    ) -> Result<Self, Error> {
        config.check().map_err(Error::Setting)?;
        let config = Arc::new(config);
        for path in [
            &config.data_dir,
            &config.run_dir,
            &config.log_dir,
            &config.cgroup_v2,
        ] {
            fs::create_dir_all(path).map_err(unusable(path))?;
        }
        // Specs of containers hold what Secrets gave their environments.
        for path in [config.run_dir.join("pods"), config.data_dir.join("pods")] {
            create_private(&path).map_err(unusable(&path))?;
        }
        let images = open_images(&config)?;
        let runtimes = Arc::new(Runtimes::new(&config, &images)?);
        let storage = Arc::new(open_storage(&config)?);
        let left_behind = leftovers::find(&config, &storage)?;
        let logs = LogStore::open(&config.log_dir, |uid| left_behind.contains_key(uid));
        let (objects, followed) = watch::channel(Arc::default());
        let availability = watch::Sender::new(Availability::default());
        let (devices, registrar) = Devices::open(&config, availability.clone())
            .map_err(unusable(&config.device_plugins_dir()))?;
        let mut tasks = JoinSet::new();
        tasks.spawn(registrar);
        let claims = Claims::open(&config, storage.device_drivers());
        let (data_dir, drivers) = (config.data_dir.clone(), storage.device_drivers());
        tasks.spawn(report_absences(data_dir, drivers, reports.clone()));
        tasks.spawn(Arc::clone(&storage).serve(followed, reports.clone()));
        let (maintained, followed) = (Arc::clone(&images), Arc::clone(&runtimes));
        tasks.spawn(async move { maintained.maintain().await });
        tasks.spawn(async move { followed.follow().await });
        if !config.runtimes.is_empty() {
            let listener = cni::server::install(&config).map_err(Error::Cni)?;
            tasks.spawn(cni::server::serve(
                listener,
                Arc::clone(&config),
                Arc::clone(&network),
            ));
        }
        let shared = Arc::new(Shared {
            cgroups: Mounts::discover().map_err(Error::Cgroups)?,
            ledger: Ledger::new(allocatable_beside(&config, 0)),
            lingering: Lingering::default(),
            machine: Machine::probe(),
            layers_dir: images.layers_dir(),
            images,
            logs: Arc::new(logs),
            config,
            runtimes,
            devices,
            claims,
            availability,
            network,
            issuer,
            storage,
            volume_reader: std::sync::OnceLock::new(),
            lookups: KeyedLocks::default(),
            pull_counts: Arc::default(),
            pull_turns: Turns::default(),
            walk_turns: Turns::default(),
            page_turns: Turns::default(),
            copy_turns: Turns::default(),
            tenants: Tenants::default(),
            mount_lookups: KeyedLocks::default(),
            namespaces: Namespaces::default(),
            reports,
        });
        let roster = Mutex::new(Roster {
            left_behind,
            ..Roster::default()
        });
        Ok(Self {
            shared,
            roster,
            objects,
            arrivals: watch::Sender::default(),
            recorder: std::sync::Mutex::default(),
            evictions: EvictionCounts::default(),
            kept_files: Arc::new(KeptFiles::within_limit()),
            mount_table: Arc::default(),
            maps_bytes: AtomicU64::new(0),
            _tasks: tasks,
        })
    }

    /// The node's pressure and devices, and their changes.
    pub fn availability(&self) -> watch::Receiver<Availability> {
        self.shared.availability.subscribe()
    }

    /// Sets the memory that the dataplane's maps take, and that pods therefore cannot have.
    pub fn set_maps_bytes(&self, maps_bytes: u64) {
        self.maps_bytes.store(maps_bytes, Ordering::Relaxed);
        self.measure_allocatable();
    }

    fn measure_allocatable(&self) {
        let Shared { config, ledger, .. } = &*self.shared;
        let maps_bytes = self.maps_bytes.load(Ordering::Relaxed);
        ledger.set_allocatable(allocatable_beside(config, maps_bytes));
    }

    /// Runs these pods before the first [`Pods::assign`], and leaves those of an earlier agent as they are.
    pub fn begin(&self, pods: Vec<Pod>) -> BoxFuture<'_, ()> {
        Box::pin(self.begin_workers(pods))
    }

    async fn begin_workers(&self, pods: Vec<Pod>) {
        let mut roster = self.roster.lock().await;
        roster.keep(
            &pods
                .iter()
                .filter_map(|pod| pod.metadata.uid.clone())
                .collect(),
        );
        // Static pods are critical, so none is rejected.
        self.reserve(&roster, &pods);
        for pod in pods {
            let uid = pod.metadata.uid.clone().unwrap_or_default();
            roster.left_behind.remove(&uid);
            self.sync_worker(&mut roster, uid, Desired::new(pod, Arc::default()), None)
                .await;
        }
    }

    /// The node's images.
    pub fn images(&self) -> Arc<Images> {
        Arc::clone(&self.shared.images)
    }

    /// The logs of the node's pods, and of those that have left it.
    pub fn log_store(&self) -> Arc<LogStore> {
        Arc::clone(&self.shared.logs)
    }

    /// Stops and removes all pods but those with these uids. Call it before the network forgets the others, or one of
    /// them could still be connected and started as a pod that no policy applies to.
    pub async fn remove_all_but(&self, uids: &BTreeSet<String>) {
        self.roster.lock().await.keep(uids);
    }

    /// Says which pods the node has: all of them, each time, with all objects they refer to. Pods
    /// that are here and not named are stopped and removed.
    pub fn assign(&self, pods: Vec<Pod>, objects: Objects) -> BoxFuture<'_, ()> {
        Box::pin(self.assign_workers(pods, objects))
    }

    async fn assign_workers(&self, mut pods: Vec<Pod>, objects: Objects) {
        let mut roster = self.roster.lock().await;
        // Most states differ in Services only: pods whose part is the same are not woken.
        if *roster.objects != objects {
            roster.objects = Arc::new(objects);
            self.objects.send_replace(Arc::clone(&roster.objects));
        }
        let objects = Arc::clone(&roster.objects);
        self.shared.set_tenants(&pods, &objects);
        let mut shortages = self.reserve(&roster, &pods);
        let named = BTreeSet::from_iter(pods.iter().filter_map(|pod| pod.metadata.uid.clone()));
        // What an earlier agent left and nobody wants: known by no more than its sandbox.
        let left_behind = std::mem::take(&mut roster.left_behind).into_iter();
        for (uid, pod) in left_behind.filter(|(uid, _)| !named.contains(uid)) {
            let desired = Desired {
                terminating: true,
                removed: true,
                ..Desired::new(pod, Arc::clone(&objects))
            };
            self.sync_worker(&mut roster, uid, desired, None).await;
        }
        // After a restart, the deleted pods must be counted before another one starts.
        pods.sort_by_key(|pod| pod.metadata.deletion_timestamp.is_none());
        for pod in pods {
            let Some(uid) = pod.metadata.uid.clone() else {
                continue;
            };
            let desired = Desired::new(pod, Arc::clone(&objects));
            let shortage = shortages.remove(&uid);
            self.sync_worker(&mut roster, uid, desired, shortage).await;
        }
        roster.keep(&named);
    }

    /// Brings the ledger up to date with all pods of the node. Returns by uid the new pods that do not fit.
    fn reserve(&self, roster: &Roster, pods: &[Pod]) -> BTreeMap<String, Failure> {
        // The scheduler no longer counts a pod that has ended or was deleted by force, although it may still be stopping.
        let counted = pods.iter().filter(|pod| !has_ended(pod));
        let counted = BTreeSet::from_iter(counted.filter_map(|pod| pod.metadata.uid.as_ref()));
        for uid in roster.workers.keys().filter(|uid| !counted.contains(uid)) {
            self.shared.ledger.release(uid);
        }
        let is_new = |uid: &String| !roster.workers.contains_key(uid) && !roster.gone.contains(uid);
        let mut new = pods
            .iter()
            .filter(|pod| pod.metadata.uid.as_ref().is_some_and(is_new))
            .peekable();
        if new.peek().is_some() {
            // The disk or the memory may have grown, and the scheduler knows that from the Node's status.
            self.measure_allocatable();
        }
        self.shared.reserve(new)
    }

    /// Hands what is wanted to the pod's worker, or starts one.
    async fn sync_worker(
        &self,
        roster: &mut Roster,
        uid: String,
        mut desired: Desired,
        shortage: Option<Failure>,
    ) {
        if let Some(entry) = roster.workers.get(&uid) {
            if !entry.task.is_finished() {
                // A terminating pod cannot come back.
                entry.desired.send_if_modified(|present| {
                    let terminating = present.terminating || desired.terminating;
                    let has_other_objects = present.objects.follow(&desired.objects);
                    let next = Desired {
                        objects: present.objects.clone(),
                        terminating,
                        termination: present.termination.clone(),
                        ..desired
                    };
                    let differs = has_other_objects || next != *present;
                    *present = next;
                    differs
                });
                return;
            }
            roster.workers.remove(&uid);
            // The same file makes the same pod again.
            if !is_static(&desired.pod) || desired.terminating {
                roster.gone.insert(uid.clone());
            }
        }
        if roster.gone.contains(&uid) {
            report_gone(&self.shared.reports, &desired.pod).await;
            return;
        }
        desired.termination = roster
            .is_shutting_down
            .then(|| Termination::new(Failure::shutdown(), 0));
        let pod = Arc::clone(&desired.pod);
        let is_of_tenant = desired.is_of_tenant();
        let predecessors = roster.predecessors(&desired);
        let (desired_sender, desired_receiver) = watch::channel(desired);
        let (state_sender, state) = watch::channel(PodState::default());
        let channels = (desired_receiver.clone(), state.clone());
        self.shared.lingering.follow(channels);
        let (status_sender, status) = watch::channel(None);
        let probe_counts = ProbeCounts::default();
        let counted = probe_counts.clone();
        let shared = Arc::clone(&self.shared);
        let (runtime, missing) = shared.runtimes.of(&pod);
        let chosen = (Arc::clone(&runtime), missing);
        let task = tokio::spawn(async move {
            for mut state in predecessors {
                // The channel closes when its worker ends.
                while state.changed().await.is_ok() {}
            }
            let reports = shared.reports.clone();
            let work = Box::pin(Worker::run(
                shared,
                chosen,
                shortage,
                desired_receiver,
                state_sender,
                status_sender,
                counted,
            ));
            let is_gone = if is_of_tenant {
                aside(work).await
            } else {
                work.await
            };
            if is_gone {
                report_gone(&reports, &pod).await;
            }
        });
        roster.workers.insert(
            uid,
            Entry {
                desired: desired_sender,
                state,
                status,
                probe_counts,
                location: None,
                runtime,
                task,
            },
        );
        self.arrivals.send_replace(());
    }

    /// The node's pods with their latest statuses.
    pub async fn list(&self) -> Vec<Pod> {
        let roster = self.roster.lock().await;
        let entries = roster.workers.values();
        let assigned = entries.filter(|entry| !entry.desired.borrow().removed);
        assigned.map(Entry::pod).collect()
    }

    /// The node's pods as they were assigned. Unlike [`Self::list`], it copies none.
    pub async fn assigned(&self) -> Vec<Arc<Pod>> {
        let roster = self.roster.lock().await;
        let pods = roster.workers.values().filter_map(|entry| {
            let desired = entry.desired.borrow();
            (!desired.terminating).then(|| Arc::clone(&desired.pod))
        });
        pods.collect()
    }

    /// A container's log, in chunks; the channel closes at its end.
    ///
    /// # Errors
    /// A sentence for the user when the pod, the container or its log is not here.
    pub async fn logs(
        &self,
        request: LogRequest,
    ) -> Result<mpsc::Receiver<Result<Bytes, String>>, String> {
        let asked = PodId {
            uid: request.uid.clone(),
            namespace: request.namespace.clone(),
            name: request.pod.clone(),
        };
        let roster = self.roster.lock().await;
        let entry = roster
            .workers
            .get(&asked.uid)
            .filter(|entry| entry.is(&asked))
            .ok_or_else(|| format!("pod {:?} is not on this node", request.pod))?;
        let pod = entry.pod();
        let names: Vec<String> = fairlead_podspec::roles(&pod)
            .map(|(_, container)| container.name.clone())
            .collect();
        let container = match &request.container {
            Some(name) if fairlead_podspec::container(&pod, name).is_some() => name.clone(),
            Some(name) => {
                return Err(format!(
                    "container {name} is not valid for pod {}",
                    request.pod
                ));
            }
            None => match names.as_slice() {
                [only] => only.clone(),
                _ => {
                    return Err(format!(
                        "a container name must be specified for pod {}, choose one of: {names:?}",
                        request.pod
                    ));
                }
            },
        };
        let dir = self
            .shared
            .config
            .pod_log_dir(&request.namespace, &request.pod, &request.uid);
        let attempt = logs::attempt(pod.status.as_ref(), &container, request.previous);
        let attempt = attempt.ok_or_else(|| {
            format!(
                "previous terminated container {container:?} in pod {:?} not found",
                request.pod
            )
        })?;
        if !dir.join(&container).exists() {
            return Err(format!("container {container:?} has no log yet"));
        }
        let path = logs::path(&dir, &container, attempt);
        let (state, tenant) = (entry.state.clone(), entry.tenants_work(&self.shared));
        drop(roster);
        let permit = tenant.as_ref().map(|work| work.stream()).transpose()?;
        let log_path = path.clone();
        let runs = move || {
            state.borrow().containers.iter().any(|container| {
                container.record.log_path == log_path
                    && !matches!(container.phase, Phase::Exited(_))
            })
        };
        let (sender, receiver) = mpsc::channel(16);
        tokio::spawn(async move {
            let sending = logs::send(path, request, runs, sender);
            match tenant {
                Some(work) => work.read(sending).await,
                None => sending.await,
            }
            drop(permit);
        });
        Ok(receiver)
    }
}

impl Drop for Pods {
    fn drop(&mut self) {
        for entry in self.roster.get_mut().workers.values() {
            entry.task.abort();
        }
    }
}

fn allocatable_beside(config: &Config, maps_bytes: u64) -> Amounts {
    let capacity = node_resources(&config.data_dir, config.settings.max);
    footprint::read(Some(&allocatable(
        &capacity,
        &config.settings.reserved,
        maps_bytes,
    )))
}

/// Makes a directory that only root enters, or makes it so.
fn create_private(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o700))
}

fn open_storage(config: &Config) -> Result<Storage, Error> {
    let percent = config.settings.eviction.disk_percent;
    Storage::open(&config.data_dir, config.node_name.as_str(), percent)
        .map_err(unusable(&config.data_dir))
}

fn open_images(config: &Arc<Config>) -> Result<Arc<Images>, Error> {
    let own = Arc::clone(config);
    let in_use = Arc::new(move || layers_in_use(&own));
    let settings = fairlead_images::Settings {
        eviction_disk_percent: config.settings.eviction.disk_percent,
        eviction_inodes_percent: config.settings.eviction.inodes_percent,
        ..config.images.clone()
    };
    Ok(Arc::new(Images::open(
        &config.data_dir,
        settings,
        config.shim_command.clone(),
        in_use,
    )?))
}

fn unusable(path: &Path) -> impl FnOnce(io::Error) -> Error + use<> {
    let path = path.to_owned();
    |source| Error::Directory { path, source }
}

async fn report_gone(reports: &mpsc::Sender<Report>, pod: &Pod) {
    let metadata = &pod.metadata;
    let report = Report::Gone {
        namespace: metadata.namespace.clone().unwrap_or_default(),
        name: metadata.name.clone().unwrap_or_default(),
        uid: metadata.uid.clone().unwrap_or_default(),
    };
    // The receiver is gone only when the agent ends; the next one reports it again.
    let _ = reports.send(report).await;
}
