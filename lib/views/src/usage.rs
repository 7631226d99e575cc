//! The API server's requests for a node's usage, and their replies.

use serde::{Deserialize, Serialize};

/// The kind of stream that answers with a [`Usage`].
pub const USAGE: &str = "usage";
/// The kind of stream that answers with a list of [`Traffic`].
pub const TRAFFIC: &str = "traffic";
/// The kind of stream that answers with a list of [`RouteRate`].
pub const ROUTE_RATES: &str = "route-rates";
/// The kind of stream that answers a [`PageRequest`].
pub const PAGE: &str = "page";
/// The kind of stream that answers a [`NodeLogRequest`].
pub const NODE_LOG: &str = "node-log";

/// A node's latest rates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// The end of the window, in RFC 3339.
    pub time: String,
    /// The length of the window.
    pub window_ms: u64,
    /// The whole machine; `None` in the agent's first seconds.
    pub node: Option<Rates>,
    /// The pods whose running containers all have rates.
    pub pods: Vec<PodUsage>,
}

/// The rates of one pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodUsage {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub name: String,
    /// By container name.
    pub containers: Vec<(String, Rates)>,
}

/// Processor time and memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rates {
    /// The mean over the window, in billionths of a processor.
    pub cpu_nanocores: u64,
    /// The working set at the window's end.
    pub memory_bytes: u64,
}

/// What one node sends to the backends of one port, as moving averages. Idle ports are not reported.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Traffic {
    /// `namespace/name`, or `namespace/name:port` if the port has a name.
    pub service: String,
    /// Packets from clients.
    pub packets_per_second: u64,
    /// Their bytes.
    pub bytes_per_second: u64,
    /// New connections.
    pub connections_per_second: u64,
    /// Datagrams, and TCP segments that end a client's write.
    pub requests_per_second: u64,
}

/// The requests that one node's proxy takes for one backend of a rule, as a moving average. Idle rules are not reported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteRate {
    /// The kind of the rule's object, such as `Ingress`.
    pub kind: String,
    /// Its `namespace/name`.
    pub object: String,
    /// The rule's name, or its host and path.
    pub rule: String,
    /// `namespace/name:port` of a Service. Empty for requests that the proxy answers itself.
    pub backend: String,
    /// Thousandths of a request.
    pub millis_per_second: u64,
}

/// Asks for one of kubelet's pages.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PageRequest {
    /// Which.
    pub page: Page,
    /// Limits [`Page::History`] to the pods of a namespace.
    pub namespace: Option<String>,
    /// Limits [`Page::History`] to the pods of this name.
    pub pod: Option<String>,
}

/// Asks for a file of the node's own logs, or for the list of a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeLogRequest {
    /// Below the directory of the logs. It is empty or begins with a slash.
    pub path: String,
}

impl NodeLogRequest {
    /// The request for a decoded path, if that is `/logs` or lies below it.
    pub fn of(path: &str) -> Option<Self> {
        let rest = path.trim_start_matches('/').strip_prefix("logs")?;
        (rest.is_empty() || rest.starts_with('/')).then(|| Self {
            path: rest.to_owned(),
        })
    }

    /// Only a directory's list is HTML, because pods choose what their logs contain.
    pub fn media_type(&self) -> &'static str {
        if self.path.ends_with('/') {
            "text/html; charset=utf-8"
        } else {
            "text/plain; charset=utf-8"
        }
    }
}

/// A page below `nodes/proxy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Page {
    /// The agent's own metrics.
    Agent,
    /// CPU and memory, for metrics servers.
    Resource,
    /// Everything about containers, under cAdvisor's names.
    Containers,
    /// The machine, under node-exporter's names.
    Machine,
    /// Kubelet's summary, as JSON.
    Summary,
    /// The last day, as JSON.
    History,
    /// The pods with a running container, as JSON.
    RunningPods,
}

impl Page {
    /// Every page with its path.
    pub const PATHS: [(Self, &str); 7] = [
        (Self::Agent, "metrics"),
        (Self::Resource, "metrics/resource"),
        (Self::Containers, "metrics/cadvisor"),
        (Self::Machine, "metrics/node"),
        (Self::Summary, "stats/summary"),
        (Self::History, "stats/history"),
        (Self::RunningPods, "runningpods"),
    ];

    /// Whether the page is JSON. The others have Prometheus' text format.
    pub fn is_json(self) -> bool {
        match self {
            Self::Summary | Self::History | Self::RunningPods => true,
            Self::Agent | Self::Resource | Self::Containers | Self::Machine => false,
        }
    }
}
