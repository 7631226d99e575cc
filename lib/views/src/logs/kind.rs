//! The kinds of objects whose logs can be searched.

use serde::{Deserialize, Serialize};

/// A kind that stands for pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "they are Kubernetes' names")]
pub enum Kind {
    Pod,
    Deployment,
    ReplicaSet,
    StatefulSet,
    DaemonSet,
    Job,
    CronJob,
    Service,
}

/// Each kind with its name in Kubernetes, its API group, its plural and kubectl's short name.
const KINDS: [(Kind, [&str; 4]); 8] = [
    (Kind::Pod, ["Pod", "", "pods", "po"]),
    (
        Kind::Deployment,
        ["Deployment", "apps", "deployments", "deploy"],
    ),
    (
        Kind::ReplicaSet,
        ["ReplicaSet", "apps", "replicasets", "rs"],
    ),
    (
        Kind::StatefulSet,
        ["StatefulSet", "apps", "statefulsets", "sts"],
    ),
    (Kind::DaemonSet, ["DaemonSet", "apps", "daemonsets", "ds"]),
    (Kind::Job, ["Job", "batch", "jobs", "job"]),
    (Kind::CronJob, ["CronJob", "batch", "cronjobs", "cj"]),
    (Kind::Service, ["Service", "", "services", "svc"]),
];

impl Kind {
    /// Reads a kind as kubectl does: `deployment`, `deployments`, `deploy` or `deployment.apps`.
    ///
    /// # Errors
    /// A sentence that lists the kinds.
    pub fn parse(text: &str) -> Result<Self, String> {
        let lower = text.to_ascii_lowercase();
        let (word, given) = lower.split_once('.').unwrap_or((lower.as_str(), ""));
        let found = KINDS.iter().find(|(_, [name, group, plural, short])| {
            [name, plural, short]
                .iter()
                .any(|one| one.eq_ignore_ascii_case(word))
                && (given.is_empty() || given == *group)
        });
        found.map(|(kind, _)| *kind).ok_or_else(|| {
            let all = KINDS.map(|(kind, _)| kind.singular()).join(", ");
            format!("{text:?} is no kind with logs: use one of {all}")
        })
    }

    /// As in an owner reference: `StatefulSet`.
    pub fn name(self) -> &'static str {
        KINDS[self as usize].1[0]
    }

    /// The API group. It is empty for the core group.
    pub fn group(self) -> &'static str {
        KINDS[self as usize].1[1]
    }

    /// As in a path: `statefulsets`.
    pub fn plural(self) -> &'static str {
        KINDS[self as usize].1[2]
    }

    /// As on a command line: `statefulset`.
    pub fn singular(self) -> &'static str {
        let plural = self.plural();
        &plural[..plural.len() - 1]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_are_read_in_kubectls_spellings() {
        for (kind, _) in KINDS {
            assert_eq!(Kind::parse(&format!("{kind:?}")), Ok(kind));
            assert_eq!(Kind::parse(kind.plural()), Ok(kind));
        }
        assert_eq!(Kind::parse("deploy.apps"), Ok(Kind::Deployment));
        assert!(Kind::parse("job.apps").is_err());
        let refusal = Kind::parse("deploymnet").unwrap_err();
        assert!(refusal.contains("pod, deployment, "), "{refusal}");
    }
}
