use serde_json::Value;

use crate::status::FieldError;

/// A path below an object. The API server has one handler for each variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subresource {
    /// Reads the object and writes its `status`.
    Status,
    /// Reads and writes the number of replicas.
    Scale(ScalePaths),
    /// Writes `spec.finalizers`. A deleted object stays until that list is empty.
    Finalize,
    /// Reads the object and writes its `status.conditions`, which approve or deny it.
    Approval,
    /// Reads the object and writes fields that its own path cannot change.
    Section(Section),
    /// Assigns a pod to a node.
    Binding,
    /// Issues a token for a service account.
    Token,
    /// Deletes a pod gracefully.
    Eviction,
    /// Reads a container's output from its node.
    Log,
    /// Runs a command in a container.
    Exec,
    /// Joins a container's main process.
    Attach,
    /// Forwards TCP connections to a pod's ports.
    PortForward,
    /// Passes HTTP requests on to the object.
    Proxy(Proxied),
}

/// Fields that only a subresource can change, so that they have a permission of their own. Sections are equal if
/// their names are.
#[derive(Clone, Copy, Debug)]
pub struct Section {
    /// The name of its subresource.
    pub name: &'static str,
    /// The paths of its fields. `*` stands for every item of a list.
    pub paths: &'static [&'static [&'static str]],
    /// Returns `current` with this section of `proposed`.
    pub merge: fn(current: &Value, proposed: &Value) -> Value,
    /// Checks a result of `merge`. It replaces the kind's own validation.
    pub validate: fn(new: &Value, old: &Value) -> Vec<FieldError>,
}

impl PartialEq for Section {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Section {}

/// What is behind `/proxy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proxied {
    /// A pod's port.
    Pod,
    /// One of a Service's pods.
    Service,
    /// A node's agent.
    Node,
}

/// The JSON pointers behind `/scale`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScalePaths {
    /// The desired number of replicas.
    pub spec_replicas: String,
    /// The observed number of replicas.
    pub status_replicas: String,
    /// The label selector of the replicas; empty if the kind names none.
    pub selector: String,
}

impl ScalePaths {
    /// An object's selector as text; empty if it has none.
    pub fn selector_of(&self, object: &Value) -> String {
        // An empty pointer would lead to the whole object.
        let found = object.pointer(&self.selector);
        let found = found.filter(|_| !self.selector.is_empty());
        found.map(crate::selector::written).unwrap_or_default()
    }
}

impl Subresource {
    /// The last segment of its path.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Status => "status",
            Self::Scale(_) => "scale",
            Self::Finalize => "finalize",
            Self::Approval => "approval",
            Self::Section(section) => section.name,
            Self::Binding => "binding",
            Self::Token => "token",
            Self::Eviction => "eviction",
            Self::Log => "log",
            Self::Exec => "exec",
            Self::Attach => "attach",
            Self::PortForward => "portforward",
            Self::Proxy(_) => "proxy",
        }
    }

    /// The verbs that it serves.
    pub fn verbs(&self) -> &'static [&'static str] {
        match self {
            Self::Status | Self::Approval | Self::Scale(_) | Self::Section(_) => {
                &["get", "patch", "update"]
            }
            Self::Finalize => &["update"],
            Self::Binding | Self::Token | Self::Eviction => &["create"],
            Self::Log => &["get"],
            Self::Exec | Self::Attach | Self::PortForward => &["create", "get"],
            Self::Proxy(_) => &["create", "delete", "get", "patch", "update"],
        }
    }

    /// Whether a node's agent provides the response.
    pub fn needs_node(&self) -> bool {
        matches!(
            self,
            Self::Log | Self::Exec | Self::Attach | Self::PortForward | Self::Proxy(Proxied::Node)
        )
    }

    /// Group, version and kind of its bodies; `None` if they are the object's.
    pub fn body_kind(&self) -> Option<[&'static str; 3]> {
        match self {
            Self::Scale(_) => Some(["autoscaling", "v1", "Scale"]),
            Self::Token => Some(["authentication.k8s.io", "v1", "TokenRequest"]),
            Self::Binding => Some(["", "v1", "Binding"]),
            Self::Eviction => Some(["policy", "v1", "Eviction"]),
            Self::Exec => Some(["", "v1", "PodExecOptions"]),
            Self::Attach => Some(["", "v1", "PodAttachOptions"]),
            Self::PortForward => Some(["", "v1", "PodPortForwardOptions"]),
            Self::Proxy(Proxied::Pod) => Some(["", "v1", "PodProxyOptions"]),
            Self::Proxy(Proxied::Service) => Some(["", "v1", "ServiceProxyOptions"]),
            Self::Proxy(Proxied::Node) => Some(["", "v1", "NodeProxyOptions"]),
            Self::Status | Self::Approval | Self::Finalize | Self::Section(_) | Self::Log => None,
        }
    }
}

/// The paths that all built-in workloads use.
impl Default for ScalePaths {
    fn default() -> Self {
        Self {
            spec_replicas: "/spec/replicas".to_owned(),
            status_replicas: "/status/replicas".to_owned(),
            selector: "/spec/selector".to_owned(),
        }
    }
}
