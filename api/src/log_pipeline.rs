//! `net.fairlead.io/v1alpha1` LogPipeline and ClusterLogPipeline, typed. Both have the same spec and status.

mod output;

use k8s_openapi::{
    ClusterResourceScope, NamespaceResourceScope,
    api::core::v1::PodSpec,
    apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector, ObjectMeta, Time},
};
use serde::{Deserialize, Serialize};

pub use self::output::{
    BasicAuth, Elasticsearch, Endpoint, Header, Kafka, Loki, Output, SASL_MECHANISMS, SecretKey,
    Syslog, Tls,
};
use crate::network::{GROUP, VERSION, is_default, kind};

/// The label that policies see on a LogPipeline's [VPC connector](crate::connectors). Its value is the pipeline's name.
pub const LABEL: &str = "fairlead.io/log-pipeline";
/// On a pod, with any value but `false`: the pipelines that [allow it](LogPipelineSpec::allow_opt_out) leave the pod out.
pub const EXCLUDE: &str = "net.fairlead.io/exclude-logs";

kind! {
    /// Sends the logs of a namespace's pods to a receiver. The pipeline can reach only the receivers that the
    /// namespace's pods may connect to. [topic: docs/reference/observability/log-pipelines.md]
    LogPipeline, "logpipelines", LogPipelineSpec, LogPipelineStatus, NamespaceResourceScope
}
kind! {
    /// Sends the logs of any namespaces to a receiver, from the nodes' own network.
    /// [topic: docs/reference/observability/log-pipelines.md]
    ClusterLogPipeline, "clusterlogpipelines", LogPipelineSpec, LogPipelineStatus
}

/// The sources and the output.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LogPipelineSpec {
    /// The labels of the namespaces whose pods and records are sent. Defaults to all. Only a ClusterLogPipeline has
    /// this field.
    #[serde(skip_serializing_if = "is_default")]
    pub namespace_selector: Option<LabelSelector>,
    /// The labels of the pods whose logs are sent. An empty selector selects all pods. If the field is absent, no pod
    /// is selected.
    #[serde(skip_serializing_if = "is_default")]
    pub pod_selector: Option<LabelSelector>,
    /// Whether a pod with the annotation `net.fairlead.io/exclude-logs` is left out. Defaults to true in a LogPipeline,
    /// and to false in a ClusterLogPipeline.
    #[serde(skip_serializing_if = "is_default")]
    pub allow_opt_out: Option<bool>,
    /// Whether the output of the selected pods' containers is sent. Defaults to true.
    #[serde(skip_serializing_if = "is_default")]
    pub container_logs: Option<bool>,
    /// The names of the containers whose output is sent. Defaults to all, including init containers.
    #[serde(skip_serializing_if = "is_default")]
    pub containers: Vec<String>,
    /// The names of the containers whose output is not sent. Set either this field or `containers`.
    #[serde(skip_serializing_if = "is_default")]
    pub exclude_containers: Vec<String>,
    /// Log files to send, which the selected pods write in their volumes. The list has at most 16 entries.
    #[serde(skip_serializing_if = "is_default")]
    pub files: Vec<VolumeFiles>,
    /// Whether the proxy's access log is sent, for the Ingresses and routes of the pipeline's namespaces.
    #[serde(skip_serializing_if = "is_default")]
    pub access_logs: bool,
    /// Whether flow records are sent, for the pods of the pipeline's namespaces.
    #[serde(skip_serializing_if = "is_default")]
    pub flows: bool,
    /// How the lines of pods are joined into records. By default, a stack trace is one record.
    #[serde(skip_serializing_if = "is_default")]
    pub multiline: Option<Multiline>,
    /// Whether a pod's line that is a JSON object is sent as fields. Defaults to true.
    #[serde(skip_serializing_if = "is_default")]
    pub json: Option<bool>,
    /// Selects records that are not sent. They are counted in `status.droppedLines`.
    #[serde(skip_serializing_if = "is_default")]
    pub drop: Option<DropRules>,
    /// Required. The receiver, and the credentials for it. Set exactly one receiver, and at most one of basicAuth,
    /// bearerToken and apiKey.
    #[serde(skip_serializing_if = "is_default")]
    pub output: Output,
}

impl LogPipelineSpec {
    /// The names of a selected pod's containers whose output is sent.
    pub fn containers_of<'a>(&self, pod: &'a PodSpec) -> Vec<&'a str> {
        if self.container_logs == Some(false) {
            return Vec::new();
        }
        let lasting = pod.init_containers.iter().flatten().chain(&pod.containers);
        let ephemeral = pod.ephemeral_containers.iter().flatten();
        let names = lasting
            .map(|one| &one.name)
            .chain(ephemeral.map(|one| &one.name));
        let wanted = names
            .filter(|name| self.containers.is_empty() || self.containers.contains(name))
            .filter(|name| !self.exclude_containers.contains(name));
        wanted.map(String::as_str).collect()
    }

    /// Whether a selected pod has a container or a volume that the pipeline names.
    pub fn concerns(&self, pod: &PodSpec) -> bool {
        let mut volumes = pod.volumes.iter().flatten();
        !self.containers_of(pod).is_empty()
            || volumes.any(|volume| self.files.iter().any(|files| files.volume == volume.name))
    }
}

/// Files in one volume of a pod.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "LogVolumeFiles", rename_all = "camelCase")]
pub struct VolumeFiles {
    /// Required. The name of an emptyDir, a claim, or a CSI or NFS volume. A pod without a volume of that name is
    /// skipped.
    #[serde(skip_serializing_if = "is_default")]
    pub volume: String,
    /// Required. A path within the volume. `*` and `?` match within one file or directory name, as in `app/*.log`.
    #[serde(skip_serializing_if = "is_default")]
    pub path: String,
}

/// The rule that joins lines into records.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "LogMultiline", rename_all = "camelCase")]
pub struct Multiline {
    /// `StackTraces`, `None` or `Pattern`. Defaults to `Pattern` if `continuation` or `firstLine` is set, and to
    /// `StackTraces` otherwise.
    #[serde(skip_serializing_if = "is_default")]
    pub mode: String,
    /// A regular expression. A line that it matches continues the record before it.
    #[serde(skip_serializing_if = "is_default")]
    pub continuation: String,
    /// A regular expression for the first line of a record. Any other line continues the record before it. Set either
    /// this field or `continuation`.
    #[serde(skip_serializing_if = "is_default")]
    pub first_line: String,
}

/// A record is dropped if any of these rules holds for it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename = "LogDropRules", rename_all = "camelCase")]
pub struct DropRules {
    /// Up to 16 regular expressions. A record is dropped if one matches a part of its text.
    #[serde(skip_serializing_if = "is_default")]
    pub patterns: Vec<String>,
    /// `Debug`, `Info`, `Warning` or `Error`. A record with a lower level is dropped. A record that has no level is
    /// kept.
    #[serde(skip_serializing_if = "is_default")]
    pub below_level: String,
}

/// The state, summed over the nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LogPipelineStatus {
    /// The `metadata.generation` that the conditions describe. It is 0 until the control plane has processed the
    /// object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The number of nodes that run it.
    pub nodes: u64,
    /// The lines that the receiver has accepted.
    pub sent_lines: u64,
    /// The number of lines that will never be sent, because log rotation deleted them first, or because they were
    /// refused.
    pub missed_lines: u64,
    /// The records that `spec.drop` has dropped.
    #[serde(skip_serializing_if = "is_default")]
    pub dropped_lines: u64,
    /// The number of bytes on the nodes that have not been sent yet.
    pub lag_bytes: u64,
    /// The age of the oldest line that has not been sent yet.
    pub lag_seconds: u64,
    /// The newest error of any node. It stays after the pipeline has recovered.
    #[serde(skip_serializing_if = "is_default")]
    pub last_error: String,
    /// The time of that error.
    #[serde(skip_serializing_if = "is_default")]
    pub last_error_time: Option<Time>,
    /// Ready: whether every node sends its lines.
    #[serde(skip_serializing_if = "is_default")]
    pub conditions: Vec<Condition>,
}
