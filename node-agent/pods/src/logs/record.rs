//! The record beside a pod's logs, which says whose they are after the pod has gone.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use fairlead_files::{Survives, write_atomically};
use fairlead_shim::log_file;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use serde::{Deserialize, Serialize};

/// No container has a dot in its name, so the file is no container's directory.
pub(super) const FILE: &str = "pod.json";
/// A field with a default may be added without a new version.
const VERSION: u32 = 1;
/// `kubectl logs` and `kubectl logs --previous` read this many of a container's runs.
const CURRENT_RUNS: usize = 2;
/// A record outlives its pod, and no quota counts it.
const OWNERS_MAX: usize = 16;
/// For an owner's kind and name together. No workload has more.
const OWNER_BYTES_MAX: usize = 63 + 253;

/// A pod that has logs on this node. It may have left the node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PodLogs {
    version: u32,
    /// The directory of the logs. They never move.
    #[serde(skip)]
    pub dir: PathBuf,
    /// The pod's namespace.
    pub namespace: String,
    /// The uid of that namespace. Empty if the control plane has not sent it.
    pub namespace_uid: String,
    /// The pod's name.
    pub name: String,
    /// The pod's uid.
    pub uid: String,
    /// The pod's latest labels.
    pub labels: BTreeMap<String, String>,
    /// The kind and the name of each owner.
    pub owners: Vec<(String, String)>,
    /// The names of its containers, including those that never ran.
    pub containers: Vec<String>,
    /// The pod's creation. If that is unknown, the creation of its directory.
    pub created: Option<Timestamp>,
    /// When the pod left the node.
    pub departed: Option<Timestamp>,
    /// The runs whose logs are here, by container and attempt.
    pub runs: Vec<RunLog>,
}

/// The log of one run of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RunLog {
    /// The container's name.
    pub container: String,
    /// The number of the run, from 0.
    pub attempt: u32,
    /// Nothing more is written to the log.
    pub has_ended: bool,
    /// Since when the log is only kept: its pod has left, or two later runs exist.
    pub kept_since: Option<Timestamp>,
    /// The disk space of a kept log.
    pub bytes: u64,
}

impl RunLog {
    pub(super) fn key(&self) -> (&str, u32) {
        (&self.container, self.attempt)
    }
}

impl PodLogs {
    /// The present file of a run's log. Rotated files lie beside it.
    pub fn path(&self, run: &RunLog) -> PathBuf {
        super::path(&self.dir, &run.container, run.attempt)
    }

    /// The record that a directory's name, `NAMESPACE_NAME_UID`, gives.
    pub(super) fn named(dir: &Path) -> Option<Self> {
        let (namespace, rest) = dir.file_name()?.to_str()?.split_once('_')?;
        let (name, uid) = rest.split_once('_')?;
        let born = fs::metadata(dir).and_then(|found| found.created()).ok();
        (!namespace.is_empty()).then(|| Self {
            version: VERSION,
            dir: dir.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            uid: uid.to_owned(),
            created: born.and_then(|time| time.try_into().ok()),
            ..Self::default()
        })
    }

    /// `None` if the directory has no record: it may be a kubelet's. If the record is damaged or of another version,
    /// the directory's name stands in for it, so that the logs still expire.
    pub(super) fn load(dir: &Path) -> Option<Self> {
        let json = fs::read(dir.join(FILE)).ok()?;
        match serde_json::from_slice::<Self>(&json) {
            Ok(record) if record.version == VERSION => Some(Self {
                dir: dir.to_owned(),
                ..record
            }),
            Ok(_) | Err(_) => Self::named(dir),
        }
    }

    pub(super) fn save(&self) -> io::Result<()> {
        fs::create_dir_all(&self.dir)?;
        write_atomically(
            &self.dir.join(FILE),
            &serde_json::to_vec(self)?,
            Survives::ProcessCrash,
        )
    }

    /// Takes a pod's metadata. A pod that an earlier agent has left has no spec, and says nothing new.
    pub(super) fn describe(&mut self, pod: &Pod) {
        let Some(spec) = &pod.spec else { return };
        let metadata = &pod.metadata;
        self.labels = metadata.labels.clone().unwrap_or_default();
        let owners = metadata.owner_references.iter().flatten();
        let owners = owners
            .filter(|one| one.kind.len() + one.name.len() <= OWNER_BYTES_MAX)
            .take(OWNERS_MAX);
        self.owners = Vec::from_iter(owners.map(|one| (one.kind.clone(), one.name.clone())));
        let lasting = fairlead_podspec::roles(pod).map(|(_, one)| &one.name);
        let ephemeral = spec.ephemeral_containers.iter().flatten();
        self.containers = Vec::from_iter(lasting.chain(ephemeral.map(|one| &one.name)).cloned());
        if let Some(created) = &metadata.creation_timestamp {
            self.created = Some(created.0);
        }
    }

    /// Takes the runs that the runtime has, and begins to keep the earlier ones.
    pub(super) fn observe(&mut self, present: &[RunLog], now: Timestamp) {
        let is_present = |run: &RunLog| present.iter().any(|one| one.key() == run.key());
        self.runs.retain(|run| !is_present(run));
        self.runs.extend_from_slice(present);
        self.runs.sort_by(|a, b| a.key().cmp(&b.key()));
        for runs in self.runs.chunk_by_mut(|a, b| a.container == b.container) {
            let current = runs.iter_mut().rev().filter(|run| run.kept_since.is_none());
            // After a reboot the runtime lacks even the latest runs.
            for (later, run) in current.enumerate().filter(|(_, run)| !is_present(run)) {
                run.has_ended |= later > 0;
                run.kept_since = (later >= CURRENT_RUNS).then_some(now);
            }
        }
    }

    /// Begins to keep all runs.
    pub(super) fn depart(&mut self, now: Timestamp) {
        self.departed.get_or_insert(now);
        for run in &mut self.runs {
            run.has_ended = true;
            run.kept_since.get_or_insert(now);
        }
    }

    /// Adds the runs that only the directory knows of.
    pub(super) fn find_runs(&mut self) {
        let names = |dir: &Path| {
            let entries = fs::read_dir(dir).into_iter().flatten().flatten();
            Vec::from_iter(entries.filter_map(|entry| entry.file_name().into_string().ok()))
        };
        for container in names(&self.dir) {
            for file in names(&self.dir.join(&container)) {
                if let Some((attempt, _)) = file.split_once(".log")
                    && let Ok(attempt) = attempt.parse::<u32>()
                    && !(self.runs.iter()).any(|run| run.key() == (container.as_str(), attempt))
                {
                    self.runs.push(RunLog {
                        container: container.clone(),
                        attempt,
                        ..RunLog::default()
                    });
                }
            }
        }
    }

    /// Measures the kept runs that have no size yet. An empty one counts as 1 byte, so that it is measured only once.
    pub(super) fn measure(&mut self) {
        for run in &mut self.runs {
            if run.kept_since.is_some() && run.bytes == 0 {
                run.bytes = disk_bytes(&super::path(&self.dir, &run.container, run.attempt)).max(1);
            }
        }
    }
}

/// The disk space of the log at `path` and of its rotated files.
pub(crate) fn disk_bytes(path: &Path) -> u64 {
    let rotated = log_file::rotated(path).unwrap_or_default();
    let files = rotated.iter().map(PathBuf::as_path).chain([path]);
    let found = files.filter_map(|file| fs::metadata(file).ok());
    found.map(|file| file.blocks() * 512).sum()
}
