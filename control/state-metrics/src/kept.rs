//! Keeps the pods' series from one scrape to the next. They are most of the page, and few pods change in between.

use std::{
    collections::HashMap,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    thread,
};

use fairlead_metrics::{Page, Section};
use k8s_openapi::api::core::v1::Pod;

use crate::pods;

/// The mean size of a group. One changed pod makes a scrape encode its whole group, and each group has a fixed cost.
const GROUP_PODS: u64 = 16;
/// The fewest groups that are worth a thread: about 15 ms of encoding.
const THREAD_GROUPS: usize = 100;

type Pods<'a> = &'a [&'a Arc<Pod>];

/// The pods' series of the last scrape. They take about as much memory as the page has bytes.
#[derive(Debug, Default)]
pub struct Kept(Mutex<Groups>);

/// By the first pod's place in memory.
type Groups = HashMap<usize, Arc<Group>>;

/// Neighbouring pods and their series.
#[derive(Debug)]
struct Group {
    /// A changed pod is a new allocation, and a weak pointer keeps the old address from being used again.
    pods: Vec<Weak<Pod>>,
    series: Section,
}

impl Kept {
    /// Frees the memory. The next scrape encodes all pods.
    pub fn clear(&self) {
        *self.lock() = Groups::new();
    }

    pub(crate) fn write(&self, all: Pods<'_>, page: &mut Page) {
        let groups = self.update(all);
        let sections = Vec::from_iter(groups.iter().map(|group| &group.series));
        page.merge(|page| pods::write(&[], page), &sections);
    }

    /// The groups of `all` pods, in order.
    fn update(&self, all: Pods<'_>) -> Vec<Arc<Group>> {
        let mut kept = self.lock();
        let mut earlier = mem::take(&mut *kept);
        let key = |pods: Pods<'_>| Arc::as_ptr(pods[0]).addr();
        let groups = Vec::from_iter(all.chunk_by(|_, next| !begins_group(next)));
        let mut changed = Vec::new();
        for &pods in &groups {
            match earlier.remove(&key(pods)).filter(|group| group.is_of(pods)) {
                Some(group) => drop(kept.insert(key(pods), group)),
                None => changed.push(pods),
            }
        }
        drop(earlier);
        let encoded = fairlead_threads::in_parts(&changed, THREAD_GROUPS, |some| {
            Vec::from_iter(some.iter().map(|pods| (key(pods), Group::new(pods).into())))
        });
        kept.extend(encoded.into_iter().flatten());
        Vec::from_iter(groups.iter().map(|pods| Arc::clone(&kept[&key(pods)])))
    }

    fn lock(&self) -> MutexGuard<'_, Groups> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Only the pod's place in memory decides, so a new or deleted pod does not shift the later groups.
fn begins_group(pod: &Arc<Pod>) -> bool {
    let hasher = BuildHasherDefault::<DefaultHasher>::new();
    hasher.hash_one(Arc::as_ptr(pod)).is_multiple_of(GROUP_PODS)
}

impl Group {
    fn new(pods: Pods<'_>) -> Self {
        // `read_ahead::each` gives way to other threads only in walks that are longer than a group.
        thread::yield_now();
        Self {
            pods: pods.iter().copied().map(Arc::downgrade).collect(),
            series: Section::new(|page| pods::write(pods, page)),
        }
    }

    fn is_of(&self, pods: Pods<'_>) -> bool {
        let own = self.pods.iter().map(Weak::as_ptr);
        own.eq(pods.iter().copied().map(Arc::as_ptr))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_whole(kept: &Kept, all: Pods<'_>) -> bool {
        let (mut merged, mut whole) = (Page::default(), Page::default());
        kept.write(all, &mut merged);
        pods::write(all, &mut whole);
        merged.finish() == whole.finish()
    }

    fn pod(name: &str) -> Arc<Pod> {
        let mut pod = Pod::default();
        pod.metadata.name = Some(name.to_owned());
        Arc::new(pod)
    }

    #[test]
    fn many_new_pods_come_once_and_in_order() {
        let count = 3 * THREAD_GROUPS as u64 * GROUP_PODS;
        let all = Vec::from_iter((0..count).map(|number| pod(&number.to_string())));
        assert!(is_whole(&Kept::default(), &Vec::from_iter(&all)));
    }

    #[test]
    fn change_shows_and_costs_at_most_two_groups() {
        type Change = fn(&mut Vec<Arc<Pod>>, usize);
        let changes: [Change; 4] = [
            |all, place| all.insert(place, pod("new")),
            |all, place| all[place] = pod("replaced"),
            |all, place| Arc::make_mut(&mut all[place]).metadata.uid = Some("edited".into()),
            |all, place| drop(all.remove(place)),
        ];
        let mut all = Vec::from_iter((0..200).map(|number| pod(&number.to_string())));
        let kept = Kept::default();
        let mut before = kept.update(&Vec::from_iter(&all));
        for place in (0..=all.len()).step_by(5) {
            for change in changes {
                change(&mut all, place);
                let all = Vec::from_iter(&all);
                let after = kept.update(&all);
                let is_new = |one: &&Arc<Group>| !before.iter().any(|old| Arc::ptr_eq(old, one));
                assert!(after.iter().filter(is_new).count() <= 2);
                assert_eq!(kept.lock().len(), after.len());
                assert!(is_whole(&kept, &all), "at {place}");
                before = after;
            }
        }
    }
}
