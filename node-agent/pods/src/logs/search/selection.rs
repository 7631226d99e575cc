//! Decides which pods a search is about.

use fairlead_api::selector::LabelSelector;
use fairlead_views::logs::{Kind, Search};

use crate::logs::record::PodLogs;

/// A CronJob's Job makes its pods at most this long after its scheduled time.
const JOB_MINUTES_MAX: i64 = 366 * 24 * 60;

/// Whether a pod meets a search's conditions. `selectors` are the search's own, parsed.
pub(super) fn selects(search: &Search, selectors: &[LabelSelector], pod: &PodLogs) -> bool {
    is_of_namespace(search, pod)
        && selectors.iter().all(|one| one.matches(&pod.labels))
        && (search.target.as_ref()).is_none_or(|(kind, name)| {
            belongs(pod, *kind, name)
                || (pod.owners.iter()).any(|one| search.dependents.contains(one))
        })
}

/// A namespace that was deleted and made again is another one.
fn is_of_namespace(search: &Search, pod: &PodLogs) -> bool {
    let is_same = if pod.namespace_uid.is_empty() {
        (pod.created).is_some_and(|created| created >= search.namespace_created)
    } else {
        pod.namespace_uid == search.namespace_uid
    };
    is_same && pod.namespace == search.namespace
}

/// The ReplicaSet or the Job between a workload and its pod may be gone, but its name tells its owner.
fn belongs(pod: &PodLogs, kind: Kind, name: &str) -> bool {
    let owners = |kind: Kind| {
        let of_kind = pod.owners.iter().filter(move |(own, _)| own == kind.name());
        of_kind.map(|(_, name)| name.as_str())
    };
    let suffixes = |kind: Kind| {
        owners(kind).filter_map(move |owner| owner.strip_prefix(name)?.strip_prefix('-'))
    };
    match kind {
        Kind::Pod => pod.name == name,
        Kind::Deployment => {
            let hash = pod.labels.get("pod-template-hash").map(String::as_str);
            suffixes(Kind::ReplicaSet).any(|suffix| Some(suffix) == hash)
        }
        Kind::CronJob => suffixes(Kind::Job).any(|suffix| {
            let (Ok(scheduled), Some(created)) = (suffix.parse::<u32>(), pod.created) else {
                return false;
            };
            (created.as_second() / 60 - i64::from(scheduled)).abs() <= JOB_MINUTES_MAX
        }),
        Kind::ReplicaSet | Kind::StatefulSet | Kind::DaemonSet | Kind::Job | Kind::Service => {
            owners(kind).any(|owner| owner == name)
        }
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;

    fn minute(number: i64) -> Timestamp {
        Timestamp::from_second(number * 60).unwrap()
    }

    #[test]
    fn workload_finds_its_pods_without_the_objects_between() {
        for (kind, name, owner, expected) in [
            (Kind::Deployment, "web", ("ReplicaSet", "web-5d8"), true),
            (
                Kind::Deployment,
                "web",
                ("ReplicaSet", "web-api-5d8"),
                false,
            ),
            (Kind::Deployment, "web", ("ReplicaSet", "web-old"), false),
            (Kind::CronJob, "dump", ("Job", "dump-29900000"), true),
            (Kind::CronJob, "dump", ("Job", "dump-20260101"), false),
            (Kind::CronJob, "dump", ("Job", "by-hand"), true),
            (Kind::StatefulSet, "db", ("StatefulSet", "db"), true),
            (Kind::DaemonSet, "db", ("StatefulSet", "db"), false),
        ] {
            let mut pod = PodLogs::default();
            pod.labels
                .insert("pod-template-hash".to_owned(), "5d8".to_owned());
            pod.owners.push((owner.0.to_owned(), owner.1.to_owned()));
            pod.created = Some(minute(29_900_001));
            let search = Search {
                target: Some((kind, name.to_owned())),
                dependents: [("Job".to_owned(), "by-hand".to_owned())].into(),
                ..Search::default()
            };
            assert_eq!(selects(&search, &[], &pod), expected, "{name} {owner:?}");
        }
    }

    #[test]
    fn new_namespace_does_not_read_the_old_ones_logs() {
        let search = Search {
            namespace: "shop".to_owned(),
            namespace_uid: "new".to_owned(),
            namespace_created: minute(5),
            ..Search::default()
        };
        for (namespace, uid, created, expected) in [
            ("shop", "new", Some(4), true),
            ("shop", "old", Some(6), false),
            ("shop", "", Some(6), true),
            ("shop", "", Some(4), false),
            ("shop", "", None, false),
            ("bank", "", Some(6), false),
        ] {
            let mut pod = PodLogs::default();
            pod.namespace.push_str(namespace);
            pod.namespace_uid.push_str(uid);
            pod.created = created.map(minute);
            assert_eq!(selects(&search, &[], &pod), expected, "{pod:?}");
        }
    }
}
