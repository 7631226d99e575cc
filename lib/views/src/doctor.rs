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
    /// The checks of this version. Each name is a heading of `docs/troubleshooting.md`.
    pub enum Check {
        /// No member answers. Only netctl finds this.
        ControlPlaneUnreachable = "ControlPlaneUnreachable",
        /// The control plane has no leader. Only netctl finds this.
        NoQuorum = "NoQuorum",
        /// The leader gives no findings. Only netctl finds this.
        NotExamined = "NotExamined",
        /// A member is silent, or cut off.
        MemberDown = "MemberDown",
        /// A member does not keep up with the log.
        MemberBehind = "MemberBehind",
        /// The number of voters is even.
        EvenMembers = "EvenMembers",
        /// The store nears its quota.
        StoreFilling = "StoreFilling",
        /// The disk of a member or a node is nearly full.
        DiskFilling = "DiskFilling",
        /// A certificate is about to expire.
        CertificateExpiring = "CertificateExpiring",
        /// A member's scheduled backup fails, or is overdue.
        BackupFailing = "BackupFailing",
        /// No member has a schedule of backups.
        BackupsOff = "BackupsOff",
        /// Members and agents run different versions.
        VersionsDiffer = "VersionsDiffer",
        /// A machine's clock differs from the others'.
        ClockSkewed = "ClockSkewed",
        /// A node is not ready.
        NodeNotReady = "NodeNotReady",
        /// A node is short of memory, disk or process ids.
        NodePressure = "NodePressure",
        /// A node does not apply its desired state.
        NodeBehind = "NodeBehind",
        /// One of a node's tables is nearly full.
        TableFilling = "TableFilling",
        /// A node exceeds its limits on tracking.
        FlowsUntracked = "FlowsUntracked",
        /// A node keeps dropping packets.
        PacketsDropped = "PacketsDropped",
        /// A node's MTU differs from that of the others.
        MtuDiffers = "MtuDiffers",
        /// A node cannot encrypt, or a phase of encryption does not end.
        EncryptionFailing = "EncryptionFailing",
        /// A BGP session is down, or an advertisement has no effect.
        BgpFailing = "BgpFailing",
        /// A Service has no ready pod.
        ServiceWithoutPods = "ServiceWithoutPods",
        /// A Service of type LoadBalancer has no VIP.
        ServiceWithoutAddress = "ServiceWithoutAddress",
        /// A part of a Service is not published.
        ServiceSetAside = "ServiceSetAside",
        /// A container keeps ending.
        CrashLoop = "CrashLoop",
        /// A pod does not become ready, or does not end.
        PodStuck = "PodStuck",
        /// A rollout makes no progress.
        RolloutStuck = "RolloutStuck",
        /// A log pipeline does not deliver.
        LogPipelineFailing = "LogPipelineFailing",
        /// A notifier does not deliver.
        NotifierFailing = "NotifierFailing",
    }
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
    /// The name of a [`Check`]. A newer leader may name others.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_check_has_its_section_in_the_manual() {
        let manual = include_str!("../../../docs/troubleshooting.md");
        let (_, checks) = manual.split_once("\n## The checks").unwrap();
        let lines = checks.lines().take_while(|line| !line.starts_with("## "));
        let sections = lines.filter_map(|line| line.strip_prefix("### "));
        let checks = Check::ALL.iter().map(|check| check.name());
        assert_eq!(Vec::from_iter(sections), Vec::from_iter(checks));
    }
}
