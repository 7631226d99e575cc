//! The doctor's findings: what is wrong with a cluster, since when, and what to do.

use serde::{Deserialize, Serialize};

use crate::named_enum::named_enum;

named_enum! {
    /// How urgent a finding is.
    #[derive(PartialOrd, Ord)]
    pub enum Severity {
        /// Worth knowing. Nobody needs to act.
        Info = "info",
        /// A person should act soon.
        Warning = "warning",
        /// A person should act now.
        Critical = "critical",
    }
}

/// The thing that a finding is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Subject {
    /// The kind of an object, `Member`, or `Cluster`.
    pub kind: String,
    /// Empty unless the subject is in a namespace.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// Empty for the cluster.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
}

impl Subject {
    /// A subject in `namespace`, which may be empty.
    pub fn new(kind: &str, namespace: &str, name: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }

    /// The cluster as a whole.
    pub fn cluster() -> Self {
        Self::new("Cluster", "", "")
    }
}

impl std::fmt::Display for Subject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (self.namespace.as_str(), self.name.as_str()) {
            ("", "") => f.write_str(&self.kind),
            ("", name) => write!(f, "{} {name}", self.kind),
            (namespace, name) => write!(f, "{} {namespace}/{name}", self.kind),
        }
    }
}

/// One fault. Its check and its subject identify it; the other fields may change while it lasts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The check's name, such as `NodeNotReady`. It is a heading of `docs/troubleshooting.md`.
    pub check: String,
    /// How urgent it is.
    pub severity: Severity,
    /// The faulty thing.
    pub subject: Subject,
    /// The fault, in a sentence or two.
    pub message: String,
    /// The next step for a person.
    pub remedy: String,
    /// When the fault began or was first seen, in RFC 3339.
    pub since: String,
}

impl Finding {
    /// Whether somebody must act.
    pub fn needs_person(&self) -> bool {
        self.severity > Severity::Info
    }
}
