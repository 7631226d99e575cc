//! Runs the node's log pipelines: chooses their sources, connects their VPC connectors, and feeds the log shipper.
//!
//! `control plane → Record → Configuration → follower → statuses → Record, LogReport`. The [`Record`] is on disk before
//! a pod starts, and keeps the pod until the shipper has sent its last line. So no pod is too short to be followed.

mod configuration;
mod connectors;
mod follower;
mod keeper;
mod listed;
mod metrics;
mod output;
mod record;
mod report;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use fairlead_files::{Survives, remove_tree_if_any, write_atomically};
use fairlead_pods::{LogVolumes, Pods};
use fairlead_proto_follower::PipelineStatus;
use fairlead_proto_node as node;
use k8s_openapi::api::core::v1::Pod;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

pub(crate) use self::report::add_unsent;
use self::{
    listed::Listed,
    record::{Assigned, Reading, Record},
};

/// The end of a pod waits this long for the last lines in its volumes.
const LAST_LINES_WAIT: Duration = Duration::from_secs(10);
/// The longest wait for the shipper to drop an output or a mount.
const STOP_WAIT: Duration = Duration::from_secs(2);
const POLL_PERIOD: Duration = Duration::from_millis(50);

/// Where the files of pipelines lie.
pub(crate) struct Config {
    /// The file `fairlead-follower`.
    pub(crate) program: PathBuf,
    pub(crate) socket: PathBuf,
    /// The shipper's folder. It exists only while the node has sources.
    pub(crate) state: PathBuf,
    pub(crate) record: PathBuf,
    /// The folder of the connectors' namespaces.
    pub(crate) connectors: PathBuf,
    pub(crate) access_log: PathBuf,
    pub(crate) flow_log: PathBuf,
    /// For the node's name, and the folders of its pods.
    pub(crate) pods: fairlead_pods::Config,
}

impl Config {
    fn volumes(&self) -> LogVolumes {
        LogVolumes::of_node(&self.pods.run_dir)
    }

    /// The folders of all sources, and of the connectors.
    fn readable_folders(&self) -> Vec<PathBuf> {
        let volumes = self.volumes();
        let files = [&self.access_log, &self.flow_log].map(|file| file.parent());
        let folders = [self.pods.log_dir.as_path(), volumes.dir(), &self.connectors];
        let all = folders.into_iter().chain(files.into_iter().flatten());
        all.map(Path::to_owned).collect()
    }
}

/// The pipelines of this node. Dropping this value leaves the shipper and the connectors in place.
pub(crate) struct LogPipelines {
    config: Config,
    state: Arc<Mutex<State>>,
    changed: Arc<Notify>,
}

#[derive(Default)]
struct State {
    record: Record,
    /// The JSON that is on disk.
    saved: Vec<u8>,
    /// `None` until the control plane has sent them.
    listed: Option<Arc<Listed>>,
    /// The shipper's last response, by uid.
    statuses: BTreeMap<String, PipelineStatus>,
    /// The pipelines that must not send, because their connectors' policies leave a followed pod out.
    restrained: BTreeSet<String>,
    /// Those whose outputs the shipper is known to have dropped.
    stopped: BTreeSet<String>,
}

impl LogPipelines {
    /// Reads the record. `pods` then keeps unsent logs, and lets the shipper finish before volumes go.
    pub(crate) fn open(config: Config, pods: &Pods) -> Self {
        let record = Record::load(&config.record);
        let state = Arc::new(Mutex::new(State {
            saved: record.encode(),
            record,
            ..State::default()
        }));
        let asked = Arc::clone(&state);
        pods.log_store()
            .hold(move |pod, _| lock(&asked).record.has_unsent(&pod.uid));
        let changed = Arc::new(Notify::new());
        let shared = (Arc::clone(&state), Arc::clone(&changed));
        pods.before_volumes_go(move |uid| {
            let (uid, (state, changed)) = (uid.to_owned(), shared.clone());
            Box::pin(async move { finish_volumes(&state, &changed, &uid).await })
        });
        Self {
            config,
            state,
            changed,
        }
    }

    /// Stops the pipelines that the policies of a new state would let out too far. Call it before that state is applied.
    pub(crate) async fn restrain(&self, sent: &node::LogPipelines) {
        {
            let mut state = lock(&self.state);
            let unguarded = state.record.unguarded(sent);
            if unguarded.is_subset(&state.restrained) {
                return;
            }
            state.restrained.extend(unguarded);
            // Or a shipper from before the agent's start would go on by itself.
            state.listed.get_or_insert_default();
        }
        let has_stopped = |state: &State| state.restrained.is_subset(&state.stopped);
        wait_until(&self.state, &self.changed, STOP_WAIT, has_stopped).await;
    }

    /// The endpoint names of the connectors that are there or that `sent` needs, by their ids. The dataplane must know a name
    /// before [`Self::follow`] connects the connector, because it does not restrict a link without one.
    pub(crate) fn connector_names(
        &self,
        sent: Option<&node::LogPipelines>,
    ) -> Vec<(String, (String, String))> {
        let node = self.config.pods.node_name.as_str();
        let known = lock(&self.state).listed.clone();
        let known = known
            .iter()
            .flat_map(|listed| listed.values())
            .map(|pipeline| &pipeline.message);
        let all = known.chain(sent.into_iter().flat_map(|sent| &sent.pipelines));
        all.filter_map(|pipeline| {
            let name = fairlead_api::connectors::pipeline_name(&pipeline.name, node);
            Some((
                connectors::id(pipeline)?,
                (pipeline.namespace.clone(), name),
            ))
        })
        .collect()
    }

    /// Takes the node's pipelines and pods in. Call it before those pods start. `mirrors` has the uids of static pods,
    /// by those of their mirrors.
    pub(crate) fn follow(
        &self,
        sent: &node::LogPipelines,
        pods: &[Pod],
        objects: &fairlead_pods::Objects,
        mirrors: &BTreeMap<String, String>,
    ) {
        let listed = listed::read(sent, mirrors);
        let assigned = pods.iter().filter_map(|pod| {
            let (metadata, paths) = (&pod.metadata, &self.config.pods);
            let (namespace, name, uid) = (
                metadata.namespace.as_ref()?,
                metadata.name.as_ref()?,
                metadata.uid.as_ref()?,
            );
            // Without its mirror, the control plane cannot say whether a static pod is selected.
            let is_known = !fairlead_pods::is_static(pod) || mirrors.values().any(|own| own == uid);
            let assigned = Assigned {
                pod,
                logs: paths.pod_log_dir(namespace, name, uid),
                is_of_tenant: objects.tenant_of(pod).is_some(),
            };
            is_known.then_some((uid.as_str(), assigned))
        });
        let mut state = lock(&self.state);
        if !listed.is_empty() || !state.record.pipelines.is_empty() {
            state
                .record
                .advance(&listed, &sent.deleted, &assigned.collect());
            self.save(&mut state);
        }
        let restrained = state.record.unguarded(sent);
        state.stopped.retain(|uid| restrained.contains(uid));
        state.restrained = restrained;
        state.listed = Some(Arc::new(listed));
        self.changed.notify_one();
    }

    /// The pipelines' part of the agent's page for Prometheus.
    pub(crate) fn metrics(&self) -> String {
        let state = lock(&self.state);
        metrics::page(&state.record, &state.statuses)
    }

    /// Ends the shipper, and removes its files. No agent may be running. The dataplane removes the connectors' links.
    pub(crate) async fn destroy(config: &Config) -> io::Result<()> {
        fairlead_supervisor::kill(&config.socket).await?;
        connectors::destroy(&config.connectors)?;
        let volumes = config.volumes();
        volumes.retain(&BTreeSet::new())?;
        remove_tree_if_any(volumes.dir())?;
        remove_tree_if_any(&config.state)?;
        remove_tree_if_any(&config.state.with_added_extension("claims"))?;
        fairlead_files::remove_file_if_any(&config.record)
    }

    /// Writes the record if it has changed. A full disk holds up no pod.
    fn save(&self, state: &mut State) {
        let (path, json) = (&self.config.record, state.record.encode());
        if json != state.saved {
            match write_atomically(path, &json, Survives::ProcessCrash) {
                Ok(()) => state.saved = json,
                Err(error) => {
                    tracing::warn!(path = %path.display(), %error, "cannot save the sources of log pipelines: check the disk")
                }
            }
        }
    }
}

/// Waits until the last lines in a pod's volumes are sent, and then takes its mounts from the shipper.
async fn finish_volumes(state: &Mutex<State>, changed: &Notify, pod: &str) {
    if !lock(state).record.advance_volumes(pod, Reading::Finishing) {
        return;
    }
    let is_sent = |state: &State| !state.record.is_finishing(pod);
    wait_until(state, changed, LAST_LINES_WAIT, is_sent).await;
    let (has_open_mounts, before) = {
        let mut state = lock(state);
        let has_open_mounts = state.record.is_finishing_mounts(pod);
        state.record.advance_volumes(pod, Reading::Over);
        let generations = state.statuses.values().map(|one| one.generation);
        (has_open_mounts, generations.max().unwrap_or(0))
    };
    changed.notify_one();
    // The files with unsent lines keep their mounts busy until the shipper has its next configuration.
    if has_open_mounts {
        let has_obeyed = |state: &State| state.statuses.values().all(|one| one.generation > before);
        wait_until(state, changed, STOP_WAIT, has_obeyed).await;
    }
}

/// Has the shipper asked again and again, until the condition holds or the time is over.
async fn wait_until(
    state: &Mutex<State>,
    changed: &Notify,
    wait_max: Duration,
    holds: impl Fn(&State) -> bool,
) {
    let end = Instant::now() + wait_max;
    while Instant::now() < end {
        if holds(&lock(state)) {
            return;
        }
        changed.notify_one();
        sleep(POLL_PERIOD).await;
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
