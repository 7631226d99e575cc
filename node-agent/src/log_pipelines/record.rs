//! The sources of each pipeline, including deleted pods with unsent lines. It holds no Secret.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
};

use fairlead_api::log_pipeline::LogPipelineSpec;
use fairlead_proto_follower::PipelineStatus;
use fairlead_proto_node as node;
use k8s_openapi::api::core::v1::{self, Pod, PodSpec};
use serde::{Deserialize, Serialize};

use super::listed::Listed;

/// A field with a default may be added without a new version.
const VERSION: u32 = 1;
/// After its logs have been removed, a pod stays for this many responses of the log shipper, which counts its lines as missed.
const LOOKS_WITHOUT_LOGS_MAX: u32 = 60;
/// The memory for the ended pods of one LogPipeline. No quota counts them, and a slow receiver keeps them for ever.
const ENDED_BYTES_MAX: usize = 4 << 20;
/// For a tenant's pods in all its LogPipelines, and again for them in all ClusterLogPipelines.
pub(super) const TENANTS_MIB_MAX: usize = 8;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    version: u32,
    /// By uid.
    pub(super) pipelines: BTreeMap<String, Sources>,
    /// The sent and the missed lines that no report has had, by uid.
    pub(super) unreported: BTreeMap<String, (u64, u64)>,
    /// The same for dropped lines. Each uid is in `unreported` too.
    pub(super) unreported_drops: BTreeMap<String, u64>,
}

/// The sources of one pipeline.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Sources {
    /// The pipeline's. Empty for a ClusterLogPipeline.
    pub(super) namespace: String,
    pub(super) name: String,
    /// By uid.
    pub(super) pods: BTreeMap<String, FollowedPod>,
    /// The namespaces whose lines of the access log are sent. An empty name stands for all.
    pub(super) access_logs: Vec<String>,
    /// The same for flow records.
    pub(super) flows: Vec<String>,
    /// Earlier lines of both files are not sent. 0 for a ClusterLogPipeline.
    pub(super) namespace_created_unix_seconds: i64,
    /// The shipper's counts of sent and missed lines, as far as the agent has taken them.
    counted: (u64, u64),
    /// The same for dropped lines.
    counted_drops: u64,
    #[serde(skip)]
    is_caught_up: bool,
    /// A tenant of which it lacks pods, because of [`TENANTS_MIB_MAX`].
    #[serde(skip)]
    pub(super) crowded_tenant: Option<String>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct FollowedPod {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) uses_host_network: bool,
    /// The folder of each container's logs, by its name.
    pub(super) containers: BTreeMap<String, PathBuf>,
    /// By name.
    volumes: BTreeMap<String, Volume>,
    pub(super) reading: Reading,
    /// A volume that the pipeline names, but must not read.
    pub(super) refused_volume: Option<String>,
    is_assigned: bool,
    /// Nothing of it runs any more.
    pub(super) has_ended: bool,
    #[serde(skip)]
    looks_without_logs: u32,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Volume {
    pub(super) kind: VolumeKind,
    pub(super) patterns: Vec<String>,
    /// The name of a claim that outlives the pod.
    pub(super) claim: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) enum VolumeKind {
    #[default]
    Disk,
    Memory,
    /// A claim's, a CSI driver's or an NFS server's, or an `emptyDir` of a tenant's pod.
    Mounted,
}

/// How far the reading of a pod's volumes is.
#[derive(Clone, Copy, Debug, Default, PartialEq, PartialOrd, Serialize, Deserialize)]
pub(super) enum Reading {
    #[default]
    Following,
    /// Its containers have ended, and its volumes wait for the shipper.
    Finishing,
    /// Its volumes may go.
    Over,
}

/// A pod of the node, and the folder of its logs.
pub(super) struct Assigned<'a> {
    pub(super) pod: &'a Pod,
    pub(super) logs: PathBuf,
    /// If so, its `emptyDir`s are on a disk of its own, which open files would keep on the node.
    pub(super) is_of_tenant: bool,
}

/// For each pod that has logs on the node, by uid: whether it has left.
pub(super) type Departures = BTreeMap<String, bool>;

impl Record {
    /// An unusable record counts as empty.
    pub(super) fn load(path: &Path) -> Self {
        let read = fs::read(path).and_then(|json| Ok(serde_json::from_slice::<Self>(&json)?));
        let error = match read {
            Ok(record) if record.version == VERSION => return record,
            Ok(record) => format!("it has the version {}", record.version),
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            Err(error) => error.to_string(),
        };
        if !error.is_empty() {
            tracing::warn!(path = %path.display(), error, "the unsent lines of deleted pods are lost: read them with `netctl logs`");
        }
        Self {
            version: VERSION,
            ..Self::default()
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("the keys are texts, and the paths come from texts")
    }

    /// Follows the selected pods. A pod that is no longer selected goes at once, unless it has left `assigned` too.
    pub(super) fn advance(
        &mut self,
        listed: &Listed,
        deleted: &[String],
        assigned: &BTreeMap<&str, Assigned<'_>>,
    ) {
        self.pipelines.retain(|uid, _| !deleted.contains(uid));
        let mut readings = BTreeMap::new();
        // By the namespaces of the pipeline and of the pod.
        let mut taken_bytes = BTreeMap::<(String, String), usize>::new();
        for (key, sources) in &mut self.pipelines {
            sources.pods.retain(|uid, pod| {
                // A static pod that returns has new volumes.
                if std::mem::take(&mut pod.is_assigned) {
                    readings.insert((key.clone(), uid.clone()), pod.reading);
                }
                !assigned.contains_key(uid.as_str())
            });
            sources.crowded_tenant = None;
            for pod in sources.pods.values() {
                let payer = (sources.namespace.clone(), pod.namespace.clone());
                *taken_bytes.entry(payer).or_default() += pod.bytes_with_sources();
            }
        }
        for (uid, pipeline) in listed {
            let (message, spec) = (&pipeline.message, &pipeline.spec);
            let sources = self.pipelines.entry(uid.clone()).or_default();
            sources.namespace.clone_from(&message.namespace);
            sources.name.clone_from(&message.name);
            sources.namespace_created_unix_seconds = message.namespace_created_unix_seconds;
            let namespaces = |is_wanted: bool| match (is_wanted, message.all_namespaces) {
                (false, _) => Vec::new(),
                (true, true) => vec![String::new()],
                (true, false) => message.namespaces.clone(),
            };
            (sources.access_logs, sources.flows) =
                (namespaces(spec.access_logs), namespaces(spec.flows));
            let pods = pipeline.pods.iter().filter_map(|own| {
                let assigned = assigned.get(own.as_str())?;
                let namespace = assigned.pod.metadata.namespace.as_ref()?;
                let payer = (message.namespace.clone(), namespace.clone());
                let taken = taken_bytes.entry(payer).or_default();
                let fits = |taken: usize| !assigned.is_of_tenant || taken <= TENANTS_MIB_MAX << 20;
                let pod = fits(*taken)
                    .then(|| FollowedPod::new(assigned, spec))
                    .flatten();
                *taken += pod.as_ref().map_or(0, FollowedPod::bytes_with_sources);
                if !fits(*taken) {
                    sources.crowded_tenant = Some(namespace.clone());
                    return None;
                }
                let mut pod = pod?;
                let reading = readings.remove(&(uid.clone(), own.clone()));
                pod.reading = reading.unwrap_or_default();
                Some((own.clone(), pod))
            });
            sources.pods.extend(pods);
        }
    }

    /// Marks the pods that have ended, and forgets the pipelines without sources.
    pub(super) fn settle(&mut self, departures: &Departures) {
        for (uid, pod) in self
            .pipelines
            .values_mut()
            .flat_map(|sources| &mut sources.pods)
        {
            pod.has_ended =
                !pod.is_assigned && departures.get(uid).is_none_or(|has_left| *has_left);
        }
        self.pipelines.retain(|_, one| {
            one.limit_ended_pods();
            one.crowded_tenant.is_some()
                || !(one.pods.is_empty() && one.access_logs.is_empty() && one.flows.is_empty())
        });
    }

    /// Brings the reading of a pod's volumes up to `reading`. Returns whether any is finishing.
    pub(super) fn advance_volumes(&mut self, uid: &str, reading: Reading) -> bool {
        for sources in self.pipelines.values_mut() {
            if let Some(pod) = sources.pods.get_mut(uid)
                && !pod.volumes.is_empty()
                && pod.reading < reading
            {
                pod.reading = reading;
            }
        }
        self.is_finishing(uid)
    }

    pub(super) fn is_finishing(&self, uid: &str) -> bool {
        let mut pods = self.pipelines.values().filter_map(|one| one.pods.get(uid));
        pods.any(|pod| pod.reading == Reading::Finishing)
    }

    /// As [`Self::is_finishing`], for a pod with a followed volume that must be unmounted.
    pub(super) fn is_finishing_mounts(&self, uid: &str) -> bool {
        let pods = self.pipelines.values().filter_map(|one| one.pods.get(uid));
        pods.filter(|pod| pod.reading == Reading::Finishing)
            .flat_map(|pod| pod.volumes.values())
            .any(|volume| volume.kind != VolumeKind::Disk)
    }

    /// The LogPipelines that follow a pod whose egress policies the control plane has not applied to their VPC connectors.
    pub(super) fn unguarded(&self, sent: &node::LogPipelines) -> BTreeSet<String> {
        let unguarded = self.pipelines.iter().filter(|(uid, sources)| {
            let mut followed = sources.restricted_labels();
            match sent.pipelines.iter().find(|one| one.uid == **uid) {
                None => followed.next().is_some(),
                Some(pipeline) => pipeline.guarded.as_ref().is_some_and(|guarded| {
                    let known = guarded.pods.iter();
                    let known =
                        Vec::from_iter(known.map(|pod| BTreeMap::from_iter(pod.labels.clone())));
                    followed.any(|labels| !known.contains(labels))
                }),
            }
        });
        unguarded.map(|(uid, _)| uid.clone()).collect()
    }

    /// Forgets the pods whose lines are all sent, and notes the new counts of lines.
    pub(super) fn absorb(&mut self, status: &PipelineStatus, departures: &Departures) {
        let Some(sources) = self.pipelines.get_mut(&status.key) else {
            return;
        };
        let drained = BTreeSet::from_iter(&status.drained);
        sources.pods.retain(|uid, pod| {
            let are_volumes_sent = pod
                .volumes()
                .all(|(name, _)| drained.contains(&volume_key(uid, name)));
            if are_volumes_sent && pod.reading == Reading::Finishing {
                pod.reading = Reading::Over;
            }
            if !pod.has_ended {
                return true;
            }
            pod.looks_without_logs += u32::from(status.failing && !departures.contains_key(uid));
            let mut keys = pod.containers.keys().map(|name| container_key(uid, name));
            let is_sent = are_volumes_sent && keys.all(|key| drained.contains(&key));
            !is_sent && pod.looks_without_logs <= LOOKS_WITHOUT_LOGS_MAX
        });
        sources.is_caught_up = status.lag_bytes == 0 && !status.failing;
        let now = (status.sent_records, missed_lines(status));
        let before = std::mem::replace(&mut sources.counted, now);
        // A shipper that has lost its state counts from 0.
        let since = |now: u64, before: u64| now.checked_sub(before).unwrap_or(now);
        let drops_before = std::mem::replace(&mut sources.counted_drops, status.dropped_records);
        let drops = since(status.dropped_records, drops_before);
        if drops > 0 {
            *self.unreported_drops.entry(status.key.clone()).or_default() += drops;
        }
        if now != before || drops > 0 {
            let lines = self.unreported.entry(status.key.clone()).or_default();
            lines.0 += since(now.0, before.0);
            lines.1 += since(now.1, before.1);
        }
    }

    /// Whether a pipeline may still need the logs of a pod.
    pub(super) fn has_unsent(&self, pod: &str) -> bool {
        self.pipelines.values().any(|sources| {
            sources
                .pods
                .get(pod)
                .is_some_and(|pod| !pod.is_assigned || !sources.is_caught_up)
        })
    }
}

impl Sources {
    /// The labels of the pods whose egress policies apply to the pipeline's connector.
    pub(super) fn restricted_labels(&self) -> impl Iterator<Item = &BTreeMap<String, String>> {
        let pods = self.pods.values();
        pods.filter(|pod| !self.namespace.is_empty() && !pod.uses_host_network)
            .map(|pod| &pod.labels)
    }

    /// The largest go first, with their unsent lines.
    fn limit_ended_pods(&mut self) {
        if self.namespace.is_empty() {
            return;
        }
        let ended = self.pods.iter().filter(|(_, pod)| pod.has_ended);
        let mut ended = Vec::from_iter(ended.map(|(uid, pod)| (pod.bytes(), uid.clone())));
        ended.sort();
        let mut total = 0;
        for (bytes, uid) in ended {
            total += bytes;
            if total > ENDED_BYTES_MAX {
                self.pods.remove(&uid);
            }
        }
    }
}

impl FollowedPod {
    /// The volumes that the shipper may have open. An open file keeps a mount busy, so those are left out in the end.
    pub(super) fn volumes(&self) -> impl Iterator<Item = (&String, &Volume)> {
        let all = self.volumes.iter();
        all.filter(|(_, volume)| self.reading != Reading::Over || volume.kind == VolumeKind::Disk)
    }

    /// About its memory.
    fn bytes(&self) -> usize {
        let labels = self.labels.iter().flat_map(|(key, value)| [key, value]);
        let patterns = self.volumes.values().flat_map(|volume| &volume.patterns);
        let texts: usize = labels.chain(patterns).map(|text| text.len() + 32).sum();
        texts + 512 * (1 + self.containers.len() + self.volumes.len())
    }

    /// With the copy of its labels that each of the shipper's sources has.
    fn bytes_with_sources(&self) -> usize {
        let labels = self.labels.iter();
        let labels: usize = labels
            .map(|(key, value)| key.len() + value.len() + 64)
            .sum();
        self.bytes() + labels * (self.containers.len() + self.volumes.len())
    }

    fn new(assigned: &Assigned<'_>, pipeline: &LogPipelineSpec) -> Option<Self> {
        let (metadata, spec) = (&assigned.pod.metadata, assigned.pod.spec.as_ref()?);
        let containers = pipeline.containers_of(spec).into_iter();
        let mut pod = Self {
            namespace: metadata.namespace.clone()?,
            name: metadata.name.clone()?,
            labels: metadata.labels.clone().unwrap_or_default(),
            uses_host_network: spec.host_network == Some(true),
            containers: containers
                .map(|name| (name.to_owned(), assigned.logs.join(name)))
                .collect(),
            is_assigned: true,
            ..Self::default()
        };
        for volume in spec.volumes.iter().flatten() {
            let named = pipeline
                .files
                .iter()
                .filter(|files| files.volume == volume.name);
            let patterns = Vec::from_iter(named.map(|files| files.path.clone()));
            if patterns.is_empty() {
                continue;
            }
            if let Some(kind) = readable(volume, spec, assigned.is_of_tenant) {
                let claim = volume.persistent_volume_claim.clone().unwrap_or_default();
                let followed = Volume {
                    kind,
                    patterns,
                    claim: claim.claim_name,
                };
                pod.volumes.insert(volume.name.clone(), followed);
            } else {
                pod.refused_volume = Some(volume.name.clone());
            }
        }
        Some(pod)
    }
}

/// `None` if the volume may hold more than the pod's own files: Secrets, the node's files, or other pods' `subPath`s.
fn readable(volume: &v1::Volume, pod: &PodSpec, is_of_tenant: bool) -> Option<VolumeKind> {
    if fairlead_pods::is_in_memory(volume) {
        return Some(VolumeKind::Memory);
    }
    if volume.empty_dir.is_some() {
        return Some(if is_of_tenant {
            VolumeKind::Mounted
        } else {
            VolumeKind::Disk
        });
    }
    let containers = pod.init_containers.iter().flatten().chain(&pod.containers);
    let mut mounts = containers.flat_map(|container| container.volume_mounts.iter().flatten());
    let is_written_whole = mounts.any(|mount| {
        let mut parts = mount.sub_path.iter().chain(&mount.sub_path_expr);
        mount.name == volume.name && mount.read_only != Some(true) && parts.all(String::is_empty)
    });
    (fairlead_pods::is_managed(volume) && is_written_whole).then_some(VolumeKind::Mounted)
}

/// The key of a source in the shipper.
pub(super) fn container_key(pod: &str, container: &str) -> String {
    format!("{pod}/{container}")
}

/// No container has a dot in its name.
pub(super) fn volume_key(pod: &str, volume: &str) -> String {
    format!("{pod}/volume.{volume}")
}

/// The lines that will never arrive.
pub(super) fn missed_lines(status: &PipelineStatus) -> u64 {
    status.missed_lines + status.refused_records
}
