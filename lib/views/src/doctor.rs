//! The doctor's findings: what is wrong with a cluster, since when, and what to do.

use percent_encoding::utf8_percent_encode;
use serde::{Deserialize, Serialize};

use crate::named_enum::named_enum;
use crate::query::ESCAPED;

/// A GET answers with the cluster's [`Finding`]s, the most urgent first.
pub const FINDINGS_PATH: &str = "/fairlead/v1/findings";

/// A list has this many findings of one check, and one more that [counts the rest](Finding::counting).
pub const PER_CHECK_MAX: usize = 20;
/// The subject's kind in the finding that counts the rest.
pub const OTHERS: &str = "Others";

/// As [`FINDINGS_PATH`], for one namespace. It is open to users who may list pods there.
pub fn findings_path(namespace: &str) -> String {
    let namespace = utf8_percent_encode(namespace, ESCAPED);
    format!("/fairlead/v1/namespaces/{namespace}/findings")
}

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
    /// The kind of an object, `Member`, `Cluster`, or `Others` for the findings that a list leaves out.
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
    /// The name of a `fairlead_api::doctor::Check`. A newer leader may name others.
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
    /// The finding that stands for `count` unlisted ones, of which this is the most urgent.
    pub fn counting(&self, count: usize) -> Self {
        Self {
            subject: Subject::new(OTHERS, "", ""),
            message: format!("{count} more have this finding."),
            remedy: "Look for a common cause, or ask for one namespace.".to_owned(),
            ..self.clone()
        }
    }

    /// Whether somebody must act.
    pub fn needs_person(&self) -> bool {
        self.severity > Severity::Info
    }
}
