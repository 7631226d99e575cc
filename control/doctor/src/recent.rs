//! What only the comparison of two rounds shows. Its cost depends on the number of writes, and not of objects.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use fairlead_api::{Revision, catalog::Catalog};
use fairlead_objects::{ObjectName, Others, pod_state};
use fairlead_store::Key;
use fairlead_views::doctor::Subject;
use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;

use crate::{events::Event, facts::Facts};

/// The Events about pods that outlive their cause, or the pod.
const OF_PODS: [&str; 5] = [
    "FailedPreStopHook",
    "Preempted",
    "TaintManagerEviction",
    "ResizeInfeasible",
    "ResizeDeferred",
];
/// Of each list, so that a namespace that writes a lot costs little.
const PER_NAMESPACE_MAX: usize = 64;
const HOUR: SignedDuration = SignedDuration::from_hours(1);
const EDITS_KEPT: SignedDuration = SignedDuration::from_hours(24);
pub(crate) const FLIPS_KEPT: SignedDuration = SignedDuration::from_mins(10);

/// Lists by namespace. A new leader begins with none.
#[derive(Clone, Default)]
pub(crate) struct Recent {
    /// The Warning events that repeat, by their object. Pods have none here.
    pub(crate) warnings: Lists<Key, Warning>,
    /// By the Event's name.
    pub(crate) of_pods: Lists<String, Arc<Event>>,
    /// When each key of a ConfigMap or a Secret was last changed or removed.
    pub(crate) edits: Lists<Subject, Arc<BTreeMap<String, Timestamp>>>,
    /// When the condition `Ready` has changed, of the pods whose probes fail.
    pub(crate) flips: Lists<String, BTreeSet<Timestamp>>,
}

type Lists<K, V> = BTreeMap<String, BTreeMap<K, V>>;

#[derive(Clone)]
pub(crate) struct Warning {
    pub(crate) event: Arc<Event>,
    /// The object, with its qualified plural as its kind.
    pub(crate) address: Subject,
    /// The object's, when the event was seen. A later write may have fixed it.
    pub(crate) revision: Revision,
}

#[derive(Default)]
pub(crate) struct Tracker {
    before: Option<(Timestamp, Others)>,
    recent: Recent,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Data {
    data: BTreeMap<String, String>,
}

impl Tracker {
    pub(crate) fn advance(&mut self, facts: &Facts, catalog: &Catalog) -> Recent {
        let (others, recent) = (&facts.objects.others, &mut self.recent);
        if let Some((then, before)) = self.before.replace((facts.now, others.clone())) {
            let kinds = [
                ("Event", "events"),
                ("ConfigMap", "configmaps"),
                ("Secret", "secrets"),
            ];
            let kinds = kinds.map(|(kind, plural)| (kind, plural, Key::prefix("", plural, None)));
            for key in others.since(&before) {
                let found = kinds.iter().find_map(|(kind, plural, prefix)| {
                    let rest = key.as_str().strip_prefix(prefix.as_str())?;
                    let (namespace, name) = rest.split_once('/')?;
                    Some((Subject::new(kind, namespace, name), *plural))
                });
                match (found, before.get(key), others.get(key)) {
                    (Some((subject, "events")), _, new) => {
                        new.and_then(|json| recent.note_event(subject, json, facts, catalog));
                    }
                    (Some((subject, plural)), Some(old), new) => {
                        let write = facts.last_write("", plural, &subject);
                        let at = write.and_then(|it| it.at.parse::<Timestamp>().ok());
                        recent.note_edit(subject, old, new, at.unwrap_or(then).max(then));
                    }
                    (None, ..) | (_, None, _) => {}
                }
            }
        }
        recent.age(facts);
        recent.clone()
    }
}

impl Recent {
    fn note_event(
        &mut self,
        own: Subject,
        json: &Bytes,
        facts: &Facts,
        catalog: &Catalog,
    ) -> Option<()> {
        // A search is much faster than parsing.
        let text = str::from_utf8(json).ok()?;
        if !text.contains("\"Warning\"") && !OF_PODS.iter().any(|it| text.contains(it)) {
            return None;
        }
        let event: Arc<Event> = Arc::new(serde_json::from_str(text).ok()?);
        let about = &event.involved_object;
        // A user can write an Event about anything, but only into the user's namespace.
        let home = Some(about.namespace.as_str()).filter(|it| !it.is_empty());
        if home.unwrap_or("default") != own.namespace {
            return None;
        }
        if about.kind == "Pod" {
            if event.reason == "Unhealthy" && event.message.starts_with("Readiness") {
                entry(&mut self.flips, &own.namespace, &about.name)?
                    .entry(about.name.clone())
                    .or_default();
            } else if OF_PODS.contains(&event.reason.as_str()) {
                entry(&mut self.of_pods, &own.namespace, &own.name)?.insert(own.name, event);
            }
            return None;
        }
        let group = about.api_version.rsplit_once('/').unwrap_or_default().0;
        let mut kinds = catalog.stored().filter(|_| event.is_repeating(facts.now));
        let kind = kinds.find(|it| it.kind == about.kind && it.group == group)?;
        let key = Key::object(group, &kind.plural, home, &about.name);
        let warning = Warning {
            address: Subject::new(&kind.qualified_plural(), &about.namespace, &about.name),
            revision: facts.snapshot.get(&key)?.revision,
            event: Arc::clone(&event),
        };
        entry(&mut self.warnings, &own.namespace, &key)?.insert(key, warning);
        Some(())
    }

    fn note_edit(&mut self, subject: Subject, old: &Bytes, new: Option<&Bytes>, at: Timestamp) {
        const KEYS_MAX: usize = 128;
        // Helm rewrites and deletes its large records, which no pod reads.
        if subject.name.starts_with("sh.helm.") {
            return;
        }
        let read = |json: &Bytes| serde_json::from_slice::<Data>(json).unwrap_or_default();
        let (old, new) = (read(old).data, new.map(read).unwrap_or_default().data);
        let keys = old.keys().chain(new.keys());
        let changed = Vec::from_iter(keys.filter(|key| old.get(*key) != new.get(*key)));
        if changed.is_empty() {
            return;
        }
        if let Some(list) = entry(&mut self.edits, &subject.namespace, &subject) {
            let times = Arc::make_mut(list.entry(subject).or_default());
            times.extend(changed.into_iter().map(|key| (key.clone(), at)));
            while times.len() > KEYS_MAX {
                times.pop_last();
            }
        }
    }

    fn age(&mut self, facts: &Facts) {
        let age = |time: Timestamp| facts.now.duration_since(time);
        keep(&mut self.warnings, |_, key, it| {
            let stored = facts.snapshot.get(key);
            it.event.is_repeating(facts.now)
                && stored.is_some_and(|now| now.revision == it.revision)
        });
        keep(&mut self.of_pods, |_, _, it| age(it.time()).abs() < HOUR);
        keep(&mut self.edits, |_, _, times| {
            times.values().any(|at| age(*at) < EDITS_KEPT)
        });
        keep(&mut self.flips, |namespace, name, times| {
            let pod = facts.objects.pods.get(&ObjectName::new(namespace, name));
            let ready = pod.and_then(|pod| pod_state::condition(pod, "Ready"));
            times.extend(ready.and_then(|it| Some(it.last_transition_time.as_ref()?.0)));
            times.retain(|at| age(*at) < FLIPS_KEPT);
            pod.is_some() && !times.is_empty()
        });
    }
}

/// The namespace's list, if that has the key or capacity for it.
fn entry<'a, K: Ord, V>(
    lists: &'a mut Lists<K, V>,
    namespace: &str,
    key: &K,
) -> Option<&'a mut BTreeMap<K, V>> {
    let list = lists.entry(namespace.to_owned()).or_default();
    (list.len() < PER_NAMESPACE_MAX || list.contains_key(key)).then_some(list)
}

fn keep<K: Ord, V>(lists: &mut Lists<K, V>, mut stays: impl FnMut(&str, &K, &mut V) -> bool) {
    lists.retain(|namespace, list| {
        list.retain(|key, value| stays(namespace, key, value));
        !list.is_empty()
    });
}
