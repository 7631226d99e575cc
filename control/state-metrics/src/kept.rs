//! Keeps the pods' series from one scrape to the next. They are most of the page, and few pods change in between.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    thread,
};

use fairlead_metrics::{Page, Section};
use k8s_openapi::api::core::v1::Pod;

use crate::pods;

/// Neighbouring pods share a section, because each section has a fixed cost. This many pods fit into the processor's cache.
const SECTION_PODS: usize = 128;
/// The fewest sections that are worth a thread: about 15 ms of encoding. On two CPUs, the threads shorten the first
/// scrape of 30,000 pods by about a fifth.
const THREAD_SECTIONS: usize = 16;

type Pods<'a> = &'a [&'a Arc<Pod>];

/// The pods' series of the last scrape. They take a little more memory than the page has bytes.
#[derive(Debug, Default)]
pub struct Kept(Mutex<Vec<Location>>);

/// Where a pod's series are.
#[derive(Debug)]
struct Location {
    /// A changed pod is a new allocation, and a weak pointer keeps the old address from being used again.
    pod: Weak<Pod>,
    section: Arc<Section>,
    number: usize,
}

impl Kept {
    /// Frees the memory. The next scrape encodes all pods.
    pub fn clear(&self) {
        *self.lock() = Vec::new();
    }

    pub(crate) fn write(&self, all: Pods<'_>, page: &mut Page) {
        let sections = self.update(all, encode);
        let sections = Vec::from_iter(sections.iter().map(Arc::as_ref));
        page.merge(|page| pods::write(&[], page), &sections);
    }

    /// The series of `all` pods, in order. `encode` gets the new and the changed pods.
    fn update(
        &self,
        all: Pods<'_>,
        encode: impl FnOnce(Pods<'_>) -> Vec<Location>,
    ) -> Vec<Arc<Section>> {
        let mut kept = self.lock();
        let by_pod = |location: Location| (location.pod.as_ptr(), location);
        let mut locations: HashMap<_, _> = kept.drain(..).map(by_pod).collect();
        let mut changed = all.to_vec();
        changed.retain(|pod| !locations.contains_key(&Arc::as_ptr(pod)));
        locations.extend(encode(&changed).into_iter().map(by_pod));
        kept.extend(
            all.iter()
                .filter_map(|pod| locations.remove(&Arc::as_ptr(pod))),
        );
        // Without the former pods, an old section is freed as soon as it has been copied.
        drop(locations);
        kept.chunks_mut(SECTION_PODS).map(unite).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Location>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn encode(pods: Pods<'_>) -> Vec<Location> {
    let chunks = Vec::from_iter(pods.chunks(SECTION_PODS));
    let parts = fairlead_threads::in_parts(&chunks, THREAD_SECTIONS, |chunks| {
        Vec::from_iter(chunks.iter().copied().flat_map(encode_section))
    });
    parts.into_iter().flatten().collect()
}

fn encode_section(pods: Pods<'_>) -> impl Iterator<Item = Location> {
    let section = Arc::new(Section::new(pods.len(), |page| pods::write(pods, page)));
    pods.iter().enumerate().map(move |(number, pod)| Location {
        pod: Arc::downgrade(pod),
        section: Arc::clone(&section),
        number,
    })
}

/// Moves these pods to a section of their own, unless they have one. Copying takes far less time than encoding.
fn unite(locations: &mut [Location]) -> Arc<Section> {
    let first = &locations[0].section;
    let stays =
        |(number, it): (_, &Location)| it.number == number && Arc::ptr_eq(&it.section, first);
    if first.objects() == locations.len() && locations.iter().enumerate().all(stays) {
        return Arc::clone(first);
    }
    // For the same reason as in `objects::walk`.
    thread::yield_now();
    let objects = Vec::from_iter(locations.iter().map(|it| (&*it.section, it.number)));
    let section = Arc::new(Section::gather(&objects));
    for (number, location) in locations.iter_mut().enumerate() {
        (location.section, location.number) = (Arc::clone(&section), number);
    }
    section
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

    /// Some pods have a series in a metric that leaves the others out.
    fn pod(number: usize) -> Arc<Pod> {
        let mut pod = Pod::default();
        pod.metadata.name = Some(number.to_string());
        pod.status.get_or_insert_default().reason = (number % 3 == 1).then(|| "Evicted".into());
        Arc::new(pod)
    }

    #[test]
    fn many_new_pods_come_once_and_in_order() {
        let all = Vec::from_iter((0..3 * THREAD_SECTIONS * SECTION_PODS + 1).map(pod));
        let kept = Kept::default();
        assert!(is_whole(&kept, &Vec::from_iter(&all)));
        assert!(is_whole(&kept, &[]));
    }

    #[test]
    fn change_shows_and_no_other_pod_is_encoded() {
        type Change = fn(&mut Vec<Arc<Pod>>, usize);
        #[rustfmt::skip]
        let changes: [(Change, usize); 5] = [
            (|all, location| all.insert(location, pod(1_000)), 1),
            (|all, location| all[location] = pod(1_001), 1),
            (|all, location| Arc::make_mut(&mut all[location]).metadata.uid = Some("edited".into()), 1),
            (|all, location| drop(all.remove(location)), 0),
            (|_, _| (), 0),
        ];
        let mut all = Vec::from_iter((0..2 * SECTION_PODS + 5).map(pod));
        let kept = Kept::default();
        kept.update(&Vec::from_iter(&all), encode);
        for location in [0, 1, 50, SECTION_PODS - 1, SECTION_PODS, all.len()] {
            for (change, encoded) in changes {
                change(&mut all, location);
                let all = Vec::from_iter(&all);
                kept.update(&all, |changed| {
                    assert_eq!(changed.len(), encoded, "at {location}");
                    encode(changed)
                });
                assert_eq!(kept.lock().len(), all.len());
                assert!(is_whole(&kept, &all), "at {location}");
            }
        }
    }
}
