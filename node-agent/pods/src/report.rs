//! What this crate tells the agent, and what it asks of the agent's network.

use std::net::IpAddr;
use std::path::Path;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::PodStatus;

/// News about a pod or a volume.
#[derive(Clone, Debug, PartialEq)]
pub enum Report {
    /// The pod's status has changed.
    Status {
        /// The pod's namespace.
        namespace: String,
        /// The pod's name.
        name: String,
        /// The pod's uid.
        uid: String,
        /// All of it.
        status: Box<PodStatus>,
    },
    /// Nothing of the pod is left on the node. Repeated as long as the pod stays assigned.
    Gone {
        /// The pod's namespace.
        namespace: String,
        /// The pod's name.
        name: String,
        /// The pod's uid.
        uid: String,
    },
    /// The outcome of creating, growing or deleting a PersistentVolume. Repeated as long as its object asks for that.
    Volume {
        /// The volume's name.
        name: String,
        /// The volume's uid.
        uid: String,
        /// Its size in bytes, which is 0 after a deletion; or why the work failed.
        outcome: Result<i64, String>,
    },
    /// The node's CSI drivers, or their volumes in use, have changed.
    Storage {
        /// All that are registered.
        drivers: Vec<crate::DriverInfo>,
        /// As in a Node's `status.volumesInUse`.
        volumes_in_use: Vec<String>,
    },
    /// Something worth an Event.
    Event(Event),
}

/// What an Event about a pod says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub name: String,
    /// The pod's uid.
    pub uid: String,
    /// `Normal` or `Warning`.
    pub event_type: &'static str,
    /// One word: `Started`, `BackOff` …
    pub reason: &'static str,
    /// A sentence for people.
    pub message: String,
}

/// How pods find the cluster's names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterDns {
    /// The domain they end with: `cluster.local`.
    pub domain: String,
    /// Who answers, one address a family, the primary family's first.
    pub nameservers: Vec<IpAddr>,
}

/// A Service that a pod reaches by an address of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterService {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its ClusterIP, of its first family.
    pub address: IpAddr,
    /// In the Service's own order.
    pub ports: Vec<ClusterServicePort>,
}

/// A port of a [`ClusterService`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterServicePort {
    /// Empty for the only port of a Service that names none.
    pub name: String,
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: &'static str,
    /// Where clients connect.
    pub number: u16,
}

/// Why a pod has no network.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NetworkError(pub String);

/// Gives pods their network namespace, addresses and names. The first two calls are idempotent.
#[async_trait]
pub trait PodNetwork: Send + Sync {
    /// Makes the network namespace at `netns` (a bind mount) if it is absent, connects it, and
    /// returns the pod's addresses, one a family, the primary family's first: the same each time.
    async fn attach(&self, uid: &str, netns: &Path) -> Result<Vec<IpAddr>, NetworkError>;

    /// Says that the pod runs in the machine's own network. Refused if a port that it uses there is another pod's.
    fn join_host(&self, uid: &str) -> Result<(), NetworkError> {
        let _ = uid;
        Ok(())
    }

    /// Refused if one of the pod's host ports is another pod's.
    fn check_host_ports(&self, uid: &str) -> Result<(), NetworkError> {
        let _ = uid;
        Ok(())
    }

    /// Where this machine's own processes, probes among them, reach the pod that is connected and has
    /// `address`. That is there, unless the address means something in the pod's own network only.
    fn reached_at(&self, uid: &str, address: IpAddr) -> IpAddr {
        let _ = uid;
        address
    }

    /// Disconnects the pod and removes the namespace.
    async fn detach(&self, uid: &str, netns: &Path) -> Result<(), NetworkError>;

    /// Whom pods ask for the cluster's names; `None` while nobody has said.
    fn dns(&self) -> Option<ClusterDns>;

    /// The Services that the pod reaches: those of its namespace, and `default/kubernetes`. `None` while nobody
    /// has said.
    fn services(&self, uid: &str, namespace: &str) -> Option<Vec<ClusterService>>;
}
