//! Brings the fields of the next objects into the processor's cache.
//!
//! A large cluster's objects are scattered over far more memory than the cache holds. Code that writes a series waits
//! for one pointer after another. A short loop that only reads the fields lets the processor wait for many objects at
//! once. Nothing here changes a page.

use std::{hint::black_box, thread};

use fairlead_objects::Object;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, ResourceRequirements};

use crate::{
    objects::{list, text},
    pods::conditions,
    resources::Resources,
};

/// The fields of this many objects stay in the cache until their turn.
const OBJECTS_AHEAD: usize = 32;
/// About 0.1 ms of work.
const CHUNKS_PER_TURN: usize = 4;

/// Reads some fields of an object. The result only keeps the compiler from dropping the reads.
pub(crate) type Touch<K> = fn(&K) -> usize;

/// All items. Each is passed to `touch` shortly before its turn.
///
/// The walk often gives its CPU to other threads. Linux lets even a thread of low priority finish its time slice, and
/// a write waits for several wake-ups.
pub(crate) fn each<T>(items: &[T], touch: impl Fn(&T) -> usize) -> impl Iterator<Item = &T> {
    let chunks = items.chunks(OBJECTS_AHEAD).enumerate();
    chunks.flat_map(move |(number, chunk)| {
        if (number + 1) % CHUNKS_PER_TURN == 0 {
            thread::yield_now();
        }
        black_box(chunk.iter().map(&touch).sum::<usize>());
        chunk
    })
}

pub(crate) fn names<K: Object>(object: &K) -> usize {
    let metadata = object.metadata();
    field(&metadata.namespace) + field(&metadata.name) + start(object.uid())
}

pub(crate) fn owners<K: Object>(object: &K) -> usize {
    let owner = list(&object.metadata().owner_references).first();
    owner.map_or(0, |it| start(&it.kind) + start(&it.name))
}

pub(crate) fn info(pod: &Pod) -> usize {
    let (spec, status) = (pod.spec.as_ref(), pod.status.as_ref());
    owners(pod)
        + spec.map_or(0, |it| {
            field(&it.node_name) + field(&it.priority_class_name)
        })
        + spec.map_or(0, |it| usize::from(it.host_network.is_some()))
        + status.map_or(0, |it| field(&it.host_ip) + field(&it.pod_ip))
}

pub(crate) fn phase(pod: &Pod) -> usize {
    pod.status.as_ref().map_or(0, |it| field(&it.phase))
}

pub(crate) fn condition_types(pod: &Pod) -> usize {
    let all = conditions(pod).iter();
    all.map(|it| start(&it.type_) + start(&it.status)).sum()
}

pub(crate) fn resources(
    pod: &Pod,
    read: impl Fn(&ResourceRequirements) -> Option<&Resources>,
) -> usize {
    let Some(spec) = &pod.spec else { return 0 };
    let mut sum = field(&spec.node_name);
    for container in &spec.containers {
        sum += start(&container.name);
        if let Some(resources) = container.resources.as_ref().and_then(&read) {
            for (name, quantity) in resources {
                sum += start(name) + start(&quantity.0);
            }
        }
    }
    sum
}

pub(crate) fn container_names(pod: &Pod) -> usize {
    let all = containers(pod).iter();
    all.map(|it| start(&it.name) + usize::from(it.restart_count > 0))
        .sum()
}

pub(crate) fn reasons(pod: &Pod) -> usize {
    let mut sum = usize::from(pod.metadata.deletion_timestamp.is_some());
    sum += pod.status.as_ref().map_or(0, |it| field(&it.reason));
    for condition in conditions(pod) {
        sum += condition.status.len() + field(&condition.reason);
    }
    for container in containers(pod) {
        for state in [&container.state, &container.last_state]
            .into_iter()
            .flatten()
        {
            sum += usize::from(state.waiting.is_some()) + usize::from(state.terminated.is_some());
        }
    }
    sum
}

fn containers(pod: &Pod) -> &[ContainerStatus] {
    let status = pod.status.as_ref();
    status
        .map(|it| list(&it.container_statuses))
        .unwrap_or_default()
}

fn field(field: &Option<String>) -> usize {
    start(text(field))
}

fn start(text: &str) -> usize {
    text.bytes().next().map_or(0, usize::from)
}
