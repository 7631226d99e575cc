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
    #[derive(Default, PartialOrd, Ord)]
    pub enum Severity {
        /// Worth knowing. Nobody needs to act.
        #[default]
        Info = "info",
        /// A person should act soon.
        Warning = "warning",
        /// A person should act now.
        Critical = "critical",
    }
}

/// The thing that a finding is about.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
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

    /// The namespace whose users may know of it, or an empty text. A Namespace counts as part of itself.
    pub fn home(&self) -> &str {
        match (self.kind.as_str(), self.namespace.as_str()) {
            ("Namespace", "") => &self.name,
            (_, namespace) => namespace,
        }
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

/// Something that suffers from a finding's cause.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Affected {
    /// The suffering thing.
    #[serde(flatten)]
    pub subject: Subject,
    /// The check whose finding it would have had by itself, or empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub check: String,
}

/// A write shortly before a fault began. It may be the cause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The object that was written.
    pub subject: Subject,
    /// The time of the write, in RFC 3339.
    pub at: String,
    /// The writer's own name for itself, such as `helm` or `kubectl-edit`. Empty if unknown.
    pub by: String,
    /// What changed, as in `revision 4 changed the image of web`.
    pub what: String,
}

/// One fault. Its check and its subject identify it; the other fields may change while it lasts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
    /// The facts behind the message, a sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub evidence: Vec<String>,
    /// What else suffers from it. A long list is cut, and loses its pods first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub affects: Vec<Affected>,
    /// What changed just before, the latest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<Change>,
    /// Set while a Mute covers it. Its severity is then `info`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub muted: Option<Muted>,
}

/// Why a finding does not alert, and for how long.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Muted {
    /// The end, in RFC 3339.
    pub until: String,
    /// A user's text.
    pub reason: String,
    /// The name of the Mute.
    pub by: String,
}

impl Finding {
    /// The finding that stands for `count` unlisted ones, of which this is the most urgent.
    pub fn counting(&self, count: usize) -> Self {
        Self {
            subject: Subject::new(OTHERS, "", ""),
            message: format!("At least {count} more have this finding."),
            remedy: "Look for a common cause, or ask for one namespace.".to_owned(),
            evidence: Vec::new(),
            affects: Vec::new(),
            changes: Vec::new(),
            muted: None,
            ..self.clone()
        }
    }

    /// The finding without the affected things and the changes of namespaces that `may_see` refuses.
    pub fn seen_from(&self, may_see: impl Fn(&str) -> bool) -> Self {
        let shows = |subject: &Subject| subject.home().is_empty() || may_see(subject.home());
        let mut seen = self.clone();
        seen.affects.retain(|it| shows(&it.subject));
        seen.changes.retain(|it| shows(&it.subject));
        seen
    }

    /// Whether somebody must act.
    pub fn needs_person(&self) -> bool {
        self.severity > Severity::Info
    }
}
