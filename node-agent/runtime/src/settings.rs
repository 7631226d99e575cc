//! The tables `[pods]` and `[runtimes]` of a node's configuration.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// How a node treats its pods.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// The most pods on the node.
    pub max: u32,
    /// The most processes and threads of one pod. 0 means no limit [default: an eighth of what the kernel allows, and
    /// at least 4096].
    pub processes: Option<u32>,
    /// The most processes and threads of all pods of one tenant. 0 means no limit [default: half of what the rest of
    /// the machine leaves].
    pub tenant_processes: Option<u32>,
    /// The runtime of pods without a RuntimeClass: a name from `runtimes` [default: the embedded one].
    pub default_runtime: Option<String>,
    /// Quantities of `cpu`, `memory` and `ephemeral-storage` that pods cannot request.
    pub reserved: BTreeMap<String, String>,
    /// Run a pod that is bound to the node even if its requests do not fit.
    pub overcommit_requests: bool,
    /// Sysctls that pods may set beside Kubernetes' safe ones. A final `*` matches any ending.
    pub allowed_unsafe_sysctls: Vec<String>,
    /// How much containers may swap [default: as much as the kernel allows].
    pub swap: Option<Swap>,
    /// Let the OOM killer kill a single process instead of the whole container. This applies only to machines that use
    /// only cgroup v2.
    pub single_process_oom_kill: bool,
    /// Whether a container stays on the NUMA node of its devices.
    pub topology: Topology,
    /// Where device plugins put their sockets [default: `device-plugins` in the data directory].
    pub device_plugins_dir: Option<PathBuf>,
    /// Where the embedded runtime finds the files of the Container Device Interface. A later directory overrides an
    /// earlier one.
    pub cdi_dirs: Vec<PathBuf>,
    /// Where log shippers find a link to each container's log [default: `containers` beside `log_dir`].
    pub log_links_dir: Option<PathBuf>,
    /// Where monitoring agents and crictl can read the embedded runtime's pods by the CRI [default: `cri/cri.sock` in
    /// `run_dir`].
    pub cri_socket: Option<PathBuf>,
    /// The directory of the CNI's configuration lists.
    pub cni_conf_dir: PathBuf,
    /// The directory of the CNI's plugins.
    pub cni_bin_dir: PathBuf,
    /// Give pods the networks that their annotation `k8s.v1.cni.cncf.io/networks` names. Turn this off only if Multus
    /// attaches these networks on this node. When it is off, the agent does not check whether a pod has been granted a
    /// network.
    pub further_networks: bool,
    /// While the available amount of a resource is below its threshold, the node is under pressure and evicts pods. A
    /// threshold of 0 turns its check off.
    pub eviction: Eviction,
    /// Limits for keeping the logs of deleted pods and of containers' earlier runs. The oldest logs are deleted first.
    pub kept_logs: KeptLogs,
    /// How long pods may delay the machine's shutdown. If both times are 0, they do not delay it.
    pub shutdown: Shutdown,
}

/// How much containers may swap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Swap {
    /// Not at all.
    None,
    /// A Burstable container gets the share of the swap space that it requests of the memory.
    Limited,
}

/// How a container's devices, processors and memory are aligned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Topology {
    /// Not at all.
    None,
    /// On one NUMA node if one has enough devices.
    BestEffort,
    /// On one NUMA node. The container waits until one has enough devices.
    SingleNumaNode,
}

/// The node is under pressure while less than this is available.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Eviction {
    /// Available memory, as a quantity.
    pub memory: String,
    /// Free space on the file system of the data directory.
    pub disk_percent: u8,
    /// Free inodes on that file system.
    pub inodes_percent: u8,
    /// Free process ids.
    pub processes_percent: u8,
    /// How often the agent checks. It evicts at most one pod each time.
    pub period_seconds: NonZero<u32>,
    /// How long the Node keeps a pressure condition after the pressure has ended.
    pub hold_seconds: u32,
}

/// The bounds for the logs of deleted pods and of containers' earlier runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct KeptLogs {
    /// How long a log is kept. With 0, a log is kept only until the log pipelines have sent it.
    pub hours: u32,
    /// How long a log is kept if a log pipeline has not sent it yet. This applies only if it is longer than `hours`.
    pub unsent_hours: u32,
    /// The disk space of all kept logs, as a quantity.
    pub size: String,
    /// The most runs of containers whose logs are kept.
    pub runs: u32,
}

/// The time that pods get when the machine shuts down. With 0 in all, the agent does not take part.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Shutdown {
    /// The longest grace period of ordinary pods, which stop first.
    pub ordinary_seconds: u32,
    /// The longest grace period of critical pods, which stop afterwards.
    pub critical_seconds: u32,
}

/// A runtime of the CRI.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RuntimeSettings {
    /// The runtime's Unix socket.
    pub socket: PathBuf,
    /// One of the runtime's own handlers. Several `runtimes` tables may name the same socket
    /// [default: the runtime's default].
    #[serde(default)]
    pub handler: String,
}

impl Default for Settings {
    /// Kubelet's, except for the limit on processes.
    fn default() -> Self {
        Self {
            max: 110,
            processes: None,
            tenant_processes: None,
            default_runtime: None,
            reserved: BTreeMap::new(),
            overcommit_requests: false,
            allowed_unsafe_sysctls: Vec::new(),
            swap: None,
            single_process_oom_kill: false,
            topology: Topology::None,
            device_plugins_dir: None,
            cdi_dirs: vec!["/etc/cdi".into(), "/var/run/cdi".into()],
            log_links_dir: None,
            cri_socket: None,
            cni_conf_dir: "/etc/cni/net.d".into(),
            cni_bin_dir: "/opt/cni/bin".into(),
            further_networks: true,
            eviction: Eviction::default(),
            kept_logs: KeptLogs::default(),
            shutdown: Shutdown::default(),
        }
    }
}

impl Default for Eviction {
    /// Kubelet's.
    fn default() -> Self {
        Self {
            memory: "100Mi".to_owned(),
            disk_percent: 10,
            inodes_percent: 5,
            processes_percent: 5,
            period_seconds: const { NonZero::new(10).unwrap() },
            hold_seconds: 300,
        }
    }
}

impl Default for KeptLogs {
    fn default() -> Self {
        Self {
            hours: 24,
            unsent_hours: 72,
            size: "1Gi".to_owned(),
            runs: 5000,
        }
    }
}

impl Settings {
    /// Whether nothing is set.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
