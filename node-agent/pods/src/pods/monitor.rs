//! Watches over the whole node: what its pods use, evictions under pressure, and its shutdown.

use std::collections::BTreeSet;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use fairlead_api::footprint;
use fairlead_podspec::is_critical;
use fairlead_shim::protocol::Phase;
use fairlead_usage::{
    ContainerLocation, MachineSample, PodLocation, Recorder, Sample, VolumeLocation, tree_size,
};
use fairlead_views::usage::{Page, PageRequest, Usage};
use fairlead_volumes::{PodDisk, empty_dir_path, is_in_memory};
use futures::future::join_all;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::{Entry, Pods};
use crate::eviction::next_victim;
use crate::namespace_work::step_aside;
use crate::pod::Failure;
use crate::pressure::{EvictionSignal, Memory, SHORTAGE, Shortage, shortages};
use crate::worker::{Shared, Termination};
use crate::{reserve, written};

/// After its grace, a pod needs this long to be killed and reported.
const END_WAIT: Duration = Duration::from_secs(3);
/// How often a tenant's shares of processes and CPU are set anew.
const SHARING_PERIOD: Duration = Duration::from_secs(1);

/// The pages about one namespace that are being made or sent at a time.
const PAGES_PER_NAMESPACE: usize = 4;

impl Pods {
    /// Samples the usage, trims kept logs, evicts pods under pressure, and reports volumes that hang. Never returns.
    pub async fn monitor(&self) {
        tokio::join!(
            self.record_usage(),
            self.relieve_pressure(),
            self.keep_reserve(),
            self.renew_shares(),
            self.end_pods_without_volume(),
            self.watch_volumes()
        );
    }

    /// The latest rates of the node and its pods.
    pub fn usage(&self) -> Usage {
        self.recorder().usage().clone()
    }

    /// Waits for the turn of a request that names a namespace. Hold the result until the page is sent.
    pub async fn page_turn(&self, request: &PageRequest) -> Option<OwnedSemaphorePermit> {
        let namespace = request.namespace.as_ref()?;
        let turns = self.shared.page_turns.of(namespace, PAGES_PER_NAMESPACE);
        turns.acquire_owned().await.ok()
    }

    /// One of kubelet's pages.
    pub async fn page(&self, request: &PageRequest) -> String {
        let config = &self.shared.config;
        let render = self
            .recorder()
            .page(request, config.node_name.as_str(), &config.data_dir);
        let page = request.page;
        if page == Page::History {
            // In this task, or a cancelled request would give up its turn while its work goes on.
            return step_aside(|| render(&Sample::default()));
        }
        let (mut locations, mounts) = match page {
            Page::Machine => (Vec::new(), self.measure_mounts().await),
            _ => (self.locations().await, Vec::new()),
        };
        if matches!(page, Page::Agent | Page::Summary) {
            self.measure_claims(&mut locations).await;
        }
        let files = Arc::clone(&self.kept_files);
        let rendered = spawn_blocking(move || {
            let mut sample = Sample::take_for(page, locations, &files);
            sample.mounts = mounts;
            render(&sample)
        });
        rendered.await.unwrap_or_default()
    }

    /// The metrics of image pulls and evictions, in Prometheus' format.
    pub fn metrics(&self) -> String {
        let downloaded_bytes = self.shared.images.downloaded_bytes();
        self.shared.pull_counts.page(downloaded_bytes) + &self.evictions.page()
    }

    /// Kubelet's `/metrics/probes`.
    pub async fn probe_metrics(&self) -> String {
        let roster = self.roster.lock().await;
        let mut page = fairlead_metrics::Page::default();
        let counter = fairlead_metrics::Type::Counter;
        let mut family = page.family("prober_probe_total", counter, "Probes by their result.");
        for entry in roster.workers.values() {
            entry
                .probe_counts
                .write(&mut family, &entry.desired.borrow().pod);
        }
        page.finish()
    }

    /// Kills the pods whose volume another node may have taken over. They could still serve what they have read.
    async fn end_pods_without_volume(&self) {
        let mut doomed = self.shared.storage.pods_to_end();
        doomed.mark_changed();
        while doomed.changed().await.is_ok() {
            let roster = self.roster.lock().await;
            let uids = doomed.borrow_and_update().clone();
            for entry in uids.iter().filter_map(|uid| roster.workers.get(uid)) {
                entry.end(Failure::lost_volume(), 0);
            }
        }
    }

    /// Ends all pods because the machine shuts down: ordinary ones first, then critical ones.
    pub async fn shut_down(&self) {
        self.roster.lock().await.is_shutting_down = true;
        let times = self.shared.config.settings.shutdown;
        for (critical, seconds) in [
            (false, times.ordinary_seconds),
            (true, times.critical_seconds),
        ] {
            let roster = self.roster.lock().await;
            let entries = roster.workers.values();
            let entries =
                entries.filter(|entry| is_critical(&entry.desired.borrow().pod) == critical);
            let ended = Vec::from_iter(entries.map(|entry| {
                entry.end(Failure::shutdown(), seconds.into());
                let mut state = entry.state.clone();
                // An error means that the pod is gone.
                async move { drop(state.wait_for(|state| !state.alive).await) }
            }));
            drop(roster);
            // What is still there is the machine's to kill.
            let _late = timeout(
                Duration::from_secs(seconds.into()) + END_WAIT,
                join_all(ended),
            )
            .await;
        }
    }

    /// Takes new pods again, because the shutdown was cancelled.
    pub async fn resume(&self) {
        self.roster.lock().await.is_shutting_down = false;
    }

    async fn record_usage(&self) {
        let mut ticks = interval(fairlead_usage::PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let sample = self.sample().await;
            self.kept_files.close_idle(&sample.ids());
            self.recorder().record(sample);
        }
    }

    async fn renew_shares(&self) {
        let mut ticks = interval(SHARING_PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            if !self.shared.tenants.is_empty() {
                let shared = Arc::clone(&self.shared);
                let _panicked = spawn_blocking(move || shared.renew_shares()).await;
            }
        }
    }

    async fn relieve_pressure(&self) {
        let config = &self.shared.config;
        let settings = &config.settings.eviction;
        let mut memory = Memory::default();
        let mut ticks = interval(Duration::from_secs(settings.period_seconds.get().into()));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            // First, so that no pod is evicted for the space of kept logs.
            let shared = Arc::clone(&self.shared);
            let trim = move || shared.logs.trim(&shared.config.settings, Timestamp::now());
            let _panicked = spawn_blocking(trim).await;
            let mut left_for_pods_bytes = None;
            if config.settings.reserved.contains_key("memory") {
                let pods = self.measure_memory().await;
                let used = pods.iter().map(|(_, bytes)| bytes).sum();
                let all = footprint::of(&self.shared.ledger.allocatable(), "memory").value();
                left_for_pods_bytes = Some(all.unsigned_abs().saturating_sub(used));
            }
            let look = || {
                let disk = self.shared.data_disk();
                shortages(settings, &MachineSample::take(), &disk, left_for_pods_bytes)
            };
            let mut found = look();
            let is_of_disk =
                |one: &Shortage| matches!(one.of, EvictionSignal::Disk | EvictionSignal::Inodes);
            if found.iter().any(is_of_disk) {
                self.free_ended().await;
                found = look();
            }
            let hold = Duration::from_secs(settings.hold_seconds.into());
            let pressure = memory.update(&found, Instant::now(), hold);
            self.shared.availability.send_if_modified(|availability| {
                std::mem::replace(&mut availability.pressure, pressure) != pressure
            });
            if let Some(shortage) = found.first() {
                self.evict(*shortage).await;
            }
        }
    }

    async fn keep_reserve(&self) {
        let (sender, mut victims) = mpsc::unbounded_channel();
        // The set ends the task when the monitor is dropped.
        let mut keeper = JoinSet::new();
        keeper.spawn(reserve::keep(Arc::clone(&self.shared), sender));
        while let Some(uid) = victims.recv().await {
            let message = format!(
                "{SHORTAGE}: ephemeral-storage. The pod went on writing into the reserve of the node's disk."
            );
            if let Some(entry) = self.roster.lock().await.workers.get(&uid) {
                self.evictions.add(EvictionSignal::Disk);
                entry.end(Failure::pressure(message), 0);
            }
        }
    }

    async fn evict(&self, shortage: Shortage) {
        let used = match shortage.of {
            EvictionSignal::Memory => self.measure_memory().await,
            EvictionSignal::Processes => self.measure_tasks().await,
            EvictionSignal::Disk => self.measure_disk(|(bytes, _)| bytes).await,
            EvictionSignal::Inodes => self.measure_disk(|(_, inodes)| inodes).await,
        };
        let roster = self.roster.lock().await;
        let (mut pods, mut ending) = (Vec::new(), Vec::new());
        for (uid, used) in used {
            let Some(entry) = roster.workers.get(&uid) else {
                continue;
            };
            let desired = entry.desired.borrow();
            if let Some(termination) = &desired.termination {
                let state = entry.state.borrow();
                let mut runs = state.containers.iter();
                let disk = PodDisk::of_pod(&self.shared.config.pod_data_dir(&uid));
                let goes_with_sandbox = shortage.of == EvictionSignal::Memory
                    || (shortage.of == EvictionSignal::Disk && disk.file().is_some());
                if (goes_with_sandbox && state.alive)
                    || runs.any(|run| matches!(run.phase, Phase::Running { .. }))
                {
                    ending.push((Arc::clone(&desired.pod), termination.decided_at.elapsed()));
                }
                continue;
            }
            pods.push((Arc::clone(&desired.pod), used));
        }
        let pods = Vec::from_iter(pods.iter().map(|(pod, used)| (&**pod, *used)));
        let ending = Vec::from_iter(ending.iter().map(|(pod, waited)| (&**pod, *waited)));
        let chosen = next_victim(shortage.of, &pods, &ending, &roster.objects);
        if let Some(entry) = chosen.and_then(|pod| roster.workers.get(pod.metadata.uid.as_ref()?)) {
            tracing::warn!(?shortage, "evicting a pod");
            self.evictions.add(shortage.of);
            entry.end(Failure::pressure(shortage.message()), 0);
        }
    }

    /// The working set of each pod with a sandbox, by uid. Its volumes in memory stay while no container runs.
    async fn measure_memory(&self) -> Vec<(String, u64)> {
        let mut groups = Vec::new();
        for (uid, entry) in &self.roster.lock().await.workers {
            if entry.state.borrow().alive {
                groups.push((uid.clone(), self.shared.groups_of(uid).counted(None)));
            }
        }
        let measured = groups
            .into_iter()
            .filter_map(|(uid, group)| Some((uid, group.counters().ok()?.working_set_bytes)));
        spawn_blocking(move || measured.collect())
            .await
            .unwrap_or_default()
    }

    /// The threads of each pod with a running container, by uid.
    async fn measure_tasks(&self) -> Vec<(String, u64)> {
        let pods = self.sample().await.pods;
        Vec::from_iter(
            pods.iter()
                .map(|pod| (pod.location.uid.clone(), pod.location.group.tasks())),
        )
    }

    /// The disk usage of each pod with a sandbox or a disk, by uid. `part` chooses between bytes and inodes.
    async fn measure_disk(&self, part: fn((u64, u64)) -> u64) -> Vec<(String, u64)> {
        let mut pods = Vec::new();
        for (uid, entry) in &self.roster.lock().await.workers {
            let state = entry.state.borrow();
            let data_dir = self.shared.config.pod_data_dir(uid);
            if state.alive || PodDisk::of_pod(&data_dir).file().is_some() {
                let mut paths =
                    BTreeSet::from_iter(written::paths(&entry.desired.borrow().pod, &data_dir));
                let runs = state.containers.iter();
                paths.extend(runs.filter_map(|run| Some(run.record.log_path.parent()?.to_owned())));
                pods.push((uid.clone(), paths));
            }
        }
        let measured = pods.into_iter().map(move |(uid, paths)| {
            let used: u64 = paths.iter().map(|path| part(tree_size(path))).sum();
            (uid, used)
        });
        spawn_blocking(move || measured.collect())
            .await
            .unwrap_or_default()
    }

    /// Frees the disk space of the pods that have ended.
    async fn free_ended(&self) {
        let mut ended = Vec::new();
        for (uid, entry) in &self.roster.lock().await.workers {
            if entry.has_ended() && !entry.state.borrow().alive {
                let pod = Arc::clone(&entry.desired.borrow().pod);
                ended.push((pod, self.shared.config.pod_data_dir(uid)));
            }
        }
        let free = move || {
            for (pod, dir) in ended {
                written::free(&pod, &dir);
            }
        };
        let _panicked = spawn_blocking(free).await;
    }

    async fn sample(&self) -> Sample {
        let locations = self.locations().await;
        let sample = spawn_blocking(move || Sample::take(locations));
        sample.await.unwrap_or_default()
    }

    pub(super) async fn locations(&self) -> Vec<Arc<PodLocation>> {
        let mut roster = self.roster.lock().await;
        let workers = roster.workers.iter_mut();
        workers
            .filter_map(|(uid, entry)| entry.location(uid, &self.shared))
            .collect()
    }

    pub(super) fn recorder(&self) -> MutexGuard<'_, Recorder> {
        self.recorder.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Entry {
    /// Makes the pod fail, unless it is ending already.
    fn end(&self, failure: Failure, grace_s: i64) {
        self.desired.send_modify(|desired| {
            desired
                .termination
                .get_or_insert(Termination::new(failure, grace_s));
        });
    }

    /// `None` if no container runs.
    fn location(&mut self, uid: &str, shared: &Shared) -> Option<Arc<PodLocation>> {
        let known = self.location.take().filter(|location| {
            let state = self.state.borrow();
            let runs = state.containers.iter();
            let running = runs.filter(|run| matches!(run.phase, Phase::Running { .. }));
            let ids = location.containers.iter().map(|one| &one.id);
            running.map(|run| &run.record.id).eq(ids)
        });
        self.location = known.or_else(|| self.find_location(uid, shared).map(Arc::new));
        self.location.clone()
    }

    /// Reads from the disk.
    fn find_location(&self, uid: &str, shared: &Shared) -> Option<PodLocation> {
        let (pod, state) = (Arc::clone(&self.desired.borrow().pod), self.state.borrow());
        let mut runs = state.containers.iter();
        runs.find(|run| matches!(run.phase, Phase::Running { .. }))?;
        let group = shared.groups_of(uid).counted(None);
        let running = state.containers.iter().filter_map(|run| {
            let (Phase::Running { pid, started_at }, record) = (&run.phase, &run.record) else {
                return None;
            };
            Some(ContainerLocation {
                name: record.name.clone(),
                id: record.id.clone(),
                image: record.image.clone(),
                pid: *pid,
                started: *started_at,
                group: group.child(record.group()),
                writable: record.writable_dir.clone(),
                logs: record.log_path.parent()?.to_owned(),
            })
        });
        let created = state.containers.iter().map(|run| run.record.created_at);
        Some(PodLocation {
            namespace: pod.metadata.namespace.clone().unwrap_or_default(),
            name: pod.metadata.name.clone().unwrap_or_default(),
            uid: uid.to_owned(),
            started: created.min().unwrap_or_default(),
            group: group.clone(),
            has_network: pod
                .spec
                .as_ref()
                .is_some_and(|spec| spec.host_network != Some(true)),
            containers: running.collect(),
            volumes: volumes(&pod, uid, shared),
        })
    }
}

fn volumes(pod: &Pod, uid: &str, shared: &Shared) -> Vec<VolumeLocation> {
    let mounted = shared.storage.of_pod(uid);
    let files_dir = PodDisk::of_pod(&shared.config.pod_data_dir(uid)).files_dir();
    let locations = fairlead_api::storage::volumes(pod).filter_map(|volume| {
        let claim = fairlead_api::storage::claim_name(pod, volume);
        let path = match &claim {
            Some(_) => mounted
                .get(&volume.name)
                .filter(|record| !record.is_block)?
                .path
                .clone(),
            None if volume.empty_dir.is_some() && !is_in_memory(volume) => {
                empty_dir_path(&files_dir, &volume.name)
            }
            None => return None,
        };
        let name = volume.name.clone();
        Some(VolumeLocation {
            name,
            path,
            claim,
            filesystem: None,
        })
    });
    locations.collect()
}
