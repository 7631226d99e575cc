//! Chooses a selector for each recorded workload. It should match the workload's next revision too, and no other workload.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_views::history::Peer;
use serde_json::{Map, Value, json};

/// These labels often change with a release. A selector has one only if it tells two workloads apart.
const OF_RELEASES: [&str; 7] = [
    "app.kubernetes.io/version",
    "chart",
    "helm.sh/chart",
    "rollouts-pod-template-hash",
    "service.istio.io/canonical-revision",
    "tags.datadoghq.com/version",
    "version",
];
/// Every pod of a Job has this label, which history leaves out.
const JOB_NAME: &str = "batch.kubernetes.io/job-name";

type Labels = BTreeMap<String, String>;

/// The sets of labels that each workload had, by namespace and name.
#[derive(Default)]
pub(super) struct Workloads(BTreeMap<String, BTreeMap<String, BTreeSet<Labels>>>);

/// A label selector for one workload.
#[derive(Clone, Debug, Default)]
pub(super) struct Selector {
    equal: Labels,
    present: BTreeSet<String>,
    absent: BTreeSet<String>,
    /// The other recorded workloads that it cannot help matching.
    pub(super) also_matches: Vec<String>,
}

impl Workloads {
    pub(super) fn add(&mut self, peer: &Peer) {
        if let Some(namespace) = peer.namespace.as_ref().filter(|_| !is_service(peer)) {
            let of_namespace = self.0.entry(namespace.clone()).or_default();
            let sets = of_namespace.entry(peer.name.clone()).or_default();
            // A node names a pod without labels until the control plane has described it.
            sets.extend((!peer.labels.is_empty()).then(|| peer.labels.clone()));
        }
    }

    /// A selector for each workload, by namespace and name.
    pub(super) fn selectors(&self) -> BTreeMap<(&str, &str), Selector> {
        let mut selectors = BTreeMap::new();
        for (namespace, workloads) in &self.0 {
            for name in workloads.keys() {
                selectors.insert(
                    (namespace.as_str(), name.as_str()),
                    Selector::of(name, workloads),
                );
            }
        }
        selectors
    }
}

pub(super) fn is_service(peer: &Peer) -> bool {
    peer.name.starts_with("service/") && peer.labels.is_empty()
}

impl Selector {
    fn of(name: &str, workloads: &BTreeMap<String, BTreeSet<Labels>>) -> Self {
        let own = &workloads[name];
        let mut lasting = own.first().cloned().unwrap_or_default();
        lasting.retain(|key, value| own.iter().all(|labels| labels.get(key) == Some(&*value)));
        let mut selector = Self {
            equal: lasting.clone(),
            ..Self::default()
        };
        selector
            .equal
            .retain(|key, _| !OF_RELEASES.contains(&key.as_str()));
        if selector.equal.is_empty() {
            selector.equal.clone_from(&lasting);
        }
        let needs_job = selector.equal.is_empty();
        match name.split_once('/') {
            Some(("job", job)) if needs_job => {
                selector.equal.insert(JOB_NAME.to_owned(), job.to_owned());
            }
            Some(("cronjob", _)) if needs_job => {
                selector.present.insert(JOB_NAME.to_owned());
            }
            Some(_) | None => {}
        }
        let unlabelled = BTreeSet::from([Labels::new()]);
        let others = workloads.iter().filter(|(other, _)| *other != name);
        let others =
            others.filter(|(other, _)| selector.present.is_empty() || other.contains("job/"));
        let others = Vec::from_iter(
            others.map(|(other, sets)| (other, if sets.is_empty() { &unlabelled } else { sets })),
        );
        for labels in others.iter().flat_map(|(_, sets)| *sets) {
            if !selector.matches(labels) {
                continue;
            }
            let differing = lasting
                .iter()
                .find(|(key, value)| labels.get(*key) != Some(*value));
            let foreign = labels
                .keys()
                .find(|key| own.iter().all(|own| !own.contains_key(*key)));
            if let Some(key) = foreign {
                selector.absent.insert(key.clone());
            } else if let Some((key, value)) = differing {
                selector.equal.insert(key.clone(), value.clone());
            }
        }
        let matched = others
            .iter()
            .filter(|(_, sets)| sets.iter().any(|labels| selector.matches(labels)));
        let matched = Vec::from_iter(matched.map(|(other, _)| (*other).clone()));
        selector.also_matches = matched;
        selector
    }

    fn matches(&self, labels: &Labels) -> bool {
        self.equal
            .iter()
            .all(|(key, value)| labels.get(key) == Some(value))
            && !self.absent.iter().any(|key| labels.contains_key(key))
    }

    /// Whether it requires no label's value, and so matches pods that history does not know.
    pub(super) fn is_wide(&self) -> bool {
        self.equal.is_empty()
    }

    /// As a `LabelSelector`.
    pub(super) fn object(&self) -> Value {
        let mut object = Map::new();
        if !self.equal.is_empty() {
            object.insert("matchLabels".to_owned(), json!(self.equal));
        }
        let present = self.present.iter().map(|key| (key, "Exists"));
        let absent = self.absent.iter().map(|key| (key, "DoesNotExist"));
        let expressions = present
            .chain(absent)
            .map(|(key, operator)| json!({"key": key, "operator": operator}));
        let expressions = Vec::from_iter(expressions);
        if !expressions.is_empty() {
            object.insert("matchExpressions".to_owned(), expressions.into());
        }
        object.into()
    }
}
