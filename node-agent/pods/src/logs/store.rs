//! The logs of all pods that are or were on the node.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fairlead_files::remove_tree_if_any;
use fairlead_runtime::Settings;
use fairlead_shim::log_file::{self, Rotation};
use fairlead_shim::protocol::{ContainerState, Phase};
use fairlead_usage::Filesystem;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::watch;

use super::record::{self, PodLogs, RunLog};
use super::retention::{self, Kept};
use super::search_limits::Limits;

type IsUnsent = Arc<dyn Fn(&PodLogs, &RunLog) -> bool + Send + Sync>;

/// Lists the node's logs, and removes kept ones by the bounds in `pods.kept_logs`. A log stays at its path from its
/// first line until its removal.
pub struct LogStore {
    dir: PathBuf,
    state: Mutex<State>,
    changed: watch::Sender<()>,
    pub(super) searches: Limits,
}

#[derive(Default)]
struct State {
    /// By uid.
    pods: BTreeMap<String, Arc<PodLogs>>,
    /// By the pod's uid. `None` until the control plane has sent a state.
    namespace_uids: Option<HashMap<String, String>>,
    is_unsent: Option<IsUnsent>,
}

impl LogStore {
    /// Reads the records below `dir`. A pod departs now unless `is_here` accepts its uid.
    pub(crate) fn open(dir: &Path, is_here: impl Fn(&str) -> bool) -> Self {
        let store = Self {
            dir: dir.to_owned(),
            state: Mutex::default(),
            changed: watch::Sender::new(()),
            searches: Limits::default(),
        };
        for pod in recorded_dirs(dir)
            .iter()
            .filter_map(|dir| PodLogs::load(dir))
        {
            let uid = pod.uid.clone();
            let has_vanished = pod.departed.is_none() && !is_here(&uid);
            store.state().pods.insert(uid.clone(), Arc::new(pod));
            if has_vanished {
                store.depart(&uid);
            }
        }
        store
    }

    /// The pods that are on the node, and those that have left it and still have logs.
    pub fn pods(&self) -> Vec<Arc<PodLogs>> {
        self.state().pods.values().cloned().collect()
    }

    /// Announces each change of [`pods`](Self::pods).
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Holds the logs that a pipeline has not sent completely: they stay longer, and go last. The store asks
    /// `is_unsent` before each removal, on a blocking thread. A later call replaces it.
    pub fn hold(&self, is_unsent: impl Fn(&PodLogs, &RunLog) -> bool + Send + Sync + 'static) {
        self.state().is_unsent = Some(Arc::new(is_unsent));
    }

    /// Sets the uids of the assigned pods' namespaces, by the pods' uids.
    pub fn set_namespace_uids(&self, uids: HashMap<String, String>) {
        let mut state = self.state();
        for (uid, namespace_uid) in &uids {
            if let Some(pod) = state.pods.get(uid)
                && pod.namespace_uid != *namespace_uid
            {
                let mut pod = PodLogs::clone(pod);
                pod.namespace_uid.clone_from(namespace_uid);
                self.put(&mut state, pod);
            }
        }
        state.namespace_uids = Some(uids);
    }

    /// Records a pod whose logs are in `dir`, and the runs that its runtime has. Writes only if they have changed.
    pub(crate) fn note(&self, dir: &Path, pod: &Pod, runs: &[ContainerState]) {
        let begun = runs.iter().filter(|run| run.phase != Phase::Creating);
        let present = Vec::from_iter(begun.map(|run| RunLog {
            container: run.record.name.clone(),
            attempt: run.record.attempt,
            has_ended: matches!(run.phase, Phase::Exited(_)),
            ..RunLog::default()
        }));
        let (now, mut state) = (Timestamp::now(), self.state());
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let old = state.pods.get(uid).cloned();
        let Some(mut new) = old.as_deref().cloned().or_else(|| PodLogs::named(dir)) else {
            return;
        };
        if new.departed.is_some() {
            // A restarted agent may get a deleted pod once more.
            if pod.spec.is_none() || pod.metadata.deletion_timestamp.is_some() {
                return;
            }
            // A static pod returns with its uid, and counts its runs from 0 again. A run without a file needs no move.
            for run in &new.runs {
                let _absent = log_file::move_away(&new.path(run), Rotation::default());
            }
            new.departed = None;
        }
        if let Some(known) = state.namespace_uids.as_ref().and_then(|all| all.get(uid)) {
            new.namespace_uid.clone_from(known);
        }
        new.describe(pod);
        if new.runs.is_empty() {
            new.find_runs();
        }
        new.observe(&present, now);
        if old.as_deref() != Some(&new) {
            self.put(&mut state, new);
        }
    }

    /// Begins to keep the logs of a pod that has left the node.
    pub(crate) fn depart(&self, uid: &str) {
        let mut state = self.state();
        if let Some(mut pod) = state.pods.get(uid).map(|pod| PodLogs::clone(pod)) {
            pod.find_runs();
            pod.depart(Timestamp::now());
            self.put(&mut state, pod);
        }
    }

    /// Removes the kept logs that exceed their bounds, or whose space the disk lacks. Blocks.
    pub(crate) fn trim(&self, settings: &Settings, now: Timestamp) {
        let (has_state, is_unsent) = {
            let state = self.state();
            (state.namespace_uids.is_some(), state.is_unsent.clone())
        };
        let pods = self.pods();
        let (mut runs, mut kept) = (Vec::new(), Vec::new());
        for pod in &pods {
            for run in &pod.runs {
                let Some(since) = run.kept_since else {
                    continue;
                };
                runs.push((pod, run));
                kept.push(Kept {
                    namespace: &pod.namespace,
                    since,
                    bytes: run.bytes,
                    // Until a state arrives, the agent does not know its pipelines.
                    is_unsent: !has_state || is_unsent.as_ref().is_some_and(|ask| ask(pod, run)),
                });
            }
        }
        if kept.is_empty() {
            return;
        }
        let disk = Filesystem::at(&self.dir).unwrap_or_default();
        for index in retention::plan(&kept, settings, &disk, now) {
            let (pod, run) = runs[index];
            self.remove(&pod.uid, run);
        }
    }

    fn remove(&self, uid: &str, run: &RunLog) {
        let mut state = self.state();
        // A static pod may have returned since the plan.
        let Some(pod) = state.pods.get(uid).filter(|pod| pod.runs.contains(run)) else {
            return;
        };
        let (mut pod, path) = (PodLogs::clone(pod), pod.path(run));
        if let Err(error) = log_file::remove(&path) {
            tracing::warn!(path = %path.display(), %error, "cannot remove a kept log");
            return;
        }
        pod.runs.retain(|other| other != run);
        self.put(&mut state, pod);
    }

    /// Replaces a record, or removes the directory of a departed pod without logs. A full disk holds up no pod.
    fn put(&self, state: &mut State, mut pod: PodLogs) {
        let is_empty = pod.departed.is_some() && pod.runs.is_empty();
        pod.measure();
        let written = if is_empty {
            remove_tree_if_any(&pod.dir)
        } else {
            pod.save()
        };
        if let Err(error) = written {
            tracing::warn!(dir = %pod.dir.display(), %error, "cannot update the record of a pod's logs");
        }
        if is_empty {
            state.pods.remove(&pod.uid);
        } else {
            state.pods.insert(pod.uid.clone(), Arc::new(pod));
        }
        self.changed.send_replace(());
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The directories below `dir` that have a record. The others may be a kubelet's.
pub(crate) fn recorded_dirs(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let dirs = entries.map(|entry| entry.path());
    dirs.filter(|dir| dir.join(record::FILE).exists()).collect()
}

#[cfg(test)]
pub(super) mod tests;
