//! Plans the log shipper's work.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
};

use fairlead_api::log_pipeline::LogPipelineSpec;
use fairlead_dns::ClusterDns;
use fairlead_proto_follower::{
    ContainerLog, DropRules, Joining, JsonLines, Network, Pipeline, Source, VolumeFiles,
    source::Files,
};

use super::{
    connectors::Connector,
    listed::{self, Listed},
    output,
    record::{
        FollowedPod, Reading, Record, Sources, TENANTS_MIB_MAX, VolumeKind, container_key,
        volume_key,
    },
};

/// For the sources of one LogPipeline. Those of all 64 then fit into one message to the shipper.
const SOURCES_MIB_MAX: usize = 3;

/// Finds a volume by its pod's uid and its name.
type VolumeFolder<'a> = dyn Fn(&str, &str, VolumeKind) -> io::Result<PathBuf> + 'a;

/// The facts of the node.
pub(super) struct Surroundings<'a> {
    /// By the pipelines' uids.
    pub(super) connectors: &'a BTreeMap<String, Result<Connector, String>>,
    pub(super) dns: Option<&'a ClusterDns>,
    pub(super) access_log: &'a Path,
    pub(super) flow_log: &'a Path,
    pub(super) volume_folder: &'a VolumeFolder<'a>,
    /// The pipelines that must not send yet.
    pub(super) restrained: &'a BTreeSet<String>,
}

/// The shipper's pipelines, and by uid why some cannot send everything. A pipeline that is not listed gets no output,
/// and so keeps its positions until the control plane has heard the node's claim.
pub(super) fn plan(
    record: &Record,
    listed: &Listed,
    node: &Surroundings<'_>,
) -> (Vec<Pipeline>, BTreeMap<String, String>) {
    let (mut pipelines, mut problems) = (Vec::new(), BTreeMap::new());
    for (uid, sources) in &record.pipelines {
        let mut problem = sources.pods.values().find_map(|pod| {
            let (volume, name) = (pod.refused_volume.as_ref()?, &pod.name);
            let advice = "name an emptyDir, or a claim that a container mounts whole and writable";
            Some(format!(
                "spec.files: the volume {volume:?} of the pod {name} is not read: {advice}"
            ))
        });
        let mut pipeline = Pipeline {
            key: uid.clone(),
            name: match sources.namespace.as_str() {
                "" => format!("ClusterLogPipeline {}", sources.name),
                namespace => format!("LogPipeline {namespace}/{}", sources.name),
            },
            sources: sources_of(sources, node, &mut problem),
            ..Pipeline::default()
        };
        if let Some(listed) = listed.get(uid) {
            set_format(&mut pipeline, &listed.spec);
            if !node.restrained.contains(uid) {
                problem = set_output(&mut pipeline, listed, node).err().or(problem);
            }
        }
        problems.extend(problem.map(|problem| (uid.clone(), problem)));
        pipelines.push(pipeline);
    }
    (pipelines, problems)
}

/// The folders of the volumes that these pipelines read.
pub(super) fn volume_folders(pipelines: &[Pipeline]) -> BTreeSet<PathBuf> {
    let sources = pipelines.iter().flat_map(|pipeline| &pipeline.sources);
    let folders = sources.filter_map(|source| match &source.files {
        Some(Files::VolumeFiles(files)) => Some(PathBuf::from(&files.folder)),
        _ => None,
    });
    folders.collect()
}

fn set_format(pipeline: &mut Pipeline, spec: &LogPipelineSpec) {
    let multiline = spec.multiline.clone().unwrap_or_default();
    pipeline.set_joining(match multiline.mode.as_str() {
        "None" => Joining::None,
        _ if !multiline.continuation.is_empty() => Joining::Pattern,
        _ if !multiline.first_line.is_empty() => Joining::FirstLine,
        _ => Joining::StackTraces,
    });
    pipeline.continuation = multiline.continuation;
    pipeline.first_line = multiline.first_line;
    pipeline.keeps_json_as_text = spec.json == Some(false);
    pipeline.drop = spec.drop.clone().map(|rules| DropRules {
        patterns: rules.patterns,
        below_level: rules.below_level,
    });
}

/// A LogPipeline gets an output only together with its VPC connector.
fn set_output(
    pipeline: &mut Pipeline,
    listed: &listed::Pipeline,
    node: &Surroundings<'_>,
) -> Result<(), String> {
    let message = &listed.message;
    if !message.problem.is_empty() {
        return Err(message.problem.clone());
    }
    let mut network = Network::default();
    if let Some(ClusterDns { domain, addresses }) = node.dns {
        network.name_servers = addresses.iter().map(ToString::to_string).collect();
        network.search_domains = vec![format!("svc.{domain}"), domain.clone()];
    }
    if !message.namespace.is_empty() {
        let connector = node
            .connectors
            .get(&message.uid)
            .ok_or("its VPC connector is not connected")?;
        let connector = connector
            .as_ref()
            .map_err(|error| format!("its VPC connector cannot be connected: {error}"))?;
        network.namespace_path = text(&connector.namespace);
        let own = node
            .dns
            .map(|dns| format!("{}.svc.{}", message.namespace, dns.domain));
        network.search_domains.splice(..0, own);
    }
    pipeline.output = Some(output::of(&listed.spec.output, message)?);
    pipeline.network = Some(network);
    Ok(())
}

fn sources_of(
    sources: &Sources,
    node: &Surroundings<'_>,
    problem: &mut Option<String>,
) -> Vec<Source> {
    let (mut all, mut bytes) = (Vec::new(), 0);
    let pods = sources.pods.iter();
    let of_pods = pods.flat_map(|(uid, pod)| sources_of_pod(uid, pod, node, problem));
    let fits = |source: &Source| {
        bytes += memory_of(source);
        sources.namespace.is_empty() || bytes <= SOURCES_MIB_MAX << 20
    };
    all.extend(of_pods.take_while(fits));
    if !sources.namespace.is_empty() && bytes > SOURCES_MIB_MAX << 20 {
        *problem = Some(format!(
            "its containers and volumes on the node, each with its pod's labels, take more than {SOURCES_MIB_MAX} MiB, so some are not read: select fewer"
        ));
    }
    if let Some(tenant) = &sources.crowded_tenant {
        *problem = Some(format!(
            "the containers and volumes of the tenant {tenant} on the node, each with its pod's labels, take more than {TENANTS_MIB_MAX} MiB in all pipelines, so some are not read: delete ended pods, or remove labels"
        ));
    }
    for (name, path, namespaces) in [
        ("access", node.access_log, &sources.access_logs),
        ("flows", node.flow_log, &sources.flows),
    ] {
        all.extend(namespaces.iter().map(|namespace| Source {
            key: format!("{name}/{namespace}"),
            namespace: namespace.clone(),
            files: Some(Files::JsonLines(JsonLines {
                path: text(path),
                name: name.to_owned(),
                namespace_pointers: Vec::from_iter(
                    (!namespace.is_empty()).then(|| "/namespace".to_owned()),
                ),
                namespace_created_unix_seconds: sources.namespace_created_unix_seconds,
            })),
            ..Source::default()
        }));
    }
    all
}

/// About the bytes that a source takes in the agent, and again in the shipper.
fn memory_of(source: &Source) -> usize {
    let labels = source.labels.iter();
    let labels = labels.map(|(key, value)| key.len() + value.len() + 64);
    let patterns: usize = match &source.files {
        Some(Files::VolumeFiles(files)) => files.patterns.iter().map(String::len).sum(),
        _ => 0,
    };
    512 + source.pod.len() + labels.sum::<usize>() + patterns
}

fn sources_of_pod(
    uid: &str,
    pod: &FollowedPod,
    node: &Surroundings<'_>,
    problem: &mut Option<String>,
) -> Vec<Source> {
    let source = |key: String, container: &str, files: Files| Source {
        key,
        namespace: pod.namespace.clone(),
        pod: pod.name.clone(),
        pod_uid: uid.to_owned(),
        container: container.to_owned(),
        labels: pod.labels.clone().into_iter().collect(),
        ended: pod.has_ended,
        files: Some(files),
    };
    let containers = pod.containers.iter().map(|(name, folder)| {
        source(
            container_key(uid, name),
            name,
            Files::ContainerLog(ContainerLog {
                folder: text(folder),
            }),
        )
    });
    let volumes = pod.volumes().map(|(name, volume)| {
        // Without a folder, the source keeps its positions.
        let folder = (node.volume_folder)(uid, name, volume.kind).unwrap_or_else(|error| {
            let pod = &pod.name;
            *problem = Some(format!(
                "the volume {name:?} of the pod {pod} cannot be read: {error}"
            ));
            PathBuf::new()
        });
        let files = VolumeFiles {
            folder: text(&folder),
            patterns: volume.patterns.clone(),
            name: name.clone(),
            claim: volume.claim.clone(),
        };
        Source {
            ended: pod.has_ended || pod.reading != Reading::Following,
            ..source(volume_key(uid, name), "", Files::VolumeFiles(files))
        }
    });
    containers.chain(volumes).collect()
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}
